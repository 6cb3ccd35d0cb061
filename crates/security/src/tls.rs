//! Key stores, trust stores and TLS configuration.
