//! Imports the schemas that restored topics may need, and that were deleted permanently after their backup point.
//!
//! The registry decides each import, so nothing that it has is replaced. A subject that is in use keeps its latest version,
//! because an imported version is then deleted softly. Its id still resolves.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value;
use vltava_schema::wire::SchemaId;
use vltava_schema_client::{Client, Error, Version};

use crate::tiering::restore::{RestoreAdmin, SavedSchemas, Source};

/// A subject and a version.
type Name = (String, i32);

/// The versions that the registry lacks, each after those that it refers to.
#[derive(Default)]
pub struct Lost {
    versions: Vec<(Name, Value)>,
    /// Their subjects must have these versions, because other schemas name them.
    referenced: BTreeSet<Name>,
    /// The subjects of the topics, if they have no live version. They return as they were.
    revived: BTreeSet<String>,
    message_indexes: BTreeMap<String, String>,
}

impl Lost {
    pub async fn find(
        (admin, source, time): (&mut RestoreAdmin, &Source, i64),
        registry: &Client,
        topics: &[&str],
    ) -> anyhow::Result<Self> {
        let all = admin.saved_schemas(source, time, BTreeSet::new()).await?.subjects;
        if all.is_empty() {
            return Ok(Self::default());
        }
        let [live, known] = [registry.subjects(false).await?, registry.subjects(true).await?].map(BTreeSet::from_iter);
        let topics = BTreeSet::from_iter(topics.iter().copied());
        let is_own = |subject: &str| topic_of(subject).is_some_and(|topic| topics.contains(topic));
        // Any topic may use a subject that is named after a record.
        let may_be_needed = |it: &String| is_own(it) || (topic_of(it).is_none() && !known.contains(it));
        let roots = BTreeSet::from_iter(all.into_iter().filter(may_be_needed));
        let saved = with_references(admin, source, time, roots.clone()).await?;
        let (mut lost, mut seen, mut ordered) = (Self::default(), BTreeSet::new(), vec![]);
        for name in saved.versions.keys().filter(|(subject, _)| roots.contains(subject)) {
            saved.visit(name, &mut seen, &mut ordered);
        }
        // Referrers come first here, so that a version is known to be referenced when its turn comes.
        for name in ordered.into_iter().rev() {
            let value = &saved.versions[name];
            let id = value["id"].as_i64().and_then(|id| i32::try_from(id).ok()).context("a saved schema has no id")?;
            // A reference needs its version, even if another subject still has that id.
            let is_present = if lost.referenced.contains(name) {
                registry.any_version(&name.0, Version::Number(name.1)).await.map(|found| found.id == id)
            } else {
                registry.for_subject(&name.0).definition(SchemaId::Id(id)).await.map(|_| true)
            };
            match is_present {
                Ok(true) => continue,
                Ok(false) | Err(Error::UnknownId(_)) => {}
                Err(error) if error.status() == Some(404) => {}
                Err(error) => return Err(error.into()),
            }
            lost.referenced.extend(references(value));
            lost.revived.extend((is_own(&name.0) && !live.contains(&name.0)).then(|| name.0.clone()));
            lost.message_indexes.extend(
                saved
                    .message_indexes
                    .get(&name.0)
                    .filter(|_| !known.contains(&name.0))
                    .map(|it| (name.0.clone(), it.clone())),
            );
            lost.versions.push((name.clone(), value.clone()));
        }
        lost.versions.reverse();
        Ok(lost)
    }

    /// The subjects that lack versions.
    pub fn subjects(&self) -> BTreeSet<&str> {
        self.versions.iter().map(|((subject, _), _)| subject.as_str()).collect()
    }

    pub async fn import(self, registry: &Client) -> anyhow::Result<()> {
        for (subject, indexes) in &self.message_indexes {
            registry.set_message_indexes(subject, indexes).await.with_context(|| format!("subject {subject}"))?;
        }
        let mut hidden = vec![];
        for (name, mut value) in self.versions {
            let (subject, version) = &name;
            let is_live = value["deleted"] != true && self.revived.contains(subject);
            if let Ok(other) = registry.any_version(subject, Version::Number(*version)).await {
                let problem = format!("version {version} of subject {subject} is now the schema {}", other.id);
                anyhow::ensure!(
                    !self.referenced.contains(&name),
                    "{problem}, but a saved schema refers to the former one"
                );
                value["version"] = Value::Null;
            }
            let version = registry.import(subject, &value).await.with_context(|| format!("subject {subject}"))?;
            hidden.extend((!is_live).then_some((name.0, version)));
        }
        for (subject, version) in hidden.into_iter().rev() {
            // A version that a live one refers to must stay.
            if let Err(error) = registry.delete(&subject, Some(Version::Number(version)), false).await
                && !self.referenced.contains(&(subject, version))
            {
                return Err(error.into());
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Saved {
    versions: BTreeMap<Name, Value>,
    message_indexes: BTreeMap<String, String>,
}

impl Saved {
    /// Appends a version after those that it refers to.
    fn visit<'a>(&'a self, name: &Name, seen: &mut BTreeSet<&'a Name>, ordered: &mut Vec<&'a Name>) {
        if let Some((name, value)) = self.versions.get_key_value(name).filter(|(name, _)| seen.insert(name)) {
            references(value).for_each(|reference| self.visit(&reference, seen, ordered));
            ordered.push(name);
        }
    }
}

/// Reads the subjects, and all that they refer to.
async fn with_references(
    admin: &mut RestoreAdmin,
    source: &Source,
    time: i64,
    mut wanted: BTreeSet<String>,
) -> anyhow::Result<Saved> {
    let (mut saved, mut requested) = (Saved::default(), BTreeSet::new());
    while !wanted.is_empty() {
        requested.extend(wanted.clone());
        let SavedSchemas { versions, configs, .. } =
            admin.saved_schemas(source, time, std::mem::take(&mut wanted)).await?;
        for (subject, versions) in versions {
            for (version, text) in versions {
                let value: Value = vltava_json::from_slice(text.as_bytes())?;
                wanted.extend(references(&value).map(|(subject, _)| subject).filter(|it| !requested.contains(it)));
                saved.versions.insert((subject.clone(), version), value);
            }
        }
        for (subject, text) in configs {
            let config: Value = vltava_json::from_slice(text.as_bytes())?;
            saved.message_indexes.extend(config["messageIndexes"].as_str().map(|it| (subject, it.to_owned())));
        }
    }
    Ok(saved)
}

fn references(value: &Value) -> impl Iterator<Item = Name> {
    let name = |it: &Value| Some((it["subject"].as_str()?.to_owned(), i32::try_from(it["version"].as_i64()?).ok()?));
    value["references"].as_array().into_iter().flatten().filter_map(name)
}

/// The topic that a subject is named after, in any context.
fn topic_of(subject: &str) -> Option<&str> {
    let name = subject.rsplit(':').next()?;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"))
}
