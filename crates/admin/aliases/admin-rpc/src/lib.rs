//! The former name of [`vltava_admin::rpc`].
#![deprecated(since = "0.1.3", note = "use `vltava_admin::rpc`")]

pub use vltava_admin::rpc::*;
