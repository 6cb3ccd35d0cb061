//! Switches for mutation testing. The simulator's `--without` flag disables a safety rule, to prove that its checks
//! detect the violation. Where a second rule would mask the first, it disables both.
//!
//! In all other builds every rule is enabled, and [`is_off`] is a constant that costs nothing.

/// Whether this rule is disabled. `rule` is a value of the simulator's `--without` flag; `crates/sim/src/main.rs`
/// describes each.
#[cfg(not(vltava_sim))]
#[inline(always)]
#[must_use]
pub const fn is_off(_rule: &str) -> bool {
    false
}

#[cfg(vltava_sim)]
pub use simulated::{is_off, switch_off};

#[cfg(vltava_sim)]
mod simulated {
    use std::sync::OnceLock;

    static OFF: OnceLock<Vec<String>> = OnceLock::new();

    /// Whether this rule is switched off.
    #[must_use]
    pub fn is_off(rule: &str) -> bool {
        OFF.get().is_some_and(|off| off.iter().any(|off| off == rule))
    }

    /// Disables these rules, joined with `+`, for the rest of the process. May be called only once.
    pub fn switch_off(rules: &str) {
        let rules = rules.split('+').map(ToOwned::to_owned).collect();
        OFF.set(rules).expect("rules are switched off once");
    }
}
