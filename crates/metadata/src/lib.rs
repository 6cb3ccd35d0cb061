//! Cluster metadata and the controller's decisions about it.
//!
//! The quorum replicates only [`MetadataRecord`]s. Replaying them in order on a [`ClusterImage`] gives the next image,
//! and nothing else changes one. [`controller`] holds the decisions, as pure functions from an image and a request to
//! records and a response. This crate never awaits, reads a clock or draws a random number.

pub mod balancer;
pub mod codec;
pub mod configs;
pub mod controller;
pub mod delays;
mod elections;
mod error;
pub mod events;
pub mod features;
mod image;
pub mod lineage;
mod map;
pub mod mirrors;
pub mod quorum;
pub mod quotas;
mod random;
mod record;
pub mod record_access;
pub mod recovery;
pub mod remote;
pub mod replica_defaults;
pub mod scram;

pub use elections::{ElectionState, LogPosition, OutageState, is_later_epoch};
pub use image::{BrokerImage, ClusterImage, ConfigImage, PartitionImage, TopicImage};
pub use map::{ImageMap, MapChange, MapIter, MapRange};
pub use record::{BrokerRegistration, ConfigResource, Endpoint, MetadataRecord, PartitionChange, PartitionRecord};
