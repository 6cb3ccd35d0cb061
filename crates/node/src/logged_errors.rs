//! Keeps the errors that this process logs, so that each becomes a finding of the doctor.
//!
//! An `error!` in any of Vltava's crates is reported for ten minutes. Its name can tie it to its cause instead, as in
//! `error!(name: "until-repaired", %partition, "...")`:
//!
//! | name | reported |
//! |---|---|
//! | `until-repaired` | while this broker's replica of `partition` is offline or corrupt |
//! | `until-replicated` | likewise, and for ten minutes unless that replica is in sync with another |
//! | `until-compacted` | while this broker has a log that cannot be compacted |
//! | `until-restart` | as long as the process runs |
//! | `every-second`, `every-30-seconds`, `every-5-minutes` | until it is no longer repeated at that rate |
//! | `has-own-check` | never, because the doctor examines the cause itself |
//!
//! An error with the field `is_disk_full = true` also ends when no log directory is full.
//!
//! Users with DescribeConfigs on the cluster see the message and the fields in `PUBLIC_FIELDS`. Anything that could hold
//! a secret or a record belongs in another field.
//!
//! Only the binary installs [`ErrorRecorder`], so the simulator's nodes share nothing through it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};
use vltava_admin_messages::reports::Problem;

const PUBLIC_FIELDS: [&str; 4] = ["error", "log_dir", "path", "checkpoint"];

/// Each `error!` keeps its latest text for this many partitions.
const MAX_PARTITIONS: usize = 16;
const MAX_TEXT_CHARS: usize = 1_000;

const DEFAULT_LIFETIME: Duration = Duration::from_secs(600);

/// By file and line, newest first.
static ERRORS: Mutex<BTreeMap<(&str, u32), VecDeque<LoggedError>>> = Mutex::new(BTreeMap::new());

/// The logging layer that keeps errors for the doctor.
#[derive(Default)]
#[non_exhaustive]
pub struct ErrorRecorder;

#[derive(Clone)]
struct LoggedError {
    name: &'static str,
    at: Instant,
    partition: Option<String>,
    text: String,
    is_disk_full: bool,
    /// Whether it took the place of another partition's error.
    has_displaced: bool,
}

/// The causes that remain on this broker.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    pub has_uncleanable_log: bool,
    pub has_full_disk: bool,
}

/// The state of the local replica that an error names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaState {
    NotHosted,
    /// Offline or corrupt.
    Broken,
    /// Usable, but not in sync with any other replica.
    Alone,
    Replicated,
}

/// One problem for each `error!` whose cause may remain.
pub(super) fn problems(now: Instant, conditions: Conditions, replica: impl Fn(&str) -> ReplicaState) -> Vec<Problem> {
    // `replica` takes locks whose holders may log.
    let errors = ERRORS.lock().clone();
    let problem = |mut errors: VecDeque<LoggedError>| {
        errors.retain(|error| error.lasts(now, conditions, &replica));
        let newest = errors.front()?;
        let partitions = Vec::from_iter(errors.iter().filter_map(|error| error.partition.as_deref())).join(", ");
        let earlier = if errors.iter().any(|error| error.has_displaced) { " and earlier partitions" } else { "" };
        let scope = if partitions.is_empty() { partitions } else { format!(" for {partitions}{earlier}") };
        let age_s = now.duration_since(newest.at).as_secs();
        let fix = format!("See that node's log from {age_s} s ago, and docs/operate/doctor.md#logged-errors.");
        Some(Problem::warning(format!("logged an error{scope}: {}", newest.text), fix))
    };
    errors.into_values().filter_map(problem).collect()
}

impl<S: Subscriber> Layer<S> for ErrorRecorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let site = event.metadata();
        // OpenRaft logs errors in an ordinary failover. A fatal one ends the process.
        if *site.level() != Level::ERROR || !site.module_path().is_some_and(|path| path.starts_with("vltava")) {
            return;
        }
        let mut error = LoggedError::of(event);
        let mut errors = ERRORS.lock();
        let kept = errors.entry((site.file().unwrap_or_default(), site.line().unwrap_or_default())).or_default();
        kept.retain(|earlier| earlier.partition != error.partition);
        error.has_displaced = kept.len() == MAX_PARTITIONS;
        kept.push_front(error);
        kept.truncate(MAX_PARTITIONS);
    }
}

impl LoggedError {
    fn of(event: &Event<'_>) -> Self {
        let mut parts = vec![];
        let mut partition = None;
        let mut is_disk_full = false;
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.insert(0, format!("{value:?}")),
            "partition" => partition = Some(format!("{value:?}").replace('"', "")),
            "is_disk_full" => is_disk_full = format!("{value:?}") == "true",
            name if PUBLIC_FIELDS.contains(&name) => parts.push(format!("{name}: {value:?}")),
            _ => {}
        });
        let mut text = parts.join("; ");
        if let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS) {
            text.replace_range(end.., " …");
        }
        Self { name: event.metadata().name(), at: Instant::now(), partition, text, is_disk_full, has_displaced: false }
    }

    fn lasts(&self, now: Instant, conditions: Conditions, replica: impl Fn(&str) -> ReplicaState) -> bool {
        let age = now.duration_since(self.at);
        match (self.name, self.partition.as_deref().map(replica)) {
            _ if self.is_disk_full && !conditions.has_full_disk => false,
            ("until-replicated", Some(ReplicaState::Alone)) => age < DEFAULT_LIFETIME,
            ("until-repaired" | "until-replicated", Some(state)) => state == ReplicaState::Broken,
            ("until-compacted", state) => conditions.has_uncleanable_log && state != Some(ReplicaState::NotHosted),
            ("until-restart", _) => true,
            ("every-second", _) => age < Duration::from_secs(3),
            ("every-30-seconds", _) => age < Duration::from_secs(60),
            ("has-own-check", _) => false,
            _ => age < DEFAULT_LIFETIME,
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::error;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::ReplicaState::{Alone, Broken, NotHosted, Replicated};
    use super::*;

    /// One test, because the errors are the process's.
    #[test]
    fn errors_are_bounded_hide_other_fields_and_end_with_their_cause() {
        let _guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(ErrorRecorder));
        let start = Instant::now();
        let check = |age_s, remain, state: ReplicaState| {
            let conditions = Conditions { has_uncleanable_log: remain, has_full_disk: remain };
            let problems = problems(start + Duration::from_secs(age_s), conditions, |_| state);
            problems.iter().map(|problem| problem.text.replace("logged an error", "")).collect::<String>()
        };
        tracing::warn!("only a warning");
        error!(error = 5, password = "secret", "new");
        error!(name: "until-repaired", partition = "t-0", "corrupt");
        error!(name: "until-replicated", partition = "t-1", "lost");
        error!(name: "until-compacted", partition = "t-2", "grows");
        error!(name: "every-30-seconds", "again");
        error!(name: "has-own-check", "known");
        error!(is_disk_full = true, "full");
        assert_eq!(check(500, true, NotHosted), ": new; error: 5: full");
        assert_eq!(check(0, false, Replicated), ": new; error: 5: again");
        assert_eq!(check(500, false, Alone), ": new; error: 5 for t-1: lost");
        assert_eq!(check(9_000, false, Broken), " for t-0: corrupt for t-1: lost");
        assert_eq!(check(9_000, true, Alone), " for t-2: grows");
        assert_eq!(check(9_000, true, NotHosted), "");

        for index in 0..100 {
            error!(name: "until-restart", partition = format!("t-{index}"), "{}", "é".repeat(5_000));
        }
        let text = check(9_000, false, NotHosted);
        assert!(text.starts_with(" for t-99, t-98"));
        assert!(text.contains("t-84 and earlier partitions: é") && text.ends_with("é …"), "{text}");
        assert_eq!((text.matches("t-").count(), text.matches('é').count()), (MAX_PARTITIONS, MAX_TEXT_CHARS));
    }
}
