//! One step of a plan, and its description.

use vltava_acl::AclBinding;
use vltava_client::admin::{ConfigChange, QuotaEntity};
use vltava_schema::Level;
use vltava_schema_client::Definition;
use vltava_security::sasl::ScramMechanism;

use super::desired::{DEFAULT_ENTITY, HIDDEN, Place, Resource};
use crate::events::printable;
use crate::users::NewPassword;

pub struct Step {
    pub change: Change,
    pub stage: Stage,
    /// `None` if the step prunes.
    pub place: Option<Place>,
    /// What makes the step destructive.
    pub danger: Option<String>,
    /// Why the step cannot be taken with any flag.
    pub obstacle: Option<String>,
    /// It only sets stored secrets again, which cannot be compared. That is not drift.
    pub is_refresh: bool,
}

/// The order of steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// First, because the registry cannot validate all of them in advance.
    Schemas,
    /// Before the topics that inherit them.
    Defaults,
    NewTopics,
    /// Before a higher `min.insync.replicas` needs them.
    MoreReplicas,
    TopicConfigs,
    /// After `min.insync.replicas` was lowered.
    FewerReplicas,
    /// After the replicas, because new partitions get as many as the old ones have.
    Partitions,
    Deletions,
    Quotas,
    Users,
    /// After the steps that the caller may no longer be allowed. Additions come first, so no client loses access in between.
    NewAcls,
    OldAcls,
    /// Last, because a new connection could not log in afterwards.
    OwnPassword,
}

/// It has no `Debug`, because it holds secrets.
pub enum Change {
    SetCompatibility { subject: String, level: Level },
    Register { subject: String, definition: Definition },
    DeleteSubject(String),
    CreateTopic { name: String, partitions: Option<i32>, replication_factor: Option<i16>, configs: Vec<Alteration> },
    Configs { resource: Resource, alterations: Vec<Alteration> },
    Replicas { topic: String, from: usize, to: usize },
    Partitions { topic: String, from: usize, to: i32 },
    DeleteTopic(String),
    Quota { entity: QuotaEntity, limits: Vec<(String, Option<f64>)> },
    SetPassword { new: NewPassword, is_replaced: bool },
    DeleteCredential { user: String, mechanism: ScramMechanism },
    AddAcl(AclBinding),
    RemoveAcl(AclBinding),
}

/// A change of one config.
pub struct Alteration {
    pub(super) name: String,
    pub(super) from: Option<String>,
    /// `None` removes the override.
    pub(super) to: Option<String>,
    pub(super) is_secret: bool,
    pub(super) place: Place,
}

impl Step {
    pub(super) fn new(stage: Stage, place: Option<&Place>, change: Change) -> Self {
        Self { change, stage, place: place.cloned(), danger: None, obstacle: None, is_refresh: false }
    }

    pub(super) fn deletion(stage: Stage, place: Option<&Place>, change: Change) -> Self {
        Self { danger: Some("deletes it".to_owned()), ..Self::new(stage, place, change) }
    }

    /// The action, the resource and the details. They show no secret and no control character.
    #[must_use]
    pub fn describe(&self) -> [String; 3] {
        let (action, resource, details) = match &self.change {
            Change::SetCompatibility { subject, level } => {
                ("change", format!("subject {subject}"), format!("compatibility={level}"))
            }
            Change::Register { subject, definition } => {
                ("create", format!("subject {subject}"), format!("a version in {}", definition.format))
            }
            Change::DeleteSubject(subject) => ("delete", format!("subject {subject}"), "all versions".to_owned()),
            Change::CreateTopic { name, partitions, replication_factor, configs } => {
                let mut details = Vec::from_iter(partitions.map(|count| format!("partitions={count}")));
                details.extend(replication_factor.map(|factor| format!("replicationFactor={factor}")));
                details.extend(configs.iter().map(Alteration::describe));
                ("create", format!("topic {name}"), details.join(", "))
            }
            Change::Configs { resource, alterations } => (
                "change",
                resource.to_string(),
                Vec::from_iter(alterations.iter().map(Alteration::describe)).join(", "),
            ),
            Change::Replicas { topic, from, to } => {
                ("change", format!("topic {topic}"), format!("replicationFactor={to} (was {from})"))
            }
            Change::Partitions { topic, from, to } => {
                ("change", format!("topic {topic}"), format!("partitions={to} (was {from})"))
            }
            Change::DeleteTopic(name) => ("delete", format!("topic {name}"), "with all its records".to_owned()),
            Change::Quota { entity, limits } => {
                let parts =
                    entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or(DEFAULT_ENTITY)));
                let limits = limits.iter().map(|(key, limit)| match limit {
                    Some(limit) => format!("{key}={limit}"),
                    None => format!("remove {key}"),
                });
                ("change", format!("quota of {}", Vec::from_iter(parts).join(", ")), Vec::from_iter(limits).join(", "))
            }
            Change::SetPassword { new, is_replaced } => {
                let mechanisms = Vec::from_iter(new.credentials.iter().map(|(mechanism, _)| mechanism.name()));
                let action = if *is_replaced { "change" } else { "create" };
                (action, format!("user {}", new.user), format!("{} password", mechanisms.join(" and ")))
            }
            Change::DeleteCredential { user, mechanism } => {
                ("delete", format!("user {user}"), format!("{} password", mechanism.name()))
            }
            Change::AddAcl(acl) => ("create", format!("ACL of {}", acl.principal), acl.to_string()),
            Change::RemoveAcl(acl) => ("delete", format!("ACL of {}", acl.principal), acl.to_string()),
        };
        [if self.is_refresh { "refresh" } else { action }, resource.as_str(), details.as_str()].map(printable)
    }

    /// A message about this step, which begins with its line.
    pub(super) fn problem(&self, cause: impl std::fmt::Display) -> String {
        self.problem_at(self.place.as_ref(), cause)
    }

    pub(super) fn problem_at(&self, place: Option<&Place>, cause: impl std::fmt::Display) -> String {
        let [action, resource, _] = self.describe();
        let place = place.map(|place| format!("{place}: ")).unwrap_or_default();
        format!("{place}cannot {action} {resource}: {}", printable(&cause.to_string()))
    }
}

impl Alteration {
    pub(super) fn change(&self) -> ConfigChange {
        ConfigChange { name: self.name.clone(), value: self.to.clone() }
    }

    fn describe(&self) -> String {
        let name = &self.name;
        match (&self.from, &self.to) {
            (_, Some(_)) if self.is_secret => format!("{name}={HIDDEN}"),
            (Some(from), Some(to)) => format!("{name}={to} (was {from})"),
            (None, Some(to)) => format!("{name}={to}"),
            (Some(from), None) => format!("remove {name} (was {from})"),
            (None, None) => format!("remove {name}"),
        }
    }
}
