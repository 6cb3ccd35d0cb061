//! Logs a lasting condition once, and once more when it has ended.
//!
//! Code that meets a condition on each attempt logs it each time, under a name that says how often at least:
//! `every-second`, `every-30-seconds` or `every-5-minutes`. This layer drops the repeats. The condition has ended when
//! they stop. Two events are repeats if their call site and their fields are equal, apart from numbers other than ids.
//!
//! OpenRaft warns of each failed attempt to reach a node, in varying words. Only their call site and their
//! `target` are compared. It also stops warning of a node that is still down, so its conditions get no end.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::info;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Further conditions are logged each time.
const MAX_CONDITIONS: usize = 10_000;

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct LastingConditions<L> {
    /// Gets the repeats, which no layer of the subscriber sees.
    recorder: L,
    conditions: Arc<Mutex<Conditions>>,
}

#[derive(Default)]
struct Conditions {
    lasting: HashMap<(Identifier, String), Condition>,
    /// Whether a thread looks for the conditions that have ended.
    is_watched: bool,
}

struct Condition {
    /// `None` if its end is not logged.
    text: Option<String>,
    first: Instant,
    last: Instant,
    /// It has ended after this time without a repeat.
    silence: Duration,
    repeats: u64,
}

/// An event's message and other fields, without counts and measurements.
#[derive(Default)]
struct Text(Vec<String>);

/// From now on OpenRaft's warnings and errors are left out. It reports each call that a shutdown interrupts.
pub fn on_shutdown() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

impl<L> LastingConditions<L> {
    pub fn new(recorder: L) -> Self {
        Self { recorder, conditions: Arc::default() }
    }
}

impl<S: Subscriber, L: Layer<S>> Layer<S> for LastingConditions<L> {
    fn event_enabled(&self, event: &Event<'_>, context: Context<'_, S>) -> bool {
        let site = event.metadata();
        let is_raft = *site.level() <= Level::WARN && site.target().starts_with("openraft");
        if is_raft && IS_STOPPING.load(Ordering::Relaxed) {
            return false;
        }
        let silence = Duration::from_secs(match site.name() {
            "every-second" => 10,
            "every-30-seconds" => 70,
            "every-5-minutes" => 660,
            _ if is_raft => 70,
            _ => return true,
        });
        let mut text = Text::default();
        event.record(&mut text);
        let text = text.0.join("; ");
        let subject = if is_raft { text.split(' ').find(|word| word.starts_with("target=")) } else { Some(&*text) };
        let key = (site.callsite(), subject.unwrap_or_default().to_owned());
        let mut conditions = self.conditions.lock();
        if !conditions.is_watched {
            let shared = Arc::clone(&self.conditions);
            conditions.is_watched = std::thread::Builder::new().spawn(move || watch(&shared)).is_ok();
        }
        let is_new = conditions.is_new(key, (!is_raft).then_some(text), silence, Instant::now());
        drop(conditions);
        if !is_new {
            self.recorder.on_event(event, context);
        }
        is_new
    }
}

impl Conditions {
    fn is_new(&mut self, key: (Identifier, String), text: Option<String>, silence: Duration, now: Instant) -> bool {
        let is_full = self.lasting.len() >= MAX_CONDITIONS;
        match self.lasting.entry(key) {
            Entry::Occupied(mut known) => {
                known.get_mut().last = now;
                known.get_mut().repeats += 1;
                return false;
            }
            Entry::Vacant(_) if is_full => {}
            Entry::Vacant(new) => _ = new.insert(Condition { text, first: now, last: now, silence, repeats: 0 }),
        }
        true
    }

    /// Forgets the conditions that have ended, and returns those that were repeated.
    fn take_ended(&mut self, now: Instant) -> Vec<Condition> {
        let ended = self.lasting.extract_if(|_, condition| condition.last + condition.silence <= now);
        ended.map(|(_, condition)| condition).filter(|condition| condition.repeats > 0).collect()
    }
}

/// Returns when no condition is left.
fn watch(conditions: &Mutex<Conditions>) {
    loop {
        #[expect(clippy::disallowed_methods, reason = "this is its own thread")]
        std::thread::sleep(CHECK_INTERVAL);
        let mut locked = conditions.lock();
        let ended = locked.take_ended(Instant::now());
        locked.is_watched = !locked.lasting.is_empty();
        let is_watched = locked.is_watched;
        drop(locked);
        for Condition { text, first, last, repeats, .. } in ended {
            let Some(text) = text else { continue };
            info!(repeats, seconds = (last - first).as_secs(), "this has stopped recurring: {text}");
        }
        if !is_watched {
            return;
        }
    }
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.0.insert(0, format!("{value:?}")),
            name => self.0.push(format!("{name}: {value:?}")),
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name().ends_with("_id") {
            self.record_debug(field, &value);
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_i64(field, value.cast_signed());
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    struct Count(Arc<Mutex<usize>>);

    impl<S: Subscriber> Layer<S> for Count {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            *self.0.lock() += 1;
        }
    }

    #[test]
    fn repeats_are_dropped_from_the_log_alone_and_end_with_a_summary() {
        let [logged, repeated] = [(); 2].map(|()| Arc::default());
        let lasting = LastingConditions::new(Count(Arc::clone(&repeated)));
        let conditions = Arc::clone(&lasting.conditions);
        let subscriber = tracing_subscriber::registry().with(Count(Arc::clone(&logged))).with(lasting);
        let _guard = tracing::subscriber::set_default(subscriber);
        for (attempt, node_id) in [1, 1, 2, 1].into_iter().enumerate() {
            tracing::error!(name: "every-5-minutes", attempt, node_id, "stuck");
            tracing::warn!("an event");
        }
        assert_eq!([*logged.lock(), *repeated.lock()], [6, 2]);

        let ended_after = |minutes| {
            let ended = conditions.lock().take_ended(Instant::now() + Duration::from_mins(minutes));
            Vec::from_iter(ended.into_iter().map(|condition| (condition.text, condition.repeats)))
        };
        assert_eq!(ended_after(10), []);
        assert_eq!(ended_after(11), [(Some("stuck; node_id: 1".to_owned()), 2)]);
        assert!(conditions.lock().lasting.is_empty());
    }
}
