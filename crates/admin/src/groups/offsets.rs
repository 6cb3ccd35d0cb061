//! A group's partitions, with their offsets and their members.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use vltava_client::admin::{LATEST, Partition};
use vltava_client::{Admin, AdminError};

use super::{Group, Kind, Member};
use crate::lag::{Lag, Lags};
use crate::progress::{OffsetKind, Offsets, Progress};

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
        let (mut rows, mut unassigned) = (vec![], self.partitions(progress));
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
        let (progress, ends) = self.progress(admin, name).await?;
        let lags = Lags::measure(admin, &progress, ends).await;
        Ok(self.rows_with_lag(&progress, &lags))
    }

    pub fn rows_with_lag(&self, progress: &Progress, lags: &Lags) -> Vec<(Row, Lag)> {
        let rows = self.rows(progress, |partition| lags.end(partition)).into_iter();
        let with_lag = |row: Row| {
            let lag = lags.of(progress, &(row.topic.clone(), row.partition));
            (row, lag)
        };
        rows.map(with_lag).collect()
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
