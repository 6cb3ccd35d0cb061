//! PostgreSQL's text forms of values and names.

pub(crate) mod calendar;
pub(super) mod geometry;
pub(super) mod literal;
pub(super) mod logical;
pub(crate) mod names;
pub(super) mod zones;
