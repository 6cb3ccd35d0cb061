//! What an operator can ask of a cluster, or do to it. The command line and the console only present it.
//!
//! The messages that brokers answer are re-exported from `vltava-admin-messages`. The types of this crate are not a stable interface.
//!
//! Invariant: `vltava-cli` parses and prints, and `vltava-console` routes and renders. Neither matches on an error's
//! wording.
//!
//! The folder `aliases` holds three deprecated packages that re-export modules of this crate. No crate uses them.

#[cfg(feature = "tools")]
pub mod acl_names;
#[cfg(feature = "tools")]
pub mod apply;
#[cfg(feature = "tools")]
pub mod authorizer;
pub mod balancer;
#[cfg(feature = "tools")]
pub mod clients;
#[cfg(feature = "tools")]
pub mod config_names;
#[cfg(feature = "tools")]
pub mod dry_run;
#[cfg(feature = "tools")]
pub mod elections;
pub mod events;
pub mod every_node;
pub mod failures;
#[cfg(feature = "tools")]
pub mod forecast;
#[cfg(feature = "tools")]
pub mod groups;
#[cfg(feature = "tools")]
pub mod health;
pub mod history;
#[cfg(feature = "tools")]
pub mod lag;
pub mod lookup;
#[cfg(feature = "tools")]
pub mod losses;
pub mod mirrors;
#[cfg(feature = "tools")]
pub mod moment;
#[cfg(feature = "tools")]
pub mod moves;
mod notices;
#[cfg(feature = "tools")]
pub mod offers;
#[cfg(feature = "tools")]
pub mod place;
#[cfg(feature = "tools")]
pub mod probe;
#[cfg(feature = "tools")]
pub mod progress;
#[cfg(feature = "tools")]
pub mod purge;
#[cfg(feature = "tools")]
pub mod queues;
#[cfg(feature = "tools")]
pub mod records;
#[cfg(feature = "tools")]
pub mod reset;
#[cfg(feature = "tools")]
pub mod restore;
#[cfg(feature = "tools")]
pub mod retention;
pub mod rpc;
#[cfg(feature = "tools")]
pub mod schemas;
pub mod tiering;
#[cfg(feature = "tools")]
pub mod time;
#[cfg(feature = "tools")]
pub mod topics;
#[cfg(feature = "tools")]
pub mod units;
#[cfg(feature = "tools")]
pub mod users;

pub use notices::{Monitor, Notices};
pub use vltava_admin_messages::{inventory, redrive_checks, remedies, reports, setup};
