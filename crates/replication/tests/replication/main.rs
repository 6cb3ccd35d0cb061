//! The leader and follower states through the public API.

mod impaired;
mod interleavings;
mod rules;
