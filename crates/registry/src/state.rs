//! The registry's content at one offset of its log. Only [`State::replay`] changes it, and a clone is cheap.

mod parsing;
mod replay;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use vltava_schema::wire::{Guid, SchemaId};
use vltava_types::TopicId;

use crate::definition::{Definition, Digest, Summary};
use crate::error::{Code, Error, Result};
use crate::records::{Config, Mode, Scope};

#[derive(Clone, Debug, Default)]
pub struct State {
    versions: OrdMap<(Arc<str>, i32), Version>,
    /// The same versions, by schema id first. A schema exists for as long as a version has it.
    uses: OrdMap<(i32, Arc<str>, i32), Version>,
    /// The id of each schema, by its GUID and by the digest of its definition. These differ only for imported schemas.
    digests: OrdSet<(Digest, i32)>,
    configs: OrdMap<Scope, Config>,
    modes: OrdMap<Scope, Mode>,
    /// The keys that other registries spelled differently, each after our spelling.
    foreign_keys: OrdSet<(Bytes, Bytes)>,
    /// At least every id that was ever given.
    highest_id: i32,
    ambiguous_id: Option<i32>,
    owned_topic: Option<String>,
    stored_bytes: usize,
    skipped_records: usize,
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub is_deleted: bool,
    pub schema: Arc<Stored>,
}

/// A schema with an id.
#[derive(Debug)]
pub struct Stored {
    pub id: i32,
    pub guid: Guid,
    pub definition: Definition,
    summary: OnceLock<Summary>,
}

/// Which versions a query sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visible {
    Live,
    All,
    Deleted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    Latest,
    Number(i32),
}

/// What counts against the limits, and what the metrics show.
pub struct Usage {
    pub versions: usize,
    pub configs: usize,
    pub modes: usize,
    pub bytes: usize,
    pub skipped_records: usize,
}

impl State {
    /// The start of a log that lacks its first records. Each of them may have taken the next id.
    pub fn after_loss(records: i64) -> Self {
        Self { highest_id: records.try_into().unwrap_or(i32::MAX), ..Self::default() }
    }

    /// The versions of all subjects that begin with `prefix`, by subject and number.
    pub fn all_versions<'a>(&'a self, prefix: &'a str, visible: Visible) -> impl Iterator<Item = &'a Version> {
        let from = self.versions.range((Arc::from(prefix), i32::MIN)..).map(|(_, version)| version);
        from.take_while(move |version| version.subject.starts_with(prefix)).filter(move |version| visible.has(version))
    }

    /// In ascending order.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        visible: Visible,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let subject: Arc<str> = subject.into();
        let range = self.versions.range((Arc::clone(&subject), i32::MIN)..=(subject, i32::MAX));
        range.map(|(_, version)| version).filter(move |version| visible.has(version))
    }

    pub fn version(&self, subject: &str, which: Which, visible: Visible) -> Result<&Version> {
        let latest = self.versions(subject, visible).next_back().ok_or_else(|| Error::no_subject(subject))?;
        let Which::Number(number) = which else { return Ok(latest) };
        let found = self.versions.get(&(Arc::clone(&latest.subject), number)).filter(|version| visible.has(version));
        found.ok_or_else(|| Code::VersionNotFound.error(format!("Version {number} not found.")))
    }

    pub fn schema(&self, id: SchemaId) -> Option<&Arc<Stored>> {
        match id {
            SchemaId::Id(id) => self.uses(id).next().map(|version| &version.schema),
            SchemaId::Guid(guid) => self.with_digest(guid.0).next(),
        }
    }

    /// An import can give one schema, and so one GUID, several ids.
    pub fn schemas(&self, id: SchemaId) -> Vec<&Arc<Stored>> {
        match id {
            SchemaId::Id(_) => self.schema(id).into_iter().collect(),
            SchemaId::Guid(guid) => self.with_digest(guid.0).collect(),
        }
    }

    pub fn with_digest(&self, digest: Digest) -> impl Iterator<Item = &Arc<Stored>> {
        let ids = self.digests.range((digest, i32::MIN)..=(digest, i32::MAX));
        ids.filter_map(|(_, id)| self.uses(*id).next()).map(|version| &version.schema)
    }

    /// The versions that have this schema, soft-deleted ones included, by subject and number.
    pub fn uses(&self, id: i32) -> impl Iterator<Item = &Version> {
        self.uses_from(id, Arc::default())
    }

    /// As [`State::uses`], within one subject.
    pub fn uses_in<'a>(&'a self, id: i32, subject: &str) -> impl Iterator<Item = &'a Version> {
        self.uses_from(id, subject.into()).take_while(move |version| *version.subject == *subject)
    }

    fn uses_from(&self, id: i32, subject: Arc<str>) -> impl Iterator<Item = &Version> {
        let from = self.uses.range((id, subject, i32::MIN)..).map(|(_, version)| version);
        from.take_while(move |version| version.schema.id == id)
    }

    /// The versions that refer to one version of a subject, or with `None` to any. Visits all versions.
    pub fn referrers<'a>(
        &'a self,
        subject: &'a str,
        number: Option<i32>,
        visible: Visible,
    ) -> impl Iterator<Item = &'a Version> {
        self.all_versions("", visible).filter(move |version| {
            let mut references = version.schema.definition.references.iter();
            references.any(|to| to.subject == subject && number.is_none_or(|number| to.version == number))
        })
    }

    pub fn own_config(&self, scope: Option<&str>) -> Option<&Config> {
        self.configs.get(&scope.map(str::to_owned))
    }

    /// With the registry's values, or else the defaults, where the subject has none.
    pub fn config(&self, scope: Option<&str>) -> Config {
        let layers = || [scope, None].into_iter().filter_map(|scope| self.own_config(scope));
        Config {
            compatibility_level: Some(layers().find_map(|config| config.compatibility_level).unwrap_or_default()),
            normalize: layers().find_map(|config| config.normalize),
        }
    }

    pub fn own_mode(&self, scope: Option<&str>) -> Option<Mode> {
        self.modes.get(&scope.map(str::to_owned)).copied()
    }

    pub fn mode(&self, scope: Option<&str>) -> Mode {
        match self.own_mode(None).unwrap_or_default() {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            inherited => self.own_mode(scope).unwrap_or(inherited),
        }
    }

    pub const fn highest_id(&self) -> i32 {
        self.highest_id
    }

    /// The first id that the log gave to two definitions at once, which only another writer can cause.
    pub const fn ambiguous_id(&self) -> Option<i32> {
        self.ambiguous_id
    }

    /// Whether the id has several definitions now.
    pub fn is_ambiguous(&self, stored: &Stored) -> bool {
        self.ambiguous_id.is_some() && self.uses(stored.id).any(|other| other.schema.definition != stored.definition)
    }

    pub fn owns(&self, topic_id: TopicId) -> bool {
        self.owned_topic == Some(topic_id.to_string())
    }

    pub fn usage(&self) -> Usage {
        Usage {
            versions: self.versions.len(),
            configs: self.configs.len(),
            modes: self.modes.len(),
            bytes: self.stored_bytes,
            skipped_records: self.skipped_records,
        }
    }
}

impl Visible {
    pub fn has(self, version: &Version) -> bool {
        self == Self::All || version.is_deleted == (self == Self::Deleted)
    }
}
