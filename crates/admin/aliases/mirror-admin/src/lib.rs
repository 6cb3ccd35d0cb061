//! The former name of [`vltava_admin::mirrors`].
#![deprecated(since = "0.1.3", note = "use `vltava_admin::mirrors`")]

pub use vltava_admin::mirrors::*;
