//! TLS and SASL for brokers and clients, configured by Kafka's settings, and the HTTP client that is built on this TLS.

pub mod http_client;
#[doc(hidden)]
pub mod http_server;
mod node_key;
mod principal;
pub mod sasl;
pub mod tls;

pub use node_key::NodeKey;
pub use principal::Principal;
pub use vltava_types::SecurityProtocol;

/// The `tracing` target of the audit log: logins, denials and administrative changes.
pub const AUDIT: &str = "audit";
