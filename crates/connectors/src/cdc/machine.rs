//! The decisions of change capture. Nothing here awaits, reads a clock or knows SQL.
//!
//! `start` decides how a stored `offset` continues. The [`Machine`] then names one [`Step`] at a time, and takes its
//! outcome. These steps are the seam to a database: `postgres` carries them out, and so does the model in `histories`.
//!
//! | phase | what happens |
//! |---|---|
//! | catching up | After an interrupted snapshot, the stream runs up to a new one, and leaves out `unread` rows. |
//! | snapshot | The tables are read as they were at one position, behind a `cursor`. |
//! | streaming | `transactions` become records. Between them, the `ledger` compares a `survey` with the stored `tables` and `sightings`, and a `backfill` reads a chunk. |

pub(crate) mod backfill;
mod capture;
pub(crate) mod cursor;
#[cfg(test)]
mod histories;
mod ledger;
pub(crate) mod offset;
pub(crate) mod position;
pub(crate) mod rereads;
mod schedule;
pub(crate) mod sightings;
pub(crate) mod signal;
pub(crate) mod start;
pub(crate) mod stored;
pub(crate) mod survey;
mod tables;
pub(crate) mod transactions;
pub(crate) mod unread;

pub(crate) use capture::{Checkpoint, Chunk, Machine, Opened, ReadEnd, Step};
pub(crate) use ledger::{MAX_NAMED_TABLES, Notice};
