//! Checks of the repository's structure and documents, and of whole nodes.

mod imports;
mod layers;
mod metrics;
mod rules;
mod statements;
mod stopping;
mod targets;
mod version;
mod workspace;
