//! The records of the status topic, in Kafka's format, and what they add up to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_client::ConsumerRecord;

use super::config_image::Entry;
use crate::TargetState;
use crate::worker::follower::Image;
use crate::worker::status::Report;

pub(super) const UNASSIGNED: &str = "UNASSIGNED";

const TOPIC_SEPARATOR: &str = ":connector-";

/// By connector.
#[derive(Default)]
pub(super) struct StatusImage(pub(super) BTreeMap<String, Statuses>);

#[derive(Clone, Default)]
pub(super) struct Statuses {
    pub(super) connector: Option<State>,
    pub(super) tasks: BTreeMap<u32, State>,
    pub(super) topics: BTreeSet<Arc<str>>,
}

/// The status of a connector or of a task.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) state: String,
    pub(super) trace: Option<String>,
    pub(super) worker_id: String,
    pub(super) generation: i32,
    #[serde(default)]
    pub(super) version: Option<String>,
    /// Only for a connector. Java ignores it.
    #[serde(rename = "vltava", default, skip_serializing_if = "Option::is_none")]
    pub(super) details: Option<Details>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) applied: Applied,
    pub(super) task: Report,
}

/// What a worker has done for a connector.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Applied {
    pub(super) target: TargetState,
    /// It has acted on the connector's records up to this offset of the config topic.
    pub(super) changed_at: i64,
}

impl Image for StatusImage {
    /// As in Kafka, a malformed record is ignored. Its connector's worker replaces it.
    fn replay(&mut self, record: &ConsumerRecord) {
        let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
        let state = || vltava_json::from_slice::<State>(record.value.as_deref()?).ok();
        if let Some(name) = key.strip_prefix("status-connector-") {
            self.update(name, |statuses| statuses.connector = state());
        } else if let Some((name, task)) = key.strip_prefix("status-task-").and_then(|task| task.rsplit_once('-')) {
            let Ok(task) = task.parse() else { return };
            self.update(name, |statuses| match state() {
                Some(state) => _ = statuses.tasks.insert(task, state),
                None => _ = statuses.tasks.remove(&task),
            });
        } else if let Some((topic, name)) =
            key.strip_prefix("status-topic-").and_then(|it| it.split_once(TOPIC_SEPARATOR))
        {
            self.update(name, |statuses| match record.value {
                Some(_) => _ = statuses.topics.insert(topic.into()),
                None => _ = statuses.topics.remove(topic),
            });
        }
    }
}

impl StatusImage {
    pub(super) fn connector(&self, name: &str) -> Option<&State> {
        self.0.get(name)?.connector.as_ref()
    }

    fn update(&mut self, name: &str, change: impl FnOnce(&mut Statuses)) {
        let statuses = self.0.entry(name.to_owned()).or_default();
        change(statuses);
        if statuses.connector.is_none() && statuses.tasks.is_empty() && statuses.topics.is_empty() {
            self.0.remove(name);
        }
    }
}

impl State {
    /// Whether the two differ in more than counters and times.
    pub(super) fn differs(&self, other: &Self) -> bool {
        let applied = |state: &Self| state.details.as_ref().map(|it| (it.applied, it.task.gaps, it.task.failures));
        (&self.state, &self.trace, &self.worker_id, applied(self))
            != (&other.state, &other.trace, &other.worker_id, applied(other))
    }
}

pub(super) fn connector(name: &str, state: Option<&State>) -> Entry {
    (format!("status-connector-{name}"), json!(state))
}

pub(super) fn task(name: &str, task: u32, state: Option<&State>) -> Entry {
    (format!("status-task-{name}-{task}"), json!(state))
}

/// `None` removes the topic from the connector's list.
pub(super) fn topic(name: &str, topic: &str, discovered_at_ms: Option<i64>) -> Entry {
    let value = |time_ms| json!({"topic": {"name": topic, "connector": name, "task": 0, "discoverTimestamp": time_ms}});
    (format!("status-topic-{topic}{TOPIC_SEPARATOR}{name}"), discovered_at_ms.map_or(Value::Null, value))
}
