//! Asks the controller's balancer what it does, and tells it what to do.

pub mod messages;
