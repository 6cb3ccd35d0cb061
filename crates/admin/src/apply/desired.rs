//! What the files ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use vltava_acl::AclBinding;
use vltava_client::admin::QuotaEntity;
use vltava_schema::Level;
use vltava_schema_client::Definition;
use vltava_security::sasl::ScramMechanism;

/// Stands for a secret that is to stay as it is.
pub const HIDDEN: &str = "<hidden>";

/// Names the default user, client id or address of quotas.
pub const DEFAULT_ENTITY: &str = "<default>";

/// A section is `None` if no file has it. Such a section is not pruned.
#[derive(Default)]
pub struct Desired {
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    /// The topics that Strimzi does not manage, which are not pruned.
    pub(super) foreign_topics: BTreeSet<String>,
    pub(super) configs: BTreeMap<Resource, Settings>,
    pub(super) users: Option<BTreeMap<String, User>>,
    /// Strimzi's users with SCRAM, whose credentials are neither set nor pruned.
    pub(super) foreign_users: BTreeSet<String>,
    /// The `KafkaUser`s. Each has only the password, ACLs and quotas that the files give it, under both of its names.
    pub(super) strimzi_users: BTreeMap<String, Place>,
    /// Both names of each `KafkaUser` whose reconciliation is paused. Nothing of theirs is pruned.
    pub(super) paused_users: BTreeSet<String>,
    /// The label `strimzi.io/cluster` of the latest resource that has one.
    pub(super) strimzi_cluster: Option<String>,
    pub(super) acls: Option<BTreeMap<AclBinding, Place>>,
    /// The principals that are to have no other ACLs.
    pub(super) principals: BTreeMap<String, Place>,
    pub(super) quotas: Option<BTreeMap<QuotaEntity, Quota>>,
    /// In the order of registration.
    pub(super) schemas: Option<Vec<Schema>>,
    pub(super) levels: BTreeMap<String, (Level, Place)>,
    /// What the files say in vain.
    pub warnings: Vec<FileError>,
}

/// A line of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub(super) file: Arc<str>,
    pub(super) line: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("{place}: {problem}")]
pub struct FileError {
    place: Place,
    problem: String,
}

/// What has configs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Cluster,
    Broker(i32),
    Group(String),
    Topic(String),
}

pub(super) struct Topic {
    pub place: Place,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
}

pub(super) struct Settings {
    pub place: Place,
    pub values: BTreeMap<String, Setting>,
}

pub(super) struct Setting {
    pub place: Place,
    /// `None` keeps the stored value.
    pub value: Option<String>,
    pub is_secret: bool,
}

pub(super) struct User {
    pub place: Place,
    /// `None` keeps the stored credentials.
    pub password: Option<String>,
    /// The file has [`HIDDEN`], and no source of a password.
    pub is_hidden: bool,
    pub mechanisms: Option<BTreeSet<ScramMechanism>>,
}

pub(super) struct Quota {
    pub place: Place,
    pub limits: BTreeMap<String, f64>,
}

pub(super) struct Schema {
    pub place: Place,
    pub subject: String,
    pub definition: Definition,
}

impl Desired {
    #[must_use]
    pub const fn needs_registry(&self) -> bool {
        matches!(&self.schemas, Some(schemas) if !schemas.is_empty())
    }

    #[must_use]
    pub const fn has_schemas_section(&self) -> bool {
        self.schemas.is_some()
    }
}

/// A `KafkaUser`'s name when it logs in with a password, and with a certificate.
pub(super) fn login_names(user: &str) -> [String; 2] {
    [user.to_owned(), format!("CN={user}")]
}

pub(super) fn quota_entity(user: String) -> QuotaEntity {
    [("user".to_owned(), Some(user))].into()
}

impl Place {
    pub(super) fn error(&self, problem: impl fmt::Display) -> FileError {
        FileError { place: self.clone(), problem: problem.to_string() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.file, self.line)
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => formatter.write_str("cluster"),
            Self::Broker(id) => write!(formatter, "broker {id}"),
            Self::Group(name) => write!(formatter, "group {name}"),
            Self::Topic(name) => write!(formatter, "topic {name}"),
        }
    }
}
