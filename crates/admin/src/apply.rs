//! Makes a cluster match a file.
//!
//! [`Desired`] is what the files say, and [`State`] what the cluster has. [`plan`] is a pure function of the two.
//! [`validate`] has the cluster judge the steps, and [`execute`] takes them.

mod check;
mod desired;
mod execution;
mod file;
mod forecast;
mod plan;
pub(crate) mod requests;
mod state;
mod step;
#[cfg(test)]
mod tests;

pub use check::{Checked, check};
pub use desired::{DEFAULT_ENTITY, Desired, FileError, HIDDEN, Place, Resource};
pub use execution::{execute, validate};
pub use file::{ACL_RESOURCES, Purpose, QUOTA_ENTITIES, Source, Sources};
pub use plan::{Plan, plan};
pub use state::{Configs, State};
pub use step::{Change, Stage, Step};
