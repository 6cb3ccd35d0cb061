//! Brings back the schemas that restored topics may need, and that were deleted since a backup point had them.
//!
//! Lost versions are imported as soft-deleted, so that their ids resolve and nothing else changes. One last request then makes
//! versions live. An interrupted run is therefore harmless, and a second one has the same result.

mod outcome;
mod plan;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;
use vltava_schema_client::{Client, Registered, Version};

use crate::tiering::restore::{RestoreAdmin, SavedSchemas, Source};
use outcome::Outcome;
use plan::{Import, Plan, Present, SavedVersion, Snapshot};

/// A subject's settings, by their stored names and those in a request.
const CONFIGS: [(&str, &str); 4] = [
    ("compatibilityLevel", "compatibility"),
    ("compatibilityGroup", "compatibilityGroup"),
    ("messageIndexes", "messageIndexes"),
    ("normalize", "normalize"),
];

/// Records are misread without this setting, so it precedes the imports.
const MESSAGE_INDEXES: &str = "messageIndexes";

/// A deleted topic's subjects are looked for in so many states of the registry before its last point.
const SEARCHED_STATES: usize = 50;

/// The subjects that some topics may use, in backup points.
#[derive(Default)]
pub struct Saved {
    topics: BTreeSet<String>,
    /// Newest first.
    snapshots: Vec<Snapshot>,
    configs: BTreeMap<String, Value>,
    /// Every subject of the topics' own points.
    all_subjects: BTreeSet<String>,
    /// The newest point that a search has left out.
    unread: Option<i64>,
}

impl Saved {
    /// `points` has the topics of each point. For deleted topics it also reads the earlier points in which the registry differs.
    pub async fn read(
        (admin, source): (&mut RestoreAdmin, &Source),
        points: &BTreeMap<i64, BTreeSet<String>>,
        are_deleted: bool,
    ) -> anyhow::Result<Self> {
        let mut saved = Self { topics: points.values().flatten().cloned().collect(), ..Self::default() };
        let mut next = points.keys().next_back().copied();
        let mut searched = 0;
        let mut seen = BTreeSet::new();
        while let Some(time) = next {
            let SavedSchemas { subjects, earlier, .. } =
                admin.saved_schemas(source, time, BTreeSet::new(), are_deleted).await?;
            if points.get(&time).is_some_and(|topics| !topics.is_empty()) {
                saved.all_subjects.extend(subjects.iter().cloned());
            }
            let mut snapshot = Snapshot::default();
            if let Some(topics) = points.get(&time).filter(|_| are_deleted) {
                snapshot.own = subjects.iter().filter(|subject| is_of(subject, topics)).cloned().collect();
            }
            // A subject that is named after a record may serve any topic.
            let is_wanted = |it: &String| is_of(it, &saved.topics) || vltava_types::topic_of_subject(it).is_none();
            let mut wanted = BTreeSet::from_iter(subjects.into_iter().filter(is_wanted));
            let mut requested = BTreeSet::new();
            while !wanted.is_empty() {
                requested.extend(wanted.clone());
                saved.add(admin.saved_schemas(source, time, wanted, false).await?, &mut snapshot)?;
                let referenced = snapshot.versions.values().flat_map(|it| &it.references).map(|(subject, _)| subject);
                wanted = referenced.filter(|subject| !requested.contains(*subject)).cloned().collect();
            }
            snapshot.keep_new(&mut seen);
            saved.snapshots.push(snapshot);
            searched += usize::from(!points.contains_key(&time));
            let has_budget = searched < SEARCHED_STATES;
            saved.unread = saved.unread.or(earlier.filter(|_| !has_budget));
            next = points.range(..time).next_back().map(|(time, _)| *time).max(earlier.filter(|_| has_budget));
        }
        Ok(saved)
    }

    pub async fn restore(&self, registry: Option<&Client>, is_dry_run: bool) -> anyhow::Result<Outcome> {
        let mut present = Present::new();
        let mut outcome = Outcome { unread: self.unread, ..Outcome::default() };
        let subjects = BTreeSet::from_iter(self.snapshots.iter().flat_map(|it| it.versions.keys()).map(|it| &it.0));
        let Some(registry) = registry else {
            outcome.unchecked = subjects.into_iter().filter(|it| is_of(it, &self.topics)).cloned().collect();
            return Ok(outcome);
        };
        outcome.foreign = deleted_among(registry, self.all_subjects.iter().filter(|it| !subjects.contains(it))).await;
        for subject in subjects {
            self.check(subject, self.read_versions(registry, subject, &mut present).await, &mut outcome)?;
        }
        let known = BTreeSet::from_iter(present.keys().map(|(subject, _)| subject.clone()));
        let Plan { imports, mut undeleted } = Plan::new(&self.snapshots, present);
        for subject in BTreeSet::from_iter(imports.iter().map(|it| &it.name.0).chain(undeleted.iter().map(|it| &it.0)))
        {
            self.check(subject, check_writable(registry, subject).await, &mut outcome)?;
        }
        for subject in BTreeSet::from_iter(imports.iter().map(|it| &it.name.0).filter(|it| known.contains(*it))) {
            self.check(subject, self.check_message_indexes(registry, subject).await, &mut outcome)?;
        }
        let mut lacking = BTreeSet::new();
        for Import { name: (subject, number), references, body } in imports {
            // Another schema may have that number by now.
            if let Some((referenced, _)) = references.iter().find(|it| lacking.contains(*it)) {
                let error = anyhow!("it refers to {:#}", outcome.skipped[referenced]);
                self.check(&subject, Err(error), &mut outcome)?;
            }
            if !is_dry_run && !outcome.skipped.contains_key(&subject) {
                let imported = async {
                    if !known.contains(&subject) && !outcome.imported.contains(&subject) {
                        self.configure(registry, &subject, |name| name == MESSAGE_INDEXES).await?;
                    }
                    Ok(registry.restore(&subject, body).await?)
                };
                self.check(&subject, imported.await, &mut outcome)?;
            }
            if outcome.skipped.contains_key(&subject) {
                lacking.insert((subject, number));
            } else {
                outcome.imported.insert(subject);
            }
        }
        undeleted.retain(|(subject, _)| !outcome.skipped.contains_key(subject));
        outcome.undeleted = undeleted.iter().map(|(subject, _)| subject.clone()).collect();
        if !is_dry_run && !undeleted.is_empty() {
            for subject in &outcome.undeleted {
                let configured = self.configure(registry, subject, |name| name != MESSAGE_INDEXES).await;
                configured.with_context(|| format!("subject {subject}"))?;
            }
            registry.undelete(&undeleted).await?;
        }
        Ok(outcome)
    }

    /// Fails if an id has another schema by now, as after the registry was emptied.
    async fn read_versions(&self, registry: &Client, subject: &str, present: &mut Present) -> anyhow::Result<()> {
        let numbers = async |deleted| match registry.versions(subject, deleted).await {
            Err(error) if error.status() == Some(404) => Ok(vec![]),
            numbers => numbers,
        };
        let saved = BTreeMap::from_iter(self.snapshots.iter().rev().flat_map(|snapshot| snapshot.texts(subject)));
        let live = numbers(false).await?;
        for number in numbers(true).await? {
            let Registered { id, definition, .. } = registry.any_version(subject, Version::Number(number)).await?;
            ensure!(
                saved.get(&id).is_none_or(|text| *text == definition.text),
                "the id {id} has another schema than in the backup, so the restored records would be misread"
            );
            present.insert((subject.to_owned(), number), (id, live.contains(&number)));
        }
        Ok(())
    }

    /// A subject that was registered again may have lost the setting without which its old records are misread.
    async fn check_message_indexes(&self, registry: &Client, subject: &str) -> anyhow::Result<()> {
        let Some(saved) = self.configs.get(subject).and_then(|it| it[MESSAGE_INDEXES].as_str()) else { return Ok(()) };
        let is_same = registry.config(subject).await?[MESSAGE_INDEXES] == saved;
        ensure!(
            is_same,
            "its restored records need the setting {MESSAGE_INDEXES}={saved}, which the subject no longer has"
        );
        Ok(())
    }

    /// Only an error for a topic's own subject ends the restore of the schemas.
    fn check(&self, subject: &str, result: anyhow::Result<()>, outcome: &mut Outcome) -> anyhow::Result<()> {
        match result.with_context(|| format!("subject {subject}")) {
            Err(error) if !is_of(subject, &self.topics) => {
                outcome.skipped.entry(subject.to_owned()).or_insert(error);
            }
            result => result?,
        }
        Ok(())
    }

    /// Sets the chosen saved settings that the subject lacks.
    async fn configure(&self, registry: &Client, subject: &str, is_chosen: fn(&str) -> bool) -> anyhow::Result<()> {
        let Some(saved) = self.configs.get(subject) else { return Ok(()) };
        let own = registry.config(subject).await?;
        let lacking = CONFIGS.iter().filter(|(stored, _)| is_chosen(stored) && own[stored].is_null());
        let settings = lacking.filter_map(|(stored, name)| Some(((*name).to_owned(), saved.get(stored)?.clone())));
        let settings = serde_json::Map::from_iter(settings);
        if !settings.is_empty() {
            registry.set_config(subject, Value::Object(settings)).await?;
        }
        Ok(())
    }

    fn add(&mut self, SavedSchemas { versions, configs, .. }: SavedSchemas, to: &mut Snapshot) -> anyhow::Result<()> {
        for (subject, versions) in versions {
            for (number, text) in versions {
                let version = SavedVersion::new(vltava_json::from_slice(text.as_bytes())?);
                to.versions.insert((subject.clone(), number), version.context("a saved schema has no id")?);
            }
        }
        for (subject, text) in configs {
            self.configs.entry(subject).or_insert(vltava_json::from_slice(text.as_bytes())?);
        }
        Ok(())
    }
}

/// Those that the registry is known to lack. Its list also leaves out the subjects that the user may not see.
async fn deleted_among(registry: &Client, subjects: impl Iterator<Item = &String>) -> BTreeSet<String> {
    let mut subjects = BTreeSet::from_iter(subjects);
    let mut deleted = BTreeSet::new();
    if subjects.is_empty() {
        return deleted;
    }
    let Ok(listed) = registry.subjects(true).await else { return deleted };
    listed.iter().for_each(|subject| _ = subjects.remove(subject));
    for subject in subjects {
        if registry.versions(subject, true).await.is_err_and(|error| error.status() == Some(404)) {
            deleted.insert(subject.clone());
        }
    }
    deleted
}

async fn check_writable(registry: &Client, subject: &str) -> anyhow::Result<()> {
    let mode = registry.mode(subject).await?;
    ensure!(!mode.starts_with("READONLY"), "it is in the mode {mode}");
    let allowed = match registry.operations(subject).await {
        Err(error) if error.status() == Some(404) => bail!("only Vltava's registry can restore schemas"),
        allowed => allowed?,
    };
    ensure!(allowed.iter().any(|operation| operation == "WRITE"), "this user may not write to it");
    Ok(())
}

/// Whether a subject is named after one of the topics, in any context. `key`, `value` or a record's name follows, and has no hyphen.
fn is_of(subject: &str, topics: &BTreeSet<String>) -> bool {
    let topic = subject.rsplit(':').next().and_then(|name| name.rsplit_once('-'));
    topic.is_some_and(|(topic, _)| topics.contains(topic))
}
