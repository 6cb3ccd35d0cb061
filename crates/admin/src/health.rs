//! What is wrong with a cluster or puts it at risk, worst first, with the commands that fix it.
//!
//! [`collect`] takes a snapshot of the cluster, its [`Facts`], and changes nothing. The [`Verdict`] is a pure function of them.
//! [`check_stop`] takes a smaller one, and says what would suffer if some nodes stopped.
//!
//! Invariant: only the [`Verdict`] calls a cluster healthy. The doctor and the console present it.

mod collection;
mod diagnosis;
mod facts;
mod finding;
mod production;
mod stopping;
mod verdict;

pub use collection::{MAX_TRANSACTION_AGE_SECONDS, Target, check_stop, check_stop_with_racks, collect};
pub use diagnosis::defaults::findings as notes_on_defaults;
pub use facts::{Check, Facts};
pub use finding::{Finding, Severity, shell_words};
pub use production::{Item, checklist};
pub use stopping::{Effect, Harm, StopError, StopImpact};
pub use verdict::Verdict;
pub use vltava_metadata::features::SECURITY_VERSION;
