//! A group's partitions, with their offsets and their members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tokio::time::timeout;
use vltava_client::admin::{LATEST, Partition};
use vltava_client::{Admin, AdminError};

use super::{Group, Kind, Member};
use crate::lag::{Lag, Lags};
use crate::progress::{OffsetKind, Offsets, Progress};
use crate::retention::logs::{self, Logs};
use crate::retention::{Expiry, Outlook};

/// One partition that a group has offsets for or consumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    pub topic: String,
    pub partition: i32,
    pub leader_epoch: Option<i32>,
    pub offset: Option<i64>,
    pub log_end_offset: Option<i64>,
    pub consumer_id: Option<String>,
    pub host: Option<String>,
    pub client_id: Option<String>,
}

impl Group {
    /// The partitions of members, starting with the member that has the most, and then the unassigned partitions. The
    /// members of a queue share partitions, so its rows name none.
    pub fn rows(&self, progress: &Progress, end: impl Fn(&Partition) -> Option<i64>) -> Vec<Row> {
        let offsets = progress.offsets();
        let row = |partition: &Partition, member: Option<&Member>| Row {
            topic: partition.0.clone(),
            partition: partition.1,
            leader_epoch: progress.leader_epoch(partition),
            offset: offsets.get(partition).copied().flatten(),
            log_end_offset: end(partition),
            consumer_id: member.map(|member| member.id.clone()),
            host: member.map(|member| member.host.clone()),
            client_id: member.map(|member| member.client_id.clone()),
        };
        let mut rows = vec![];
        let mut unassigned = self.partitions(progress);
        let mut members = if self.kind == Kind::Share { vec![] } else { Vec::from_iter(&self.members) };
        members.sort_by_key(|member| Reverse(member.partitions.len()));
        for member in members {
            for partition in BTreeSet::from_iter(&member.partitions) {
                unassigned.remove(partition);
                rows.push(row(partition, Some(member)));
            }
        }
        rows.extend(unassigned.iter().map(|partition| row(partition, None)));
        rows
    }

    /// Those that are assigned or have an offset.
    pub fn partitions(&self, progress: &Progress) -> BTreeSet<Partition> {
        let assigned = self.members.iter().flat_map(|member| &member.partitions).cloned();
        progress.offsets().into_keys().chain(assigned).collect()
    }

    pub async fn offsets(&self, admin: &mut Admin, name: &str) -> Result<Vec<Row>, AdminError> {
        let (progress, ends) = self.progress(admin, name).await?;
        Ok(self.rows(&progress, |partition| ends.get(partition).copied()))
    }

    /// As [`Group::offsets`], and may fetch records.
    pub async fn lags(&self, admin: &mut Admin, name: &str) -> Result<Vec<(Row, Lag)>, AdminError> {
        let (progress, lags) = self.measure(admin, name).await?;
        Ok(self.rows_with_lag(&progress, &lags))
    }

    /// As [`Group::lags`], with the lag in time and what retention takes. What the user may not see, or a leader does not
    /// say, is unknown.
    pub async fn outlooks(&self, admin: &mut Admin, name: &str) -> Result<Vec<(Row, Lag, Outlook)>, AdminError> {
        let (progress, mut lags) = self.measure(admin, name).await?;
        let logs = timeout(admin.time_left() / 2, read_logs(admin, &progress, &lags)).await;
        let logs = logs.ok().and_then(Result::ok).unwrap_or_default();
        // These fetches grow with the partitions that are behind, so they get only a part of the time.
        let limit = admin.time_left() / 3;
        lags.fetch(admin, &progress, true, limit).await;
        let with_outlook = |(row, lag): (Row, Lag)| {
            let outlook = outlook(&row, lag, &progress, &logs);
            (row, lag, outlook)
        };
        Ok(self.rows_with_lag(&progress, &lags).into_iter().map(with_outlook).collect())
    }

    pub fn rows_with_lag(&self, progress: &Progress, lags: &Lags) -> Vec<(Row, Lag)> {
        let rows = self.rows(progress, |partition| lags.end(partition)).into_iter();
        let with_lag = |row: Row| {
            let lag = lags.of(progress, &(row.topic.clone(), row.partition));
            (row, lag)
        };
        rows.map(with_lag).collect()
    }

    async fn measure(&self, admin: &mut Admin, name: &str) -> Result<(Progress, Lags), AdminError> {
        let (progress, ends) = self.progress(admin, name).await?;
        let lags = Lags::measure(admin, &progress, ends).await;
        Ok((progress, lags))
    }

    /// With the high watermarks that are known.
    async fn progress(&self, admin: &mut Admin, name: &str) -> Result<(Progress, Offsets), AdminError> {
        let kind = if self.kind == Kind::Share { OffsetKind::Share } else { OffsetKind::Committed };
        let progress = kind.read(admin, name).await?;
        let wanted = self.partitions(&progress).into_iter().map(|partition| (partition, LATEST)).collect();
        let ends = admin.list_offsets(&wanted).await?.into_iter();
        Ok((progress, ends.filter_map(|(partition, end)| Some((partition, end.ok()?))).collect()))
    }
}

async fn read_logs(admin: &mut Admin, progress: &Progress, lags: &Lags) -> Result<Logs, AdminError> {
    let answering = lags.leaders().filter(|(partition, _)| lags.end(partition).is_some());
    let leaders = BTreeMap::from_iter(answering.map(|(partition, leader)| (partition.clone(), leader)));
    let retentions = logs::retentions(admin, &Vec::from_iter(progress.topics().into_iter().cloned())).await?;
    logs::read(admin, &leaders, &retentions).await
}

fn outlook(row: &Row, lag: Lag, progress: &Progress, logs: &Logs) -> Outlook {
    let partition = (row.topic.clone(), row.partition);
    let Some(offset) = row.offset else { return Outlook::default() };
    let log = logs.get(&partition);
    let missed = match progress {
        Progress::Committed(_) => log.map(|log| log.missed(offset)),
        // A queue's start offset follows the log start, and its leader counts what that skips.
        Progress::Share(all) => all.partitions.get(&partition).and_then(|it| it.details.as_ref()).map(|it| it.deleted),
    };
    Outlook { missed, expiry: log.map_or(Expiry::Unknown, |log| log.expiry(offset, lag)) }
}
