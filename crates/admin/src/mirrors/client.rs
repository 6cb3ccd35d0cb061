//! Sends mirror requests to one broker or to all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::rpc::{Channel, LOCAL_TIMEOUT, POLL_INTERVAL};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use vltava_client::{Admin, ClientError};
use vltava_host::random;

use crate::mirrors::messages::{Action, Assessment, CopiedOffsets, MIRRORS, Request, Settings, Survey};
use crate::mirrors::status::{MirrorStatus, Verification, merge};
use crate::mirrors::{Failure, TopicPattern};

/// Manages one mirror. Each operation is retried within the time limit of its [`Admin`].
pub struct MirrorAdmin {
    pub(super) channel: Channel,
    pub(crate) name: String,
}

impl MirrorAdmin {
    #[must_use]
    pub fn new(admin: Admin, name: &str) -> Self {
        Self { channel: Channel::new(admin, MIRRORS), name: name.to_owned() }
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

    pub async fn pause(&mut self) -> Result<(), Failure> {
        self.update(Settings { is_paused: Some(true), ..Settings::default() }).await
    }

    pub async fn resume(&mut self) -> Result<(), Failure> {
        self.change(Action::Resume).await
    }

    pub async fn delete(&mut self) -> Result<(), Failure> {
        self.status().await?;
        self.change(Action::Delete).await
    }

    /// For a failback. Returns the ACLs and quotas that differed from the source's, each with whether it is replaced.
    pub async fn replace_rights(&mut self, is_dry_run: bool) -> Result<Vec<(String, bool)>, Failure> {
        self.call(Action::ReplaceRights { is_dry_run }).await
    }

    pub async fn survey(&mut self, pattern: &str) -> Result<Survey, Failure> {
        self.call(Action::Survey { pattern: pattern.to_owned(), takes_inventory: false }).await
    }

    /// A survey that also finds what the mirror leaves behind.
    pub async fn inventory(&mut self, pattern: &str) -> Result<Survey, Failure> {
        self.call(Action::Survey { pattern: pattern.to_owned(), takes_inventory: true }).await
    }

    /// Compares the matching topics with the source. Calls `on_progress` with the number of partitions that are left,
    /// and gives up after `max_stall` without progress.
    pub async fn verify(
        &mut self,
        pattern: &str,
        max_stall: Duration,
        on_progress: &mut (impl FnMut(usize) + ?Sized),
    ) -> Result<BTreeMap<(String, i32), Verification>, Failure> {
        let pattern = TopicPattern::new(pattern)?;
        let run = random::u64().cast_signed();
        let status = self.status().await?;
        if let Some(unmatched) = pattern.unmatched(status.topics.keys()) {
            return Err(Failure::new(format!("no topic that mirror {} still copies matches {unmatched}", self.name)));
        }
        let mut left: BTreeSet<_> = status.partitions.iter().map(|partition| partition.key()).collect();
        left.retain(|(topic, _)| pattern.matches(topic));
        let mut results = BTreeMap::new();
        let mut stall = Stall::new(max_stall);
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

    pub(crate) async fn copy_offsets(
        &mut self,
        topics: &BTreeSet<String>,
        follows_deletions: bool,
    ) -> Result<CopiedOffsets, Failure> {
        self.pass_over_groups(topics, follows_deletions, false).await
    }

    /// Copies the groups as a running mirror does, and returns what still differs.
    pub async fn compare_groups(&mut self, topics: &BTreeSet<String>) -> Result<CopiedOffsets, Failure> {
        self.pass_over_groups(topics, false, true).await
    }

    /// Succeeds once the groups of every partition of `__consumer_offsets` have been copied.
    async fn pass_over_groups(
        &mut self,
        topics: &BTreeSet<String>,
        follows_deletions: bool,
        is_comparison: bool,
    ) -> Result<CopiedOffsets, Failure> {
        self.channel.admin.restart_time_limit();
        let mut all = CopiedOffsets::default();
        loop {
            let (copies, failure) = self
                .call_all::<CopiedOffsets>(Action::CopyOffsets {
                    topics: topics.clone(),
                    follows_deletions,
                    is_comparison,
                })
                .await?;
            for copied in copies {
                all.partitions.extend(copied.partitions);
                all.groups.extend(copied.groups);
                all.refusals.extend(copied.refusals);
                all.warnings.extend(copied.warnings);
                all.omissions.extend(copied.omissions);
                all.partition_count = copied.partition_count;
            }
            if all.partition_count > 0 && all.partitions.len() == all.partition_count {
                return Ok(all);
            }
            self.channel
                .back_off(failure.unwrap_or_else(|| Failure::retriable("some groups have no coordinator here")))
                .await?;
        }
    }

    /// Also waits until the brokers that respond have applied the change, so that the next client sees it on any.
    pub(crate) async fn change(&mut self, action: Action) -> Result<(), Failure> {
        let decided: i64 = self.call(action).await?;
        while let Ok((offsets, _)) = self.call_all::<i64>(Action::MetadataOffset).await
            && offsets.iter().any(|offset| *offset < decided)
            && !self.channel.admin.time_left().is_zero()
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
        self.channel.admin.restart_time_limit();
        loop {
            match self.call_all(Action::Describe).await? {
                (descriptions, _) if !descriptions.is_empty() => return Ok(merge(descriptions)),
                (_, failure) => self.channel.back_off(failure.unwrap_or_else(|| ClientError::NoBroker.into())).await?,
            }
        }
    }

    async fn call<T: DeserializeOwned>(&mut self, action: Action) -> Result<T, Failure> {
        self.channel.call(&Request { mirror: self.name.clone(), action }).await
    }

    async fn call_all<T: DeserializeOwned>(&mut self, action: Action) -> Result<(Vec<T>, Option<Failure>), Failure> {
        let is_local = matches!(action, Action::Describe | Action::MetadataOffset | Action::Verify { .. });
        let limit = if is_local { LOCAL_TIMEOUT } else { Duration::MAX };
        self.channel.call_all(&Request { mirror: self.name.clone(), action }, limit).await
    }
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
