//! The one path from a node's deciders to whatever records its events.
//!
//! Only the binary installs a recorder, so the simulator's nodes share nothing through it.

use std::sync::OnceLock;

use vltava_types::event::Event;

static RECORDER: OnceLock<fn(Event)> = OnceLock::new();

/// Sets what receives all events. It must not wait for a disk. Only the first call has an effect.
pub fn set_recorder(recorder: fn(Event)) {
    let _ = RECORDER.set(recorder);
}

/// Reports what has happened. It never fails.
pub fn emit(event: impl Into<Event>) {
    if let Some(recorder) = RECORDER.get() {
        recorder(event.into());
    }
}
