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

/// A subject's settings, by their stored names and those in a request.
const CONFIGS: [(&str, &str); 4] = [
    ("compatibilityLevel", "compatibility"),
    ("compatibilityGroup", "compatibilityGroup"),
    ("messageIndexes", "messageIndexes"),
    ("normalize", "normalize"),
];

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
    /// Of the subjects that the registry does not know.
    configs: BTreeMap<String, Value>,
}

impl Lost {
    /// Removes the topics that have a subject in this point from `topics`. `has_records` adds the subjects that are named after
    /// a record, which any topic may use.
    pub async fn find(
        (admin, source, time): (&mut RestoreAdmin, &Source, i64),
        registry: &Client,
        topics: &mut BTreeSet<String>,
        has_records: bool,
    ) -> anyhow::Result<Self> {
        let all = admin.saved_schemas(source, time, BTreeSet::new()).await?.subjects;
        if all.is_empty() {
            return Ok(Self::default());
        }
        let [live, known] = [registry.subjects(false).await?, registry.subjects(true).await?].map(BTreeSet::from_iter);
        let own = BTreeSet::from_iter(
            all.iter().filter(|it| topic_of(it).is_some_and(|topic| topics.contains(topic))).cloned(),
        );
        own.iter().filter_map(|subject| topic_of(subject)).for_each(|topic| _ = topics.remove(topic));
        let is_revived = |subject: &String| own.contains(subject) && !live.contains(subject);
        let may_be_needed =
            |it: &String| own.contains(it) || (has_records && !it.ends_with("-value") && !it.ends_with("-key"));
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
            // These need their versions, even if another subject still has the id.
            let is_present = if lost.referenced.contains(name) || is_revived(&name.0) {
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
            lost.revived.extend(is_revived(&name.0).then(|| name.0.clone()));
            let config = saved.configs.get(&name.0).filter(|_| !known.contains(&name.0));
            lost.configs.extend(config.map(|it| (name.0.clone(), it.clone())));
            lost.versions.push((name.clone(), value.clone()));
        }
        lost.versions.reverse();
        Ok(lost)
    }

    /// The subjects that lack versions.
    pub fn subjects(&self) -> BTreeSet<&str> {
        self.versions.iter().map(|((subject, _), _)| subject.as_str()).collect()
    }

    /// Changes nothing if it can tell that an import would fail.
    pub async fn import(mut self, registry: &Client, is_dry_run: bool) -> anyhow::Result<()> {
        for (name @ (subject, version), value) in self.versions.iter_mut().map(|(name, value)| (&*name, value)) {
            let mode = registry.mode(subject).await?;
            anyhow::ensure!(!mode.starts_with("READONLY"), "subject {subject} is in the mode {mode}");
            if let Ok(other) = registry.any_version(subject, Version::Number(*version)).await {
                let problem = format!("version {version} of subject {subject} is now the schema {}", other.id);
                anyhow::ensure!(
                    !self.referenced.contains(name),
                    "{problem}, but a saved schema refers to the former one"
                );
                value["version"] = Value::Null;
            }
        }
        if is_dry_run {
            return Ok(());
        }
        let mut referenced = vec![];
        let imported = self.register(registry, &mut referenced).await;
        for (subject, version) in referenced.into_iter().rev() {
            // It fails for a version that a live one refers to, which must stay.
            drop(registry.delete(&subject, Some(Version::Number(version)), false).await);
        }
        imported
    }

    /// Adds the versions that are to be deleted softly, but only after their referrers, to `referenced`.
    async fn register(&self, registry: &Client, referenced: &mut Vec<Name>) -> anyhow::Result<()> {
        for (subject, config) in &self.configs {
            registry.set_config(subject, config.clone()).await.with_context(|| format!("subject {subject}"))?;
        }
        for (name @ (subject, _), value) in &self.versions {
            let version = registry.import(subject, value).await.with_context(|| format!("subject {subject}"))?;
            if value["deleted"] != true && self.revived.contains(subject) {
                continue;
            } else if self.referenced.contains(name) {
                referenced.push((subject.clone(), version));
            } else {
                registry.delete(subject, Some(Version::Number(version)), false).await?;
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Saved {
    versions: BTreeMap<Name, Value>,
    /// As the bodies of requests.
    configs: BTreeMap<String, Value>,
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
            let settings =
                CONFIGS.iter().filter_map(|(stored, name)| Some(((*name).to_owned(), config.get(stored)?.clone())));
            let settings = serde_json::Map::from_iter(settings);
            saved.configs.extend((!settings.is_empty()).then_some((subject, Value::Object(settings))));
        }
    }
    Ok(saved)
}

fn references(value: &Value) -> impl Iterator<Item = Name> {
    let name = |it: &Value| Some((it["subject"].as_str()?.to_owned(), i32::try_from(it["version"].as_i64()?).ok()?));
    value["references"].as_array().into_iter().flatten().filter_map(name)
}

/// The topic that a subject is named after, in any context. `key`, `value` or a record's name follows, and has no hyphen.
fn topic_of(subject: &str) -> Option<&str> {
    Some(subject.rsplit(':').next()?.rsplit_once('-')?.0)
}
