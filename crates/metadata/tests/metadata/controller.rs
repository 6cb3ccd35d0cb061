//! Scripted tests and property tests of the controller.

mod balancer;
mod brokers;
mod damage;
mod election_waits;
mod full_disks;
mod handover;
mod last_known;
mod month;
mod outage_model;
mod partitions;
mod planned_elections;
mod planner;
mod properties;
mod remote;
mod replica_defaults;
mod rules;
mod topics;
mod votes;
mod world;
