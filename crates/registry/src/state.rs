//! The registry's content at one offset of its log. Only [`State::replay`] changes it, and a clone is cheap.

mod parsing;
mod replay;

use std::sync::{Arc, Once, OnceLock};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use vltava_schema::wire::{Guid, SchemaId};
use vltava_types::TopicId;

use crate::contexts;
use crate::definition::{Definition, Digest, Summary};
use crate::error::{Code, Error, Result};
use crate::records::{Config, MessageIndexes, Mode, Scope};

#[derive(Clone, Debug, Default)]
pub struct State {
    versions: OrdMap<(Arc<str>, i32), Version>,
    /// The same versions, by context and schema id first. A schema exists for as long as a version has it.
    uses: OrdMap<(Id, Arc<str>, i32), Version>,
    /// The id of each schema, by its GUID and by the digest of its definition. These differ only for imported schemas.
    digests: OrdSet<(Digest, Id)>,
    configs: OrdMap<Scope, Config>,
    modes: OrdMap<Scope, Mode>,
    /// The keys that other registries spelled differently, each after our spelling.
    foreign_keys: OrdSet<(Bytes, Bytes)>,
    /// At least every id that was ever given, in any context. So only a copy or an import repeats an id in another context.
    highest_id: i32,
    ambiguous_id: Option<i32>,
    owned_topic: Option<String>,
    stored_bytes: usize,
    skipped_records: usize,
}

/// A context, and an id in it.
type Id = (Arc<str>, i32);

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
    pub context: Arc<str>,
    pub id: i32,
    pub guid: Guid,
    pub definition: Definition,
    summary: OnceLock<Summary>,
    /// Completed once this broker has checked whether clients can disagree about its message indexes.
    pub indexes_check: Once,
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

    /// As [`State::all_versions`], within the prefix's context, which may be [`contexts::ANY`].
    pub fn matching<'a>(&'a self, prefix: &'a str, visible: Visible) -> impl Iterator<Item = &'a Version> {
        let anywhere = prefix.strip_prefix(contexts::ANY);
        self.all_versions(if anywhere.is_some() { "" } else { prefix }, visible).filter(move |version| {
            let (context, name) = contexts::split(&version.subject);
            anywhere.map_or(context == contexts::of(prefix), |prefix| name.starts_with(prefix))
        })
    }

    /// The versions of a subject or of a context.
    pub fn versions_in<'a>(&'a self, scope: &'a str, visible: Visible) -> Vec<&'a Version> {
        if contexts::is_context(scope) {
            self.matching(scope, visible).collect()
        } else {
            self.versions(scope, visible).collect()
        }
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

    pub fn schema(&self, context: &str, id: i32) -> Option<&Arc<Stored>> {
        self.uses(context, id).next().map(|version| &version.schema)
    }

    /// A GUID means the same in all contexts, and an import can give it several ids. Those in `context` come first.
    pub fn schemas(&self, context: &str, id: SchemaId) -> Vec<&Arc<Stored>> {
        let mut found: Vec<_> = match id {
            SchemaId::Id(id) => self.schema(context, id).into_iter().collect(),
            SchemaId::Guid(guid) => self.with_digest(guid.0).collect(),
        };
        let has_other_guid = |stored: &Stored| matches!(id, SchemaId::Guid(guid) if guid.0 != stored.guid.0);
        // An equal text with another GUID may have other message indexes.
        found.retain(|stored| !has_other_guid(stored) || !stored.definition.may_have_map());
        found.sort_by_key(|stored| (has_other_guid(stored), *stored.context != *context));
        found
    }

    /// The context in which a reader of `subject` means this id. A subject without a context that lacks the id stands for
    /// a subject of that name in another context that has it. An alias that lacks the id stands for its target.
    pub fn context_of_id(&self, id: i32, subject: &str) -> Arc<str> {
        let alias = self.alias_in_any_context(subject).filter(|_| self.uses_in(id, subject).next().is_none());
        let subject = alias.as_deref().unwrap_or(subject);
        let (context, name) = contexts::split(subject);
        if context != contexts::DEFAULT || name.is_empty() || self.uses_in(id, subject).next().is_some() {
            return context.into();
        }
        let has_id = |other: &&Arc<str>| self.uses_in(id, &format!("{other}{name}")).next().is_some();
        self.contexts().find(has_id).cloned().unwrap_or_default()
    }

    /// The contexts that have versions, in order.
    pub fn contexts(&self) -> impl Iterator<Item = &Arc<str>> {
        let from = |context: &str| {
            let first = self.uses.range(((Arc::from(context), i32::MIN), Arc::default(), i32::MIN)..).next();
            first.map(|(_, version)| &version.schema.context)
        };
        std::iter::successors(from(""), move |context| from(&format!("{context}\0")))
    }

    pub fn with_digest(&self, digest: Digest) -> impl Iterator<Item = &Arc<Stored>> {
        let from = self.digests.range((digest, (Arc::default(), i32::MIN))..);
        from.take_while(move |(other, _)| *other == digest).filter_map(|(_, (context, id))| self.schema(context, *id))
    }

    /// The versions that have this schema, soft-deleted ones included, by subject and number.
    pub fn uses<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.uses_from((context.into(), id), Arc::default())
    }

    /// As [`State::uses`], within one subject.
    pub fn uses_in<'a>(&'a self, id: i32, subject: &str) -> impl Iterator<Item = &'a Version> {
        let from = self.uses_from((contexts::of(subject).into(), id), subject.into());
        from.take_while(move |version| *version.subject == *subject)
    }

    fn uses_from(&self, id: Id, subject: Arc<str>) -> impl Iterator<Item = &Version> {
        let from = self.uses.range((id.clone(), subject, i32::MIN)..);
        from.take_while(move |((other, ..), _)| *other == id).map(|(_, version)| version)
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

    /// With the values of its context, then the registry's, and then the defaults, where the subject has none.
    pub fn config(&self, scope: Option<&str>) -> Config {
        let configs = || layers(scope).filter_map(|scope| self.own_config(scope));
        Config {
            compatibility_level: Some(configs().find_map(|config| config.compatibility_level).unwrap_or_default()),
            normalize: configs().find_map(|config| config.normalize),
            alias: self.own_config(scope).and_then(|config| config.alias.clone()),
            compatibility_group: configs().find_map(|config| config.compatibility_group.clone()),
            message_indexes: configs().find_map(|config| config.message_indexes),
        }
    }

    /// The subject that requests for this one go to. An alias of that subject is not followed, and neither is
    /// a copied one into another context.
    pub fn alias(&self, subject: &str) -> Option<String> {
        self.alias_in_any_context(subject).filter(|target| contexts::of(target) == contexts::of(subject))
    }

    /// The records of a copied alias have the ids of its target's context.
    fn alias_in_any_context(&self, subject: &str) -> Option<String> {
        let alias = self.own_config(Some(subject))?.alias.as_deref().filter(|alias| !alias.is_empty())?;
        Some(contexts::qualify(contexts::of(subject), alias))
    }

    /// Readers may ask for an id without a subject, so changes keep the settings of its subjects equal where they matter.
    pub fn message_indexes(&self, context: &str, id: i32) -> Option<MessageIndexes> {
        let own = self.uses(context, id).find_map(|version| self.own_config(Some(&version.subject))?.message_indexes);
        own.or_else(|| self.config(Some(context)).message_indexes)
    }

    pub fn own_mode(&self, scope: Option<&str>) -> Option<Mode> {
        self.modes.get(&scope.map(str::to_owned)).copied()
    }

    pub fn mode(&self, scope: Option<&str>) -> Mode {
        let modes = || layers(scope).filter_map(|scope| self.own_mode(scope));
        modes().find(|mode| *mode == Mode::ReadOnlyOverride).or_else(|| modes().next()).unwrap_or_default()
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
        self.ambiguous_id.is_some()
            && self.uses(&stored.context, stored.id).any(|other| other.schema.definition != stored.definition)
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

/// The scopes whose settings apply, nearest first.
fn layers(scope: Option<&str>) -> impl Iterator<Item = Option<&str>> {
    let context = scope.map(contexts::of).filter(|context| *context != contexts::DEFAULT);
    [scope, context].into_iter().filter(Option::is_some).chain([None, Some(contexts::GLOBAL)])
}

impl Visible {
    pub fn has(self, version: &Version) -> bool {
        self == Self::All || version.is_deleted == (self == Self::Deleted)
    }
}
