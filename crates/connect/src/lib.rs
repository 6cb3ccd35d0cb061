//! A standalone Kafka Connect worker.
