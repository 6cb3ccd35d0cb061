//! Creating, configuring, deleting and redriving queues. They are reset as other groups are.

use std::num::NonZeroU32;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::place::Place;
use vltava_admin::queues::redrive::{self, Counts, Redriven, Request};
use vltava_admin::queues::{self, Settings};
use vltava_admin::units::Unit;

use crate::api::configs::without_units;
use crate::api::{Long, Named, Reply, done};
use crate::jobs::Kind;
use crate::sessions::User;
use crate::{Error, Shared};

#[derive(Deserialize)]
pub struct NewQueue {
    name: String,
    topics: Vec<String>,
    #[serde(flatten)]
    start: Start,
    settings: SettingsForm,
}

#[derive(Deserialize)]
pub struct NewSettings {
    name: String,
    settings: SettingsForm,
}

#[derive(Deserialize)]
pub struct Redrive {
    name: String,
    dry_run: bool,
    dead_letter_topic: Option<String>,
    #[serde(default)]
    skip: Vec<(i32, Long)>,
    #[serde(default)]
    skip_failed: bool,
    to_topic: Option<String>,
    from_offset: Option<Long>,
    until_offset: Option<Long>,
    rate: Option<NonZeroU32>,
    #[serde(default)]
    allowed_topics: Vec<String>,
    #[serde(default)]
    allow_compacted: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(tag = "to", content = "value", rename_all = "lowercase")]
enum Start {
    Earliest,
    Latest,
    Offset(Long),
    Time(Long),
}

#[derive(Deserialize)]
struct SettingsForm {
    delivery_limit: Option<i32>,
    lock_ms: Option<TypedDuration>,
    backoff_ms: Option<TypedDuration>,
    max_backoff_ms: Option<TypedDuration>,
    dead_letter_topic: Option<String>,
    #[serde(default)]
    no_dead_letters: bool,
    #[serde(default)]
    configs: Vec<(String, String)>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum TypedDuration {
    Milliseconds(i32),
    Text(String),
}

pub async fn create(User { cluster, .. }: User, Json(new): Json<NewQueue>) -> Reply {
    let from = match new.start {
        Start::Earliest => Place::EARLIEST,
        Start::Latest => Place::LATEST,
        Start::Offset(Long(offset)) => Place::Offset(offset),
        Start::Time(Long(time)) => Place::Time(time.max(0)),
    };
    let mut notices = Vec::<String>::new();
    queues::create(&mut cluster.admin().await?, &new.name, &new.topics, from, new.settings.read()?, &mut notices)
        .await?;
    Ok(Json(json!({ "notices": notices })))
}

pub async fn configure(User { cluster, .. }: User, Json(new): Json<NewSettings>) -> Reply {
    let mut notices = Vec::<String>::new();
    queues::configure(&mut cluster.admin().await?, &new.name, new.settings.read()?, &mut notices).await?;
    Ok(Json(json!({ "notices": notices })))
}

pub async fn delete(User { cluster, .. }: User, Json(Named { name }): Json<Named>) -> Reply {
    let mut causes = Vec::<String>::new();
    let deleted = queues::delete(&mut cluster.admin().await?, &name, &mut causes).await.map_err(Error::from);
    deleted.map_err(|error| Error::new(error.status, causes.pop().unwrap_or(error.message)))?;
    done()
}

/// A run that fails has a result too, because it may have sent some dead letters.
pub async fn redrive(user: User, State(shared): State<Arc<Shared>>, Json(wanted): Json<Redrive>) -> Reply {
    let Redrive { name, dry_run, .. } = wanted;
    let place = |Long(offset): Long| Place::Offset(offset.max(0));
    let request = Request {
        queue: name.clone(),
        dry_run,
        dead_letter_topic: wanted.dead_letter_topic,
        skip: wanted.skip.into_iter().map(|(partition, Long(offset))| (partition, offset)).collect(),
        skips_failed: wanted.skip_failed,
        to: wanted.to_topic,
        from: wanted.from_offset.map(place),
        until: wanted.until_offset.map(place),
        rate: wanted.rate,
        allowed_topics: wanted.allowed_topics,
        allows_compacted: wanted.allow_compacted,
    };
    let mut admin = user.cluster.admin().await?;
    let clients = user.cluster.clients();
    // A user without rights on the queue gets no job.
    queues::settings(&mut admin, &name).await?;
    let kind = if dry_run { Kind::RedrivePreview } else { Kind::Redrive };
    let started = shared.jobs.start(&user, kind, &name, |_| async move {
        let mut notices = Vec::<String>::new();
        let Redriven { counts, outcome } =
            redrive::run(admin, &clients, &request, std::future::pending(), &mut notices).await;
        let rows = counts.into_iter().map(|(source, Counts { sent, duplicates, skipped, failed })| {
            json!({ "source": source, "sent": sent, "duplicates": duplicates, "skipped": skipped, "failed": failed })
        });
        let failure = outcome.err().map(|error| format!("{error:#}"));
        Ok(json!({ "partitions": rows.collect::<Vec<_>>(), "notices": notices, "failure": failure }))
    });
    started.map(Json)
}

impl SettingsForm {
    fn read(self) -> Result<Settings, Error> {
        let milliseconds = |duration: TypedDuration| match duration {
            TypedDuration::Milliseconds(number) => Ok(number),
            TypedDuration::Text(text) => {
                let invalid = |cause: &dyn std::fmt::Display| Error::invalid(format!("{text:?}: {cause}"));
                let number = Unit::MILLISECONDS.parse(&text).map_err(|error| invalid(&error))?;
                i32::try_from(number).map_err(|_| invalid(&"the duration is too long"))
            }
        };
        Ok(Settings {
            delivery_limit: self.delivery_limit,
            lock_ms: self.lock_ms.map(milliseconds).transpose()?,
            backoff_ms: self.backoff_ms.map(milliseconds).transpose()?,
            max_backoff_ms: self.max_backoff_ms.map(milliseconds).transpose()?,
            dead_letter_topic: self.dead_letter_topic,
            no_dead_letters: self.no_dead_letters,
            configs: without_units(self.configs)?,
        })
    }
}
