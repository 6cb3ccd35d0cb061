//! Decides whether the schema ids in mirrored records mean the same schemas in this cluster's registry.
//!
//! They do if `_schemas` is mirrored too, because the registry is then read-only. Otherwise this registry must already
//! have each id with the same schema: it would give a missing one to the next schema that is registered here.
//!
//! Brokers do not depend on the registry's crate, so this file repeats three of its rules: `contexts::split` and `qualify`,
//! the layers of `State::config`, and `Definition::may_have_map`. `tests/mirror/test_schemas.py` checks that they agree.

pub mod hidden;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use futures::future::BoxFuture;
use serde_json::Value;
use vltava_admin_messages::inventory::{Kind, SCHEMAS_TOPIC};
use vltava_admin_messages::mirrors::Failure;
use vltava_metadata::controller::mirrors::check_level_2;
use vltava_protocol::batch::{self, MAX_DECOMPRESSED_BYTES};
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_replica::partition::Isolation;
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TopicId};

use crate::batches::{self, Batch};
use crate::node::{Node, leaves_behind};
use crate::partition::READ_BYTES;
use crate::schemas::hidden::Presence;
use crate::source::Source;
use crate::source::partitions::{FetchLimits, routes};

pub const ADVICE: &str = "mirror _schemas into an empty registry, import the schemas with their ids, or create or update \
                          the mirror with --leave-behind schemas";

const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";
const IDS_PER_LOOKUP: usize = 100;
const MAX_VERSIONS: usize = 1_000_000;

/// A schema's type, with any `messageIndexes`, and its text, and then the name and the text of everything that it references. Empty for an unknown id.
pub type Texts = Vec<(String, String)>;

/// This broker's schema registry.
pub trait Registry: Send + Sync + 'static {
    /// The schema that each id stands for to a reader of its subject.
    fn texts<'a>(&'a self, ids: &'a [(&'a str, i32)]) -> BoxFuture<'a, Result<Vec<Texts>, String>>;
}

pub enum Verdict {
    /// The topics need the source's `_schemas`, and this cluster can take it.
    CopyRegistry,
    /// The topics whose ids are not safe here, with the reasons.
    Unsafe(BTreeMap<String, String>),
}

/// What has been read of the source's `_schemas`.
#[derive(Default)]
pub struct Subjects {
    topic_id: Option<TopicId>,
    next_offset: Offset,
    /// By the topic that their subject names.
    versions: BTreeMap<Option<String>, Versions>,
    /// The subject that each alias stands for.
    aliases: BTreeMap<String, String>,
    /// `messageIndexes` of subjects and contexts, and under the empty name the registry's.
    message_indexes: BTreeMap<String, String>,
    /// The topics that [`conflicts`] has found safe with these versions.
    safe_topics: BTreeSet<String>,
}

/// By subject and version.
type Versions = BTreeMap<(String, i64), Version>;

struct Version {
    id: i32,
    schema_type: String,
    checksum: u64,
    /// Only then does `messageIndexes` matter.
    may_have_map: bool,
    /// Each with its name.
    references: Vec<(String, (String, i64))>,
}

/// For a mirror of `topics`, which do not include the source's `registry`.
pub async fn judge(
    node: &Node,
    source: &mut Source,
    registry: &MetadataResponseTopic,
    topics: &[&str],
    may_copy: bool,
) -> Verdict {
    let image = node.image();
    let source_id = TopicId::from_wire(registry.topic_id);
    let local = image.topic_id(SCHEMAS_TOPIC);
    let copy = local.and_then(|id| image.mirrors.topics.get(&id));
    let is_copied_by_another = copy.is_some_and(|copy| !source_id.is_zero() && copy.source_topic_id == source_id);
    // Without a registry here, applications keep using the one that they have.
    if is_copied_by_another || (local.is_none() && !serves_registry(node)) {
        return Verdict::Unsafe(BTreeMap::new());
    }
    let compared = async {
        read(source, registry).await.map_err(|failure| failure.context("the source's _schemas"))?;
        let subjects = &source.subjects;
        if local.is_none() && may_copy && topics.iter().any(|topic| subjects.used_by(topic).next().is_some()) {
            return Ok(Verdict::CopyRegistry);
        }
        let theirs = Vec::from_iter(subjects.versions.values().flatten());
        let mut others = BTreeMap::new();
        for versions in theirs.chunks(IDS_PER_LOOKUP) {
            let ids = Vec::from_iter(versions.iter().map(|((subject, _), version)| (subject.as_str(), version.id)));
            let ours = match local {
                Some(_) => node.registry.texts(&ids).await.map_err(Failure::new)?,
                None => vec![vec![]; ids.len()],
            };
            for (((subject, _), version), ours) in versions.iter().zip(ours) {
                if !subjects.is_same(subject, version, &ours) {
                    others.insert((subject.as_str(), version.id), !ours.is_empty());
                }
            }
        }
        let found = topics.iter().filter_map(|topic| Some(((*topic).to_owned(), subjects.conflict(topic, &others)?)));
        Ok(Verdict::Unsafe(found.collect()))
    };
    compared.await.unwrap_or_else(|failure: Failure| {
        let reason = format!("its schema ids cannot be compared: {failure}");
        Verdict::Unsafe(topics.iter().map(|topic| ((*topic).to_owned(), reason.clone())).collect())
    })
}

/// Those of a mirror's topics whose records must not be copied now, with the reasons. `None` if the source has a registry
/// and hides it, so that only the records can tell.
pub async fn conflicts(
    node: &Node,
    mirror: &str,
    source: &mut Source,
    mut topics: Vec<&str>,
) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let image = node.image();
    let has_other_registry = match image.topic_id(SCHEMAS_TOPIC) {
        Some(id) => image.mirrors.topics.get(&id).is_none_or(|copy| copy.mirror != mirror),
        None => serves_registry(node),
    };
    // At level 1 nobody could agree to leave the schemas behind.
    let is_accepted = check_level_2(&image).is_err() || leaves_behind(&image, mirror).contains(&Kind::Schemas);
    if topics.is_empty() || !has_other_registry || is_accepted {
        return Ok(Some(BTreeMap::new()));
    }
    let registry = source.metadata(Some(vec![SCHEMAS_TOPIC])).await?.remove(SCHEMAS_TOPIC);
    let Some(registry) = registry.filter(|it| it.error_code != ErrorCode::UnknownTopicOrPartition.code()) else {
        return Ok(Some(BTreeMap::new()));
    };
    if hidden::is_hidden(&registry) {
        let is_present = hidden::presence(source).await == Presence::Present;
        return Ok(if is_present { None } else { Some(BTreeMap::new()) });
    }
    if read(source, &registry).await.is_ok() && topics.iter().all(|it| source.subjects.safe_topics.contains(*it)) {
        return Ok(Some(BTreeMap::new()));
    }
    let Verdict::Unsafe(conflicts) = judge(node, source, &registry, &topics, false).await else {
        unreachable!("copying the registry was not allowed");
    };
    topics.retain(|topic| !conflicts.contains_key(*topic));
    source.subjects.safe_topics.extend(topics.into_iter().map(str::to_owned));
    Ok(Some(conflicts))
}

fn serves_registry(node: &Node) -> bool {
    matches!(node.config.schema_registry(), Ok(Some(_)))
}

/// Brings [`Source::subjects`] up to date.
async fn read(source: &mut Source, registry: &MetadataResponseTopic) -> Result<(), Failure> {
    let route = routes(registry).remove(&0).ok_or_else(|| Failure::retriable("it has no partition"))?;
    let offsets = source.offsets(&[&route]).await?.remove(0)?;
    if source.subjects.topic_id != Some(route.topic_id) || offsets.end < source.subjects.next_offset {
        source.subjects = Subjects { topic_id: Some(route.topic_id), ..Subjects::default() };
    }
    while let offset = source.subjects.next_offset.max(offsets.start)
        && offset < offsets.end
    {
        let limits = FetchLimits { isolation: Isolation::ReadUncommitted, max_bytes: READ_BYTES, max_wait_ms: 0 };
        let data = source.fetch(&[(&route, offset, LeaderEpoch::NONE)], limits).await?.pop().transpose()?;
        let records = data.and_then(|data| data.records).unwrap_or_default();
        for batch in batches::split(records).map_err(Failure::new)? {
            source.subjects.replay(&batch)?;
        }
        if source.subjects.next_offset <= offset {
            return Err(Failure::retriable(format!("it returned nothing at offset {offset}")));
        }
        if source.subjects.versions.values().map(BTreeMap::len).sum::<usize>() > MAX_VERSIONS {
            source.subjects = Subjects::default();
            return Err(Failure::new(format!("it has more than {MAX_VERSIONS} versions")));
        }
    }
    Ok(())
}

impl Subjects {
    fn replay(&mut self, Batch { header, bytes }: &Batch) -> Result<(), Failure> {
        let malformed = |error: &dyn std::fmt::Display| Failure::new(format!("offset {}: {error}", header.base_offset));
        for record in batch::records(bytes, MAX_DECOMPRESSED_BYTES).map_err(|error| malformed(&error))? {
            let record = record.map_err(|error| malformed(&error))?;
            self.apply(record.key.as_deref(), record.value.as_deref());
        }
        self.next_offset = header.next_offset();
        Ok(())
    }

    /// Ignores every record that is neither a version of a subject nor its settings.
    fn apply(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        let parse = |json: Option<&[u8]>| json.and_then(|json| vltava_json::from_slice::<Value>(json).ok());
        let Some(key) = parse(key) else { return };
        let subject = key["subject"].as_str().unwrap_or_default();
        if key["keytype"] == "CONFIG" {
            self.safe_topics.clear();
            let config = parse(value).unwrap_or_default();
            for (name, values) in [("alias", &mut self.aliases), ("messageIndexes", &mut self.message_indexes)] {
                match config[name].as_str() {
                    Some(text) => values.insert(subject.to_owned(), text.to_owned()),
                    None => values.remove(subject),
                };
            }
        }
        let Some(version) = key["version"].as_i64().filter(|_| key["keytype"] == "SCHEMA") else { return };
        self.safe_topics.clear();
        let versions = self.versions.entry(owner(subject)).or_default();
        match parse(value).and_then(|value| Version::of(subject, &value)) {
            Some(schema) => versions.insert((subject.to_owned(), version), schema),
            None => versions.remove(&(subject.to_owned(), version)),
        };
    }

    /// Whether a version has these texts, also in what it references.
    fn is_same(&self, subject: &str, version: &Version, ours: &Texts) -> bool {
        let scopes = [subject, split(subject).0, "", GLOBAL_CONTEXT];
        let indexes = scopes.iter().find_map(|scope| self.message_indexes.get(*scope)).filter(|_| version.may_have_map);
        let kind = indexes.map_or_else(|| version.schema_type.clone(), |it| format!("{} {it}", version.schema_type));
        let mut theirs = BTreeSet::from([(kind.as_str(), version.checksum)]);
        let mut open = Vec::from_iter(&version.references);
        let mut seen = BTreeSet::new();
        while let Some(reference @ (name, key)) = open.pop() {
            let Some(found) = self.versions.get(&owner(&key.0)).and_then(|it| it.get(key)) else { return false };
            if seen.insert(reference) {
                theirs.insert((name, found.checksum));
                open.extend(&found.references);
            }
        }
        theirs == ours.iter().map(|(name, text)| (name.as_str(), checksum(text))).collect()
    }

    /// The subjects and ids that a topic's records may have. A subject that is not named after a topic can belong to any, and
    /// dead letters are copies of other topics' records.
    fn used_by(&self, topic: &str) -> impl Iterator<Item = (&str, i32)> {
        let owners: Vec<_> = match topic.starts_with("dlq.") {
            true => self.versions.values().collect(),
            false => {
                let aliased = self.aliases.iter().filter(|(alias, _)| owner(alias).is_none_or(|it| it == topic));
                let owners = aliased.map(|(_, target)| owner(target)).chain([Some(topic.to_owned()), None]);
                owners.filter_map(|owner| self.versions.get(&owner)).collect()
            }
        };
        owners
            .into_iter()
            .flat_map(|versions| versions.iter().map(|((subject, _), version)| (subject.as_str(), version.id)))
    }

    /// Why the topic's ids are not safe. `others` has the ids that are not the same here, and whether each is in use.
    fn conflict(&self, topic: &str, others: &BTreeMap<(&str, i32), bool>) -> Option<String> {
        let (id, is_in_use) = self.used_by(topic).find_map(|used| Some((used.1, *others.get(&used)?)))?;
        let fate = if is_in_use { "has" } else { "can give it to" };
        Some(format!("its records may use schema id {id}, and this cluster's registry {fate} another schema"))
    }
}

impl Version {
    fn of(subject: &str, value: &Value) -> Option<Self> {
        let reference = |it: &Value| {
            let target = match split(it["subject"].as_str()?) {
                ("", name) => format!("{}{name}", split(subject).0),
                (":.:", name) => name.to_owned(),
                (context, name) => format!("{context}{name}"),
            };
            Some((it["name"].as_str()?.to_owned(), (target, it["version"].as_i64()?)))
        };
        Some(Self {
            id: value["id"].as_i64()?.try_into().ok()?,
            schema_type: value["schemaType"].as_str().unwrap_or("AVRO").to_owned(),
            checksum: checksum(value["schema"].as_str()?),
            may_have_map: value["schemaType"] == "PROTOBUF" && value["schema"].as_str()?.contains("map"),
            references: value["references"].as_array().into_iter().flatten().filter_map(reference).collect(),
        })
    }
}

/// A subject's context, such as `:.eu:`, and its name there.
fn split(subject: &str) -> (&str, &str) {
    subject.split_at(subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |end| end + 3))
}

/// The topic that a subject is named after.
fn owner(subject: &str) -> Option<String> {
    let (_, subject) = split(subject);
    vltava_types::topic_of_subject(subject).map(str::to_owned)
}

fn checksum(schema: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    schema.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn apply(subjects: &mut Subjects, subject: &str, value: Option<Value>) {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1 }).to_string();
        subjects.apply(Some(key.as_bytes()), value.map(|it| it.to_string()).as_deref().map(str::as_bytes));
    }

    #[test]
    fn a_topic_is_safe_if_every_id_that_it_may_use_is_the_same_here() {
        let mut subjects = Subjects::default();
        let mut unsafe_after = |subject: &str, id: Option<i32>| {
            apply(&mut subjects, subject, id.map(|id| json!({ "id": id, "schema": "theirs" })));
            let others =
                [(("b-key", 2), true), ((":.eu:a-value", 2), true), (("com.example.Payment", 3), false)].into();
            Vec::from_iter(["a", "b", "dlq.q"].into_iter().filter(|topic| subjects.conflict(topic, &others).is_some()))
        };
        assert_eq!(unsafe_after("a-value", Some(1)), [""; 0]);
        assert_eq!(unsafe_after("b-key", Some(2)), ["b", "dlq.q"]);
        assert_eq!(unsafe_after("b-key", None), [""; 0]);
        assert_eq!(unsafe_after(":.us:b-key", Some(2)), [""; 0]);
        assert_eq!(unsafe_after(":.eu:a-value", Some(2)), ["a", "dlq.q"]);
        assert_eq!(unsafe_after("com.example.Payment", Some(3)), ["a", "b", "dlq.q"]);
    }

    #[test]
    fn a_topic_uses_the_subject_that_its_alias_stands_for() {
        let mut subjects = Subjects::default();
        apply(&mut subjects, "a-value", Some(json!({ "id": 7, "schema": "A" })));
        subjects.apply(Some(br#"{"keytype":"CONFIG","subject":"b-value"}"#), Some(br#"{"alias":"a-value"}"#));
        assert_eq!(["b", "c"].map(|topic| Vec::from_iter(subjects.used_by(topic))), [vec![("a-value", 7)], vec![]]);
    }

    #[test]
    fn a_schema_is_the_same_only_with_its_type_and_all_that_it_references() {
        let mut subjects = Subjects::default();
        let uses = |name: &str| json!([{ "name": name, "subject": format!("{name}-value"), "version": 1 }]);
        apply(&mut subjects, "a-value", Some(json!({ "id": 1, "schema": "A", "references": uses("b") })));
        apply(&mut subjects, "b-value", Some(json!({ "id": 2, "schema": "B", "references": uses("a") })));
        let version = subjects.versions.values().flat_map(BTreeMap::values).next().unwrap();
        let is_same = |ours: &[(&str, &str)]| {
            subjects.is_same("a-value", version, &ours.iter().map(|&(name, text)| (name.into(), text.into())).collect())
        };
        assert!(is_same(&[("AVRO", "A"), ("b", "B"), ("a", "A")]));
        assert!(!is_same(&[("JSON", "A"), ("b", "B"), ("a", "A")]));
        assert!(!is_same(&[("AVRO", "A"), ("b", "other"), ("a", "A")]));
        assert!(!is_same(&[("AVRO", "A")]));
    }
}
