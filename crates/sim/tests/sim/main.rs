//! The simulator's tests.
//!
//! Each test that simulates a cluster runs in a process of its own, through [`vltava_testing::alone`]. A seed repeats only
//! if no other simulation takes tokio's task ids or counts open files meanwhile. Disabled rules and tracing's cache of
//! enabled events also belong to the whole process.

mod balancer;
mod damage;
mod determinism;
mod failover;
mod long_run;
mod long_run_determinism;
mod mirror;
mod nemesis;
mod operator;
mod outages;
mod planned_elections;
mod quorum_changes;
mod racks;
mod replica_defaults;
mod share_groups;
mod streams_groups;
mod three_brokers;
mod tiering;
