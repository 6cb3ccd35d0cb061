//! The replicas of one broker: partitions, replica streams, ISR changes and log directories.
//!
//! [`replica_manager::ReplicaManager`] applies metadata images and owns every [`partition::Partition`]. This crate knows
//! no Kafka request, and reaches the metadata quorum through [`controller::Controller`] only.

mod cleaner_config;
pub mod cluster_clock;
mod cold_reads;
pub mod controller;
pub mod coordinator_log;
pub mod copied_batches;
mod dirty_set;
pub mod disk;
mod events;
mod follower_links;
mod isr;
mod lost_leaders;
pub mod memory;
pub mod metrics;
mod move_pace;
pub mod partition;
mod partition_config;
pub mod quota;
mod replica_fetcher;
pub mod replica_manager;
mod replica_stream;
mod stream_memory;
mod validator;

#[cfg(test)]
vltava_testing::raise_open_file_limit!();
