//! A connector as the REST API shows it.

use vltava_connect_api::Properties;

use super::definition::Definition;
use super::shared::Shared;
use super::status::Report;
use super::target_state::TargetState;

/// A connector at one moment, with its secrets masked.
pub(crate) struct Description {
    pub(crate) name: String,
    /// `source`, `sink`, or `unknown` for a class that this worker lacks.
    pub(crate) type_name: &'static str,
    pub(crate) config: Properties,
    pub(crate) target: TargetState,
    pub(crate) placement: Placement,
    pub(crate) task: Report,
}

/// Which worker has a connector, and the state that it has applied.
pub(crate) enum Placement {
    Here(TargetState),
    Elsewhere(TargetState, String),
    /// With the last worker that had it, if any.
    Unassigned(String),
}

impl Description {
    pub(super) fn new(
        worker: &Shared,
        definition: &Definition,
        target: TargetState,
        placement: Placement,
        task: Report,
    ) -> Self {
        let plugin = definition.plugin(worker).ok();
        let type_name = plugin.map_or("unknown", |plugin| plugin.type_name());
        Self {
            name: definition.name().to_owned(),
            type_name,
            config: definition.masked(plugin),
            target,
            placement,
            task,
        }
    }

    /// The task's state in Kafka's terms. A stopped connector has no task.
    pub(crate) const fn task_state(&self) -> &'static str {
        if self.task.failure.is_some() { "FAILED" } else { self.state() }
    }

    pub(crate) const fn state(&self) -> &'static str {
        match self.placement {
            Placement::Here(state) | Placement::Elsewhere(state, _) => state.name(),
            Placement::Unassigned(_) => "UNASSIGNED",
        }
    }

    /// `None` for this worker.
    pub(crate) fn worker_id(&self) -> Option<&str> {
        match &self.placement {
            Placement::Here(_) => None,
            Placement::Elsewhere(_, worker_id) | Placement::Unassigned(worker_id) => Some(worker_id),
        }
    }
}
