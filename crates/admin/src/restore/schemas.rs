//! Brings back the schemas that restored topics may need, and that were deleted since a backup point had them.
//!
//! Lost versions are imported as soft-deleted, so that their ids resolve and nothing else changes. One last request then makes
//! versions live. An interrupted run is therefore harmless, and a second one has the same result.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use vltava_schema_client::{Client, Version};

use crate::tiering::restore::{RestoreAdmin, SavedSchemas, Source};
use plan::{Plan, Present, SavedVersion, Snapshot};

/// A subject's settings, by their stored names and those in a request.
const CONFIGS: [(&str, &str); 4] = [
    ("compatibilityLevel", "compatibility"),
    ("compatibilityGroup", "compatibilityGroup"),
    ("messageIndexes", "messageIndexes"),
    ("normalize", "normalize"),
];

/// The subjects of some topics in backup points.
#[derive(Default)]
pub struct Saved {
    /// Newest first.
    snapshots: Vec<Snapshot>,
    /// As the bodies of requests.
    configs: BTreeMap<String, Value>,
    /// The newest point of those that were not read.
    pub unread: Option<i64>,
}

impl Saved {
    /// Reads the point at `time`, and earlier ones in which the registry differs, `max_points` in all. Of the first it also takes
    /// the subjects that are named after a record, which any topic may use.
    pub async fn read(
        (admin, source, time): (&mut RestoreAdmin, &Source, i64),
        topics: &BTreeSet<String>,
        max_points: usize,
    ) -> anyhow::Result<Self> {
        let mut saved = Self { unread: Some(time), ..Self::default() };
        for index in 0..max_points {
            let Some(time) = saved.unread else { break };
            let SavedSchemas { subjects, earlier, .. } = admin.saved_schemas(source, time, BTreeSet::new()).await?;
            let is_own = |subject: &&String| topic_of(subject).is_some_and(|topic| topics.contains(topic));
            let is_of_record = |subject: &&String| !subject.ends_with("-value") && !subject.ends_with("-key");
            let mut snapshot =
                Snapshot { own: subjects.iter().filter(is_own).cloned().collect(), ..Snapshot::default() };
            let wanted = subjects.iter().filter(|it| is_own(it) || (index == 0 && is_of_record(it)));
            let (mut wanted, mut requested) = (BTreeSet::from_iter(wanted.cloned()), BTreeSet::new());
            while !wanted.is_empty() {
                requested.extend(wanted.clone());
                saved.add(admin.saved_schemas(source, time, wanted).await?, &mut snapshot)?;
                let referenced = snapshot.versions.values().flat_map(|it| &it.references).map(|(subject, _)| subject);
                wanted = referenced.filter(|subject| !requested.contains(*subject)).cloned().collect();
            }
            saved.snapshots.push(snapshot);
            saved.unread = earlier;
        }
        Ok(saved)
    }

    pub fn subjects(&self) -> BTreeSet<&str> {
        self.snapshots.iter().flat_map(|it| it.versions.keys()).map(|(subject, _)| subject.as_str()).collect()
    }

    /// Returns the subjects that change. Changes nothing if it can tell that a request would fail.
    pub async fn restore(&self, registry: &Client, is_dry_run: bool) -> anyhow::Result<BTreeSet<String>> {
        let mut present = Present::new();
        for subject in self.subjects() {
            read_versions(registry, subject, &mut present).await.with_context(|| format!("subject {subject}"))?;
        }
        let known = BTreeSet::from_iter(present.keys().map(|(subject, _)| subject.clone()));
        let Plan { imports, undeleted } = Plan::new(&self.snapshots, present);
        let changed = imports.iter().map(|(subject, _)| subject).chain(undeleted.iter().map(|(subject, _)| subject));
        let changed = BTreeSet::from_iter(changed.cloned());
        for subject in &changed {
            check_writable(registry, subject).await?;
        }
        if is_dry_run {
            return Ok(changed);
        }
        for (subject, config) in self.configs.iter().filter(|(it, _)| changed.contains(*it) && !known.contains(*it)) {
            registry.set_config(subject, config.clone()).await.with_context(|| format!("subject {subject}"))?;
        }
        for (subject, body) in imports {
            registry.restore(&subject, body).await.with_context(|| format!("subject {subject}"))?;
        }
        if !undeleted.is_empty() {
            registry.undelete(&undeleted).await?;
        }
        Ok(changed)
    }

    fn add(&mut self, SavedSchemas { versions, configs, .. }: SavedSchemas, to: &mut Snapshot) -> anyhow::Result<()> {
        for (subject, versions) in versions {
            for (number, text) in versions {
                let version = SavedVersion::new(vltava_json::from_slice(text.as_bytes())?);
                to.versions.insert((subject.clone(), number), version.context("a saved schema has no id")?);
            }
        }
        for (subject, text) in configs {
            let config: Value = vltava_json::from_slice(text.as_bytes())?;
            let settings =
                CONFIGS.iter().filter_map(|(stored, name)| Some(((*name).to_owned(), config.get(stored)?.clone())));
            let settings = serde_json::Map::from_iter(settings);
            if !settings.is_empty() {
                self.configs.entry(subject).or_insert(Value::Object(settings));
            }
        }
        Ok(())
    }
}

async fn read_versions(registry: &Client, subject: &str, present: &mut Present) -> anyhow::Result<()> {
    let numbers = async |deleted| match registry.versions(subject, deleted).await {
        Err(error) if error.status() == Some(404) => Ok(vec![]),
        numbers => numbers,
    };
    let live = numbers(false).await?;
    for number in numbers(true).await? {
        let id = registry.any_version(subject, Version::Number(number)).await?.id;
        present.insert((subject.to_owned(), number), (id, live.contains(&number)));
    }
    Ok(())
}

async fn check_writable(registry: &Client, subject: &str) -> anyhow::Result<()> {
    let mode = registry.mode(subject).await?;
    ensure!(!mode.starts_with("READONLY"), "subject {subject} is in the mode {mode}");
    let allowed = match registry.operations(subject).await {
        Err(error) if error.status() == Some(404) => bail!("only Vltava's registry can restore schemas"),
        allowed => allowed?,
    };
    ensure!(allowed.iter().any(|operation| operation == "WRITE"), "this user may not write to subject {subject}");
    Ok(())
}

/// The topic that a subject is named after, in any context. `key`, `value` or a record's name follows, and has no hyphen.
fn topic_of(subject: &str) -> Option<&str> {
    Some(subject.rsplit(':').next()?.rsplit_once('-')?.0)
}
