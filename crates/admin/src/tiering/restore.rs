//! The messages of a restore, and their client.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_client::Admin;

use crate::inventory::Kind;
use crate::rpc::Channel;
use crate::tiering::{Failure, Request, TIERED_STORAGE};

pub use vltava_admin_messages::tiering::restore::*;

/// Keeps a request with the longest names within the broker's limit.
const MAX_TOPICS_PER_REQUEST: usize = 2000;

/// Each operation is retried within the time limit of the [`Admin`], and sees the effects of the earlier ones.
pub struct RestoreAdmin {
    channel: Channel,
    metadata_offset: i64,
}

impl RestoreAdmin {
    #[must_use]
    pub const fn new(admin: Admin) -> Self {
        Self { channel: Channel::new(admin, TIERED_STORAGE), metadata_offset: 0 }
    }

    pub async fn sources(&mut self) -> Result<Vec<Source>, Failure> {
        self.channel.call(&Request::Sources).await
    }

    pub async fn deleted_sources(&mut self, generation: Option<u64>) -> Result<Vec<Source>, Failure> {
        self.channel.call(&Request::DeletedSources { generation }).await
    }

    /// `None` if the cluster runs a release without backups.
    pub async fn backups(&mut self) -> Result<Option<Backups>, Failure> {
        match self.channel.call(&Request::Backups).await {
            Err(failure) if failure == Failure::malformed() => Ok(None),
            backups => backups.map(Some),
        }
    }

    pub async fn point(&mut self, source: &Source, at: Option<i64>) -> Result<Point, Failure> {
        self.channel.call(&Request::Point { from: source.directory.clone(), at }).await
    }

    pub async fn begin_from_backup(
        &mut self,
        (source, point): (&Source, &Point),
        topic: &str,
        options: Options,
    ) -> Result<Plan, Failure> {
        let from = source.directory.clone();
        let topic = topic.to_owned();
        self.plan(Request::RestoreBackupTopic { from, time: point.time, topic, options }).await
    }

    /// As [`RestoreAdmin::begin_from_backup`], under the name `target`. With `is_newest`, later tiered segments are included.
    pub async fn begin_as(
        &mut self,
        (source, point): (&Source, &Point),
        (topic, target): (&str, &str),
        is_newest: bool,
        options: Options,
    ) -> Result<Plan, Failure> {
        let from = source.directory.clone();
        let topic = topic.to_owned();
        let target = target.to_owned();
        self.plan(Request::RestoreAs { from, time: point.time, topic, target, is_newest, options })
            .await
            .map_err(if_older)
    }

    /// The last points up to `at`.
    pub async fn points(&mut self, source: &Source, at: Option<i64>) -> Result<PointList, Failure> {
        self.channel.call(&Request::Points { from: source.directory.clone(), at }).await.map_err(if_older)
    }

    /// `None` if the cluster runs a release that looks for deleted topics only among the tiered ones.
    pub async fn deleted_topics(
        &mut self,
        source: &Source,
        generation: Option<u64>,
    ) -> Result<Option<BTreeMap<String, DeletedTopic>>, Failure> {
        match self.channel.call(&Request::DeletedTopics { from: source.directory.clone(), generation }).await {
            Err(failure) if failure == Failure::malformed() => Ok(None),
            topics => topics.map(Some),
        }
    }

    pub async fn saved_schemas(
        &mut self,
        source: &Source,
        time: i64,
        subjects: BTreeSet<String>,
        wants_earlier: bool,
    ) -> Result<SavedSchemas, Failure> {
        self.channel
            .call(&Request::SavedSchemas { from: source.directory.clone(), time, subjects, wants_earlier })
            .await
            .map_err(if_older)
    }

    pub async fn settings(
        &mut self,
        (source, point): (&Source, &Point),
        kind: Kind,
        is_dry_run: bool,
    ) -> Result<SettingsReport, Failure> {
        let from = source.directory.clone();
        self.channel.call(&Request::RestoreSettings { from, time: point.time, kind, is_dry_run }).await
    }

    /// `topic` must be one of the source's.
    pub async fn begin(&mut self, source: &Source, topic: &str, options: Options) -> Result<Plan, Failure> {
        let from = source.directory.clone();
        let generation = source.topics[topic];
        self.plan(Request::RestoreTopic { from, topic: topic.to_owned(), generation, options }).await
    }

    pub async fn progress(&mut self, topics: &[String]) -> Result<Vec<PartitionReport>, Failure> {
        let mut partitions = vec![];
        for topics in topics.chunks(MAX_TOPICS_PER_REQUEST) {
            let request =
                Request::Progress { topics: topics.iter().cloned().collect(), metadata_offset: self.metadata_offset };
            partitions.extend(self.plan(request).await?.partitions);
        }
        Ok(partitions)
    }

    /// Why some broker cannot copy these partitions, if it reports a reason.
    pub async fn obstacle(&mut self, partitions: &[&PartitionReport]) -> Result<Option<String>, Failure> {
        self.channel.admin.restart_time_limit();
        let wanted: BTreeSet<_> = partitions.iter().map(|it| (it.topic.as_str(), it.partition)).collect();
        let statuses = crate::tiering::status(self.channel.admin.fork(), None).await?;
        Ok(statuses.iter().find_map(|status| {
            let mut led = status.partitions.iter().filter(|it| wanted.contains(&(it.topic.as_str(), it.partition)));
            let problem = led.find_map(|it| status.store_problem.as_ref().or(it.upload_problem.as_ref()));
            let problem = problem.or(status.backup.restore_problem.as_ref())?;
            Some(format!("broker {}: {problem}", status.broker_id))
        }))
    }

    pub async fn groups(
        &mut self,
        source: &Source,
        topics: &[String],
        is_dry_run: bool,
    ) -> Result<GroupsReport, Failure> {
        let generations = topics.iter().filter_map(|topic| source.topics.get(topic).copied()).collect();
        let from = source.directory.clone();
        let metadata_offset = self.metadata_offset;
        self.restore_groups(Request::RestoreGroups { from, generations, metadata_offset, is_dry_run }).await
    }

    pub async fn groups_of_backup(
        &mut self,
        (source, point): (&Source, &Point),
        topics: &[String],
        is_dry_run: bool,
    ) -> Result<GroupsReport, Failure> {
        let mut topics = BTreeSet::from_iter(topics.iter().filter_map(|topic| point.topics.get(topic).cloned()));
        // Any other point may list only some of its topics.
        if topics.len() == point.topics.len() && point.is_whole {
            topics.clear();
        }
        let from = source.directory.clone();
        let time = point.time;
        let metadata_offset = self.metadata_offset;
        self.restore_groups(Request::RestoreBackupGroups { from, time, topics, metadata_offset, is_dry_run }).await
    }

    async fn restore_groups(&mut self, request: Request) -> Result<GroupsReport, Failure> {
        self.channel.admin.restart_time_limit();
        let is_open = |result: &Result<usize, Failure>| result.as_ref().is_err_and(|failure| failure.is_retriable);
        let mut all = GroupsReport::default();
        loop {
            let (reports, failure) = self.channel.call_all::<GroupsReport>(&request, Duration::MAX).await?;
            let is_answered = !reports.is_empty();
            for mut report in reports {
                report.groups.retain(|group, _| all.groups.get(group).is_none_or(is_open));
                all.groups.extend(report.groups);
                all.problems.extend(report.problems);
            }
            if is_answered && !all.groups.values().any(is_open) {
                return Ok(all);
            }
            self.channel
                .back_off(failure.unwrap_or_else(|| Failure::retriable("some groups have no coordinator")))
                .await?;
        }
    }

    async fn plan(&mut self, request: Request) -> Result<Plan, Failure> {
        let plan: Plan = self.channel.call(&request).await?;
        self.metadata_offset = self.metadata_offset.max(plan.metadata_offset);
        Ok(plan)
    }
}

fn if_older(failure: Failure) -> Failure {
    if failure == Failure::malformed() {
        Failure::new("the brokers run a release that cannot do this")
    } else {
        failure
    }
}
