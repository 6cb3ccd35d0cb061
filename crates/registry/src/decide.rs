//! The rules for changes. Each function reads the state and returns records; nothing has happened until they are committed.

mod candidate;
mod deletion;
mod registration;
mod settings;

pub use candidate::{Candidate, Found, Submission, look_up, look_up_verbatim};
pub use deletion::{delete_subject, delete_version, undelete};
pub use registration::{Registered, register, restore};
pub use settings::{delete_config, delete_mode, set_config, set_mode};

use crate::contexts;
use crate::error::{Code, Result};
use crate::records::{Mode, Record};
use crate::state::State;

pub struct Decision<T> {
    /// Appended as one batch.
    pub records: Vec<Record>,
    pub response: T,
}

fn check_writable(state: &State, scope: Option<&str>) -> Result<()> {
    match state.mode(scope) {
        Mode::ReadWrite | Mode::Import => Ok(()),
        Mode::ReadOnly | Mode::ReadOnlyOverride => {
            Err(Code::NotPermitted.error(format!("{} is in read-only mode.", describe(scope))))
        }
    }
}

fn check_capacity(needed: usize, limit: usize, what: &str) -> Result<()> {
    if needed <= limit {
        return Ok(());
    }
    Err(Code::NotPermitted.error(format!("The registry holds at most {limit} {what}. Delete some permanently.")))
}

fn describe(scope: Option<&str>) -> String {
    match scope {
        None => "The registry".to_owned(),
        Some(context) if contexts::is_context(context) => format!("Context '{}'", contexts::name(context)),
        Some(subject) => format!("Subject '{subject}'"),
    }
}
