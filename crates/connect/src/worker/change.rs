//! The changes that a request can make to a connector.

use vltava_connect_api::{Offsets, Properties};

use super::definition::Definition;
use super::error::WorkerError;
use super::shared::Shared;
use super::target_state::TargetState;
use crate::Origin;

const MAX_CONNECTORS: usize = 256;

/// A change to one connector. A worker, or a group's leader, makes one change at a time.
pub(super) enum Change<'a> {
    Configure(Configure<'a>),
    SetState(TargetState),
    Restart { only_failed: bool },
    AlterOffsets(Option<Offsets>),
    Delete,
}

pub(super) enum Configure<'a> {
    Create(Definition, TargetState),
    /// See [`Worker::put`](super::Worker::put).
    Edit(Edit<'a>),
}

pub(super) type Edit<'a> = Box<dyn FnOnce(Option<Properties>) -> Result<Properties, WorkerError> + Send + 'a>;

impl Configure<'_> {
    /// The connector's new settings, and its state if it is new. `count` is the number of existing connectors.
    pub(super) fn decide(
        self,
        worker: &Shared,
        old: Option<&Definition>,
        count: usize,
    ) -> Result<(Definition, TargetState), WorkerError> {
        if old.is_none() && count >= MAX_CONNECTORS {
            return Err(WorkerError::Invalid(format!("there can be at most {MAX_CONNECTORS} connectors")));
        }
        let edit = match (self, old) {
            (Self::Create(..), Some(old)) => return Err(WorkerError::AlreadyExists(old.name().to_owned())),
            (Self::Create(definition, initial_state), None) => return Ok((definition, initial_state)),
            (Self::Edit(edit), _) => edit,
        };
        let masked = old.map(|old| old.masked(old.plugin(worker).ok()));
        let mut properties = edit(masked.clone())?;
        for (setting, value) in &mut properties {
            if let Some((old, masked)) = old.zip(masked.as_ref())
                && masked.get(setting) == Some(value)
            {
                value.clone_from(&old.properties[setting]);
            }
        }
        Ok((Definition { properties, origin: Origin::Rest }, TargetState::Running))
    }
}
