//! The former name of [`vltava_admin::tiering`].
#![deprecated(since = "0.1.3", note = "use `vltava_admin::tiering`")]

pub use vltava_admin::tiering::*;
