//! Imports the schemas that restored topics may need, and that were deleted permanently after their backup point.
//!
//! The registry decides each import, so nothing that it has is replaced. A subject that is in use keeps its latest version,
//! because the imported ones are then soft-deleted. Their ids still resolve. Each import is one change, and a subject's newest
//! version comes first, so an interrupted run leaves the right latest versions.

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
    /// See [`SavedSchemas::earlier`].
    pub earlier: Option<i64>,
    versions: Vec<(Name, Value)>,
    /// Their subjects must have these versions, because other schemas name them.
    referenced: BTreeSet<Name>,
    /// The versions of the topics' subjects that have no live version, and what those refer to. The others are soft-deleted.
    live: BTreeSet<Name>,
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
        let SavedSchemas { subjects: all, earlier, .. } = admin.saved_schemas(source, time, BTreeSet::new()).await?;
        let mut lost = Self { earlier, ..Self::default() };
        if all.is_empty() {
            return Ok(lost);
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
        let (mut seen, mut ordered) = (BTreeSet::new(), vec![]);
        for name in saved.versions.keys().rev().filter(|(subject, _)| roots.contains(subject)) {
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
            if lost.live.contains(name) || (is_revived(&name.0) && value["deleted"] != true) {
                lost.live.extend(references(value).chain([name.clone()]));
            }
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
    pub async fn import(self, registry: &Client, is_dry_run: bool) -> anyhow::Result<()> {
        let mut numbers = BTreeMap::new();
        for subject in self.subjects() {
            let mode = registry.mode(subject).await?;
            anyhow::ensure!(!mode.starts_with("READONLY"), "subject {subject} is in the mode {mode}");
            let taken = match registry.versions(subject, true).await {
                Err(error) if error.status() == Some(404) => vec![],
                taken => taken?,
            };
            numbers.extend(self.numbers(subject, &taken)?);
        }
        if is_dry_run {
            return Ok(());
        }
        for (subject, config) in &self.configs {
            registry.set_config(subject, config.clone()).await.with_context(|| format!("subject {subject}"))?;
        }
        for (name @ (subject, _), value) in &self.versions {
            let mut body = value.clone();
            body["version"] = numbers[name].into();
            match registry.restore(subject, body, !self.live.contains(name)).await {
                Err(error) if error.status() == Some(404) => anyhow::bail!("this registry cannot restore schemas"),
                restored => restored.with_context(|| format!("subject {subject}"))?,
            }
        }
        Ok(())
    }

    /// The numbers that a subject's lost versions get. If one is taken, they keep their order and follow all others.
    fn numbers(&self, subject: &str, taken: &[i32]) -> anyhow::Result<BTreeMap<&Name, i32>> {
        let names = BTreeSet::from_iter(self.versions.iter().map(|(name, _)| name).filter(|name| name.0 == subject));
        let mut last = names.iter().map(|name| name.1).chain(taken.iter().copied()).max().unwrap_or(0);
        let (mut numbers, mut is_shifted) = (BTreeMap::new(), false);
        for name @ (_, version) in names {
            let (is_taken, is_referenced) = (taken.contains(version), self.referenced.contains(name));
            anyhow::ensure!(
                !(is_taken && is_referenced),
                "version {version} of subject {subject} is now another schema, but a saved schema refers to the former one"
            );
            is_shifted |= is_taken;
            last = last.saturating_add((is_shifted && !is_referenced).into());
            numbers.insert(name, if is_shifted && !is_referenced { last } else { *version });
        }
        Ok(numbers)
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
