//! The records of the config topic, in Kafka's format, and what they add up to.
//!
//! A task runs with its connector's settings. The task records are written only for a Java worker that takes over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_client::ConsumerRecord;
use vltava_connect_api::Properties;

use crate::worker::definition::Definition;
use crate::worker::follower::Image;
use crate::{Origin, TargetState};

/// A key and its value. Null is a tombstone.
pub(super) type Entry = (String, Value);

#[derive(Default)]
pub(super) struct ConfigImage {
    /// After the last record.
    pub(super) end_offset: i64,
    pub(super) connectors: BTreeMap<String, Connector>,
    /// The level of each logger, with the offset of its record.
    pub(super) loggers: BTreeMap<String, (i64, String)>,
    /// An initial state precedes its connector, and so can any state after compaction.
    early_states: BTreeMap<String, TargetState>,
    /// The task records since each connector's last commit.
    uncommitted_tasks: BTreeMap<String, BTreeSet<u32>>,
    /// These outlive their connectors, because producers of a deleted one may still run.
    fencings: BTreeMap<String, Fencing>,
}

#[derive(Clone)]
pub(super) struct Connector {
    pub(super) definition: Definition,
    pub(super) target: TargetState,
    pub(super) created_at: i64,
    /// The offset of the settings. A new one restarts the task, as in standalone mode.
    pub(super) configured_at: i64,
    /// The offsets of the last requests to restart the task in any case, and only if it has failed.
    pub(super) restarted_at: i64,
    pub(super) restarted_if_failed_at: i64,
    /// The offset of the last record that its worker must act on.
    pub(super) changed_at: i64,
    /// `None` unless a complete commit of tasks follows the settings.
    pub(super) committed_tasks: Option<u32>,
}

/// The value of `tasks-fencing-CONNECTOR`. Java ignores the field that it does not know.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Fencing {
    /// The most tasks whose transactional producers may still run.
    #[serde(rename = "task-count")]
    pub(super) task_count: u32,
    #[serde(rename = "vltava", default, skip_serializing_if = "Option::is_none")]
    pub(super) claim: Option<Claim>,
    #[serde(skip)]
    pub(super) offset: Option<i64>,
    /// The offset of the connector's record before this one.
    #[serde(skip)]
    pub(super) previous_offset: Option<i64>,
}

/// The producer epoch of a source's latest task: see [`epochs`](super::epochs).
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The producer id in each cluster, by the cluster's id.
    pub(super) ids: BTreeMap<String, i64>,
    pub(super) epoch: i16,
}

impl Image for ConfigImage {
    fn replay(&mut self, record: &ConsumerRecord) {
        let offset = record.offset.0;
        self.end_offset = offset + 1;
        let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
        let value = vltava_json::from_slice(record.value.as_deref().unwrap_or(b"null"));
        if value.ok().and_then(|value| self.apply(offset, &key, &value)).is_none() {
            tracing::warn!("offset {offset} of {} is not a record of a config topic, and is ignored", record.topic);
        }
    }
}

impl ConfigImage {
    pub(super) fn fencing(&self, connector: &str) -> Fencing {
        self.fencings.get(connector).cloned().unwrap_or_default()
    }

    /// `None` for a malformed record.
    fn apply(&mut self, offset: i64, key: &str, value: &Value) -> Option<()> {
        if let Some(name) = key.strip_prefix("connector-") {
            self.apply_settings(offset, name, value)?;
        } else if let Some(name) = key.strip_prefix("target-state-") {
            let target = match value["state.v2"].as_str().or_else(|| value["state"].as_str()) {
                None if value.is_null() => TargetState::Running,
                Some("STARTED") => TargetState::Running,
                Some("PAUSED") => TargetState::Paused,
                Some("STOPPED") => TargetState::Stopped,
                _ => return None,
            };
            match self.connectors.get_mut(name) {
                Some(connector) => (connector.target, connector.changed_at) = (target, offset),
                None if value.is_null() => _ = self.early_states.remove(name),
                None => _ = self.early_states.insert(name.to_owned(), target),
            }
        } else if let Some(task) = key.strip_prefix("task-") {
            let (name, number) = task.rsplit_once('-')?;
            self.uncommitted_tasks.entry(name.to_owned()).or_default().insert(number.parse().ok()?);
        } else if let Some(name) = key.strip_prefix("commit-") {
            let count = u32::deserialize(&value["tasks"]).ok()?;
            let written = self.uncommitted_tasks.remove(name);
            if let Some(connector) = self.connectors.get_mut(name) {
                // Compaction can have removed task records.
                let is_complete = (0..count).all(|task| written.as_ref().is_some_and(|tasks| tasks.contains(&task)));
                connector.committed_tasks = is_complete.then_some(count);
            }
        } else if let Some(name) = key.strip_prefix("tasks-fencing-") {
            let mut new = Fencing::deserialize(value).ok()?;
            let old = self.fencing(name);
            // A claim that has lost a race does not lower the epoch.
            if let Some((new, old)) = new.claim.as_mut().zip(old.claim).filter(|(new, old)| new.ids == old.ids) {
                new.epoch = new.epoch.max(old.epoch);
            }
            self.fencings.insert(name.to_owned(), Fencing { offset: Some(offset), previous_offset: old.offset, ..new });
        } else if let Some(name) = key.strip_prefix("restart-connector-") {
            if let Some(connector) = self.connectors.get_mut(name) {
                connector.changed_at = offset;
                match value["only-failed"] == true {
                    true => connector.restarted_if_failed_at = offset,
                    false => connector.restarted_at = offset,
                }
            }
        } else if let Some(name) = key.strip_prefix("logger-cluster-") {
            self.loggers.insert(name.to_owned(), (offset, value["level"].as_str()?.to_owned()));
        } else if key != "session-key" {
            return None;
        }
        Some(())
    }

    fn apply_settings(&mut self, offset: i64, name: &str, value: &Value) -> Option<()> {
        if value.is_null() {
            self.connectors.remove(name);
            self.uncommitted_tasks.remove(name);
            return Some(());
        }
        let settings = BTreeMap::<String, Option<String>>::deserialize(&value["properties"]).ok()?;
        let mut properties: Properties =
            settings.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        properties.insert("name".to_owned(), name.to_owned());
        let old = self.connectors.get(name);
        let connector = Connector {
            // Whoever wrote the record may have had only the rights of a request.
            definition: Definition { properties, origin: Origin::Rest },
            target: old.map(|old| old.target).or_else(|| self.early_states.remove(name)).unwrap_or_default(),
            created_at: old.map_or(offset, |old| old.created_at),
            configured_at: offset,
            restarted_at: offset,
            restarted_if_failed_at: offset,
            changed_at: offset,
            committed_tasks: None,
        };
        self.connectors.insert(name.to_owned(), connector);
        Some(())
    }
}

pub(super) fn settings(name: &str, properties: &Properties) -> Entry {
    (format!("connector-{name}"), json!({"properties": properties}))
}

pub(super) fn target_state(name: &str, target: TargetState) -> Entry {
    let (first_version, state) = match target {
        TargetState::Running => ("STARTED", "STARTED"),
        TargetState::Paused => ("PAUSED", "PAUSED"),
        TargetState::Stopped => ("PAUSED", "STOPPED"),
    };
    (format!("target-state-{name}"), json!({"state": first_version, "state.v2": state}))
}

pub(super) fn deletion(name: &str) -> Vec<Entry> {
    vec![(format!("connector-{name}"), Value::Null), (format!("target-state-{name}"), Value::Null)]
}

/// The connector's one task, or none if `task_class` is `None`.
pub(super) fn tasks(name: &str, properties: &Properties, task_class: Option<String>) -> Vec<Entry> {
    let mut entries = Vec::from_iter(task_class.map(|class| {
        let mut properties = properties.clone();
        properties.insert("task.class".to_owned(), class);
        (format!("task-{name}-0"), json!({"properties": properties}))
    }));
    entries.push((format!("commit-{name}"), json!({"tasks": entries.len()})));
    entries
}

pub(super) fn fencing(name: &str, fencing: &Fencing) -> Entry {
    (format!("tasks-fencing-{name}"), json!(fencing))
}

pub(super) fn restart(name: &str, only_failed: bool) -> Entry {
    (format!("restart-connector-{name}"), json!({"include-tasks": true, "only-failed": only_failed}))
}

pub(super) fn logger_level(name: &str, level: &str) -> Entry {
    (format!("logger-cluster-{name}"), json!({"level": level}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::follower::consumed;

    /// Each connector as `name state tasks`.
    fn replay(entries: impl IntoIterator<Item = Entry>) -> Vec<String> {
        let mut image = ConfigImage::default();
        for (offset, (key, value)) in (0..).zip(entries) {
            image.replay(&consumed(offset, &key, (!value.is_null()).then(|| value.to_string()).as_deref()));
        }
        let describe =
            |(name, it): (&String, &Connector)| format!("{name} {} {:?}", it.target.name(), it.committed_tasks);
        image.connectors.iter().map(describe).collect()
    }

    fn created(name: &str, target: TargetState) -> Vec<Entry> {
        let properties = Properties::new();
        [vec![target_state(name, target), settings(name, &properties)], tasks(name, &properties, Some("T".into()))]
            .concat()
    }

    #[test]
    fn a_state_before_its_connector_applies_and_names_may_have_hyphens() {
        assert_eq!(replay(created("a-1", TargetState::Stopped)), ["a-1 STOPPED Some(1)"]);
    }

    #[test]
    fn a_commit_whose_task_was_compacted_away_is_incomplete() {
        let entries = created("a", TargetState::Running).into_iter().filter(|(key, _)| key != "task-a-0");
        assert_eq!(replay(entries), ["a RUNNING None"]);
    }

    #[test]
    fn a_deleted_connector_leaves_nothing_to_its_successor() {
        let leftovers = tasks("a", &Properties::new(), Some("T".into()));
        let entries = [created("a", TargetState::Paused), deletion("a"), leftovers].concat();
        assert!(replay(entries.clone()).is_empty());
        assert_eq!(replay([entries, vec![settings("a", &Properties::new())]].concat()), ["a RUNNING None"]);
    }

    #[test]
    fn a_malformed_record_changes_nothing() {
        let keys = ["connector-a", "target-state-a", "task-a", "commit-a", "tasks-fencing-a", "other"];
        let junk = keys.map(|key| (key.to_owned(), json!({"properties": 1, "state": "?"})));
        assert_eq!(replay([created("a", TargetState::Paused), junk.to_vec()].concat()), ["a PAUSED Some(1)"]);
    }
}
