//! Sends mirror requests to one broker or to all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::{Admin, ClientError};
use vltava_host::random;
use vltava_protocol::make;
use vltava_protocol::messages::{IncrementalAlterConfigsRequest, TaggedFields};

use crate::messages::{Action, Assessment, CopiedOffsets, Request, Settings, Survey, decode, encode};
use crate::status::{MirrorStatus, Verification, merge};
use crate::{Failure, TopicPattern};

/// The first version with tagged fields.
const VERSION: i16 = 1;

/// For a request that a broker answers from memory.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Manages one mirror. Each operation is retried within the time limit of its [`Admin`].
pub struct MirrorAdmin {
    admin: Admin,
    pub(crate) name: String,
}

impl MirrorAdmin {
    #[must_use]
    pub fn new(admin: Admin, name: &str) -> Self {
        Self { admin, name: name.to_owned() }
    }

    /// Describes all mirrors.
    pub async fn list(admin: Admin) -> Result<Vec<MirrorStatus>, Failure> {
        Self::new(admin, "").describe().await
    }

    pub async fn status(&mut self) -> Result<MirrorStatus, Failure> {
        let found = self.describe().await?.into_iter().find(|mirror| mirror.name == self.name);
        let name = &self.name;
        found.ok_or_else(|| Failure::new(format!("there is no mirror named {name}; `vltava mirror list` shows all")))
    }

    pub async fn assess(&mut self, settings: Settings) -> Result<Assessment, Failure> {
        self.connect(&settings, true).await?;
        self.call(Action::Assess(settings)).await
    }

    pub async fn create(&mut self, settings: Settings) -> Result<(), Failure> {
        self.connect(&settings, true).await?;
        self.change(Action::Create { id: random::u64().cast_signed(), settings }).await
    }

    pub async fn update(&mut self, settings: Settings) -> Result<(), Failure> {
        if settings.source.is_some() || settings.source_config.is_some() {
            self.connect(&settings, false).await?;
        }
        self.change(Action::Update(settings)).await
    }

    pub async fn resume(&mut self) -> Result<(), Failure> {
        self.change(Action::Resume).await
    }

    pub async fn delete(&mut self) -> Result<(), Failure> {
        self.status().await?;
        self.change(Action::Delete).await
    }

    pub async fn survey(&mut self, pattern: &str) -> Result<Survey, Failure> {
        self.call(Action::Survey { pattern: pattern.to_owned() }).await
    }

    /// Compares the matching topics with the source. Calls `on_progress` with the number of partitions that are left,
    /// and gives up after `max_stall` without progress.
    pub async fn verify(
        &mut self,
        pattern: &str,
        max_stall: Duration,
        on_progress: &mut dyn FnMut(usize),
    ) -> Result<BTreeMap<(String, i32), Verification>, Failure> {
        let (pattern, run, status) = (TopicPattern::new(pattern)?, random::u64().cast_signed(), self.status().await?);
        if let Some(unmatched) = pattern.unmatched(status.topics.keys()) {
            return Err(Failure::new(format!("no topic that mirror {} still copies matches {unmatched}", self.name)));
        }
        let mut left: BTreeSet<_> = status.partitions.iter().map(|partition| partition.key()).collect();
        left.retain(|(topic, _)| pattern.matches(topic));
        let (mut results, mut stall) = (BTreeMap::new(), Stall::new(max_stall));
        on_progress(left.len());
        while !left.is_empty() {
            // A new leader does not know of the request.
            self.call_all::<()>(Action::Verify { run, partitions: left.clone() }).await?;
            sleep(POLL_INTERVAL).await;
            let partitions = self.status().await?.partitions;
            for partition in &partitions {
                if let Some(result) = partition.verification.as_ref().filter(|result| result.run == run) {
                    left.remove(&partition.key());
                    results.insert(partition.key(), result.clone());
                }
            }
            on_progress(left.len());
            if stall.has_expired((left.len(), partitions.iter().map(|status| status.verified_offsets).sum::<i64>())) {
                break;
            }
        }
        let error = Some(format!("no progress for {} seconds", max_stall.as_secs()));
        results.extend(left.into_iter().map(|key| (key, Verification { error: error.clone(), ..Default::default() })));
        Ok(results)
    }

    pub(crate) async fn offset_checksums(&mut self, pattern: &str) -> Result<BTreeMap<String, u32>, Failure> {
        self.call(Action::OffsetChecksums { pattern: pattern.to_owned() }).await
    }

    /// Succeeds once the groups of every partition of `__consumer_offsets` have been copied.
    pub(crate) async fn copy_offsets(
        &mut self,
        topics: &BTreeSet<String>,
        follows_deletions: bool,
    ) -> Result<CopiedOffsets, Failure> {
        self.admin.restart_time_limit();
        let mut all = CopiedOffsets::default();
        loop {
            let (copies, failure) = self
                .call_all::<CopiedOffsets>(Action::CopyOffsets { topics: topics.clone(), follows_deletions })
                .await?;
            for copied in copies {
                all.partitions.extend(copied.partitions);
                all.groups.extend(copied.groups);
                all.refusals.extend(copied.refusals);
                all.warnings.extend(copied.warnings);
                all.partition_count = copied.partition_count;
            }
            if all.partition_count > 0 && all.partitions.len() == all.partition_count {
                return Ok(all);
            }
            self.back_off(failure.unwrap_or_else(|| Failure::retriable("some groups have no coordinator here")))
                .await?;
        }
    }

    /// Also waits until the brokers that respond have applied the change, so that the next client sees it on any.
    pub(crate) async fn change(&mut self, action: Action) -> Result<(), Failure> {
        let decided: i64 = self.call(action).await?;
        while let Ok((offsets, _)) = self.call_all::<i64>(Action::MetadataOffset).await
            && offsets.iter().any(|offset| *offset < decided)
            && !self.admin.time_left().is_zero()
        {
            sleep(POLL_INTERVAL / 5).await;
        }
        Ok(())
    }

    /// Any broker may come to lead a partition, so each needs a route to the source and the key stores.
    async fn connect(&mut self, settings: &Settings, is_new: bool) -> Result<(), Failure> {
        self.call_all::<()>(Action::Connect { settings: settings.clone(), is_new }).await.map(drop)
    }

    async fn describe(&mut self) -> Result<Vec<MirrorStatus>, Failure> {
        self.admin.restart_time_limit();
        loop {
            match self.call_all(Action::Describe).await? {
                (descriptions, _) if !descriptions.is_empty() => return Ok(merge(descriptions)),
                (_, failure) => self.back_off(failure.unwrap_or_else(|| ClientError::NoBroker.into())).await?,
            }
        }
    }

    async fn call<T: DeserializeOwned>(&mut self, action: Action) -> Result<T, Failure> {
        self.admin.restart_time_limit();
        let request = self.request(action);
        loop {
            let response = self.admin.client().call_any(VERSION, &request).await;
            match result_of(response.map(|response| response.unknown_tagged_fields)) {
                Ok(result) => return Ok(result),
                Err(failure) => self.back_off(failure).await?,
            }
        }
    }

    /// Asks every broker once. Returns the results, and one of the retriable failures if there are any.
    async fn call_all<T: DeserializeOwned>(&mut self, action: Action) -> Result<(Vec<T>, Option<Failure>), Failure> {
        let (mut results, mut retriable) = (vec![], None);
        for response in self.send_to_all(action).await {
            match result_of(response) {
                Ok(result) => results.push(result),
                Err(failure) if failure.is_retriable => retriable = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        Ok((results, retriable))
    }

    async fn send_to_all(&mut self, action: Action) -> Vec<Result<TaggedFields, ClientError>> {
        let is_local = matches!(action, Action::Describe | Action::MetadataOffset | Action::Verify { .. });
        let (request, limit) = (&self.request(action), if is_local { LOCAL_TIMEOUT } else { Duration::MAX });
        let metadata = timeout(LOCAL_TIMEOUT, self.admin.client().metadata(Some(&[]), false)).await;
        let brokers = match metadata.unwrap_or(Err(ClientError::TimedOut)) {
            Ok(metadata) => metadata.brokers,
            Err(error) => {
                self.admin.client().ask_another();
                return vec![Err(error)];
            }
        };
        let calls = brokers.into_iter().map(|broker| {
            let mut admin = self.admin.fork();
            async move {
                let response = timeout(limit, admin.client().call_broker(broker.node_id, VERSION, request)).await;
                Ok(response.unwrap_or(Err(ClientError::TimedOut))?.unknown_tagged_fields)
            }
        });
        join_all(calls.collect::<Vec<_>>()).await
    }

    fn request(&self, action: Action) -> IncrementalAlterConfigsRequest {
        let unknown_tagged_fields = encode(&Request { mirror: self.name.clone(), action });
        make!(IncrementalAlterConfigsRequest { unknown_tagged_fields })
    }

    /// Returns the failure unless another attempt should follow.
    async fn back_off(&mut self, failure: Failure) -> Result<(), Failure> {
        if !failure.is_retriable || self.admin.time_left().is_zero() {
            return Err(failure);
        }
        self.admin.client().ask_another();
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

fn result_of<T: DeserializeOwned>(response: Result<TaggedFields, ClientError>) -> Result<T, Failure> {
    decode(&response?)?
}

/// Detects that a value has not changed for too long.
pub(crate) struct Stall<T> {
    limit: Duration,
    last: Option<(T, Instant)>,
}

impl<T: PartialEq> Stall<T> {
    pub const fn new(limit: Duration) -> Self {
        Self { limit, last: None }
    }

    pub fn has_expired(&mut self, value: T) -> bool {
        self.last.take_if(|(last, _)| *last != value);
        self.last.get_or_insert((value, Instant::now())).1.elapsed() > self.limit
    }
}
