//! Deprecated aliases of renamed public items, so that released programs keep compiling.

#[deprecated(since = "0.1.2", note = "renamed to `bootstrap`; `read_settings` moved to `settings_file`")]
pub mod connect {
    pub use crate::bootstrap::{Connection, Target, local_cluster};
    pub use crate::settings_file::read_settings;
}

#[deprecated(since = "0.1.2", note = "renamed to `commands`")]
pub mod people {
    pub use crate::commands::{Command, Common, Outcome, report, run};
}
