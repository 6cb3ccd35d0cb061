//! Stories about the controller, and properties of whatever it decides.

mod brokers;
mod full_disks;
mod last_known;
mod partitions;
mod properties;
mod topics;
mod traps;
mod world;
