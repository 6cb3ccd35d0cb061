//! The leader and follower states through the public API.

mod impaired;
mod integrity;
mod interleavings;
mod rules;
