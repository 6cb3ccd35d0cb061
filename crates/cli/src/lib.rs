//! The command line: the parts of the `vltava` program that are clients of a cluster.
//!
//! There are two front ends. [`kafka`] holds the tools under Kafka's names (`kafka-topics`, ...), with Kafka's options,
//! output and exit codes. [`commands`] holds Vltava's own commands, such as `vltava topics`, with tables, colours and
//! `--output json`. The commands may use the tools' code, but not the reverse; the other modules serve both.
//!
//! Each tool and each command has one file, which reads top to bottom: options, requests, text. Pure functions turn rows
//! into text. The suite in `tests/cli` compares the tools with Apache Kafka's on the same cluster.
//!
//! [`bootstrap`] finds the cluster, and requests go through `vltava_client`. All output goes through a
//! [`console::Console`], so that tests can read it.

pub mod bootstrap;
pub mod commands;
pub mod console;
mod error;
mod ignored_configs;
mod input;
pub mod install_links;
pub mod kafka;
mod password;
mod performance;
mod place;
mod profiles;
mod progress;
pub mod settings_file;
mod signals;
pub mod text_file;
mod time_limit;
mod unwritten;
mod watchdog;
mod writer;
pub mod zookeeper;

use vltava_admin::{acl_names, failures, lookup, losses, time};
pub use vltava_properties::{self as properties, formatted, providers};
