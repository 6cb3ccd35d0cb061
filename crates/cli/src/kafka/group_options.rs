//! The options that the tools for consumer, share and streams groups have in common.

use super::options::{OptionSpec, Options, flag, maybe_value, value};
use crate::error::Failure;

pub const COMMON: &[OptionSpec] = &[
    value("timeout", "timeout (ms)", "How long to wait for the cluster (default: 30000)."),
    flag("dry-run", "With --reset-offsets: only show what would be done."),
    flag("execute", "With --reset-offsets: do it."),
    flag("export", "With --reset-offsets: print the offsets as CSV, for --from-file."),
    value("to-offset", "offset", "Reset to this offset."),
    value("to-datetime", "datetime", "Reset to the first record since YYYY-MM-DDThh:mm:ss[.sss]."),
    flag("to-earliest", "Reset to the first record."),
    flag("to-latest", "Reset to the end."),
    flag("offsets", "With --describe: the offsets, as without this option."),
    maybe_value("state", "state", "With --describe: the state. With --list: the states, or groups in these states."),
    flag("verbose", "With --describe: more columns."),
];

/// An option, and the options that go with it.
pub type Rule = (&'static str, &'static [&'static str]);

const ACTIONS: &[&str] = &["list", "describe", "delete", "reset-offsets", "delete-offsets"];

/// For share and streams groups. The tool for consumer groups has other rules and messages.
///
/// An option needs exactly one of the others in each of its `choices`, and at least one in each of its `needs`.
pub fn check_action(options: &Options, choices: &[Rule], needs: &[Rule]) -> Result<(), Failure> {
    options.require(&["bootstrap-server"])?;
    let count = |names: &[&str]| names.iter().filter(|name| options.has(name)).count();
    if count(ACTIONS) != 1 {
        return Err(options.usage(&format!("Command must include exactly one action: --{}.", ACTIONS.join(", --"))));
    }
    let unchosen = choices.iter().filter(|(_, names)| count(names) != 1);
    let unmet = needs.iter().filter(|(_, names)| count(names) == 0);
    if let Some((option, names)) = unchosen.chain(unmet).find(|(option, _)| options.has(option)) {
        return Err(options.usage(&format!("Option [{option}] takes one of these options: [{}]", names.join("], ["))));
    }
    if options.has("describe") && options.value("state")?.is_some() {
        return Err(options.usage("Option [describe] does not take a value for [state]"));
    }
    Ok(())
}
