//! The bytes of each partition on its leader's disk and in the object store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;
use vltava_acl::Operation;
use vltava_admin::offers::Rights;
use vltava_admin::tiering::TIERED_STORAGE;
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError, ApiError, ClientError};
use vltava_protocol::make;
use vltava_protocol::messages::DescribeClusterRequest;
use vltava_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::ErrorCode;

use crate::console::Console;
use crate::lookup::topic_name;

const DESCRIBE_CLUSTER_VERSION: i16 = 0;

/// A partition whose leader does not answer is in neither map.
#[derive(Default)]
pub struct Sizes {
    local: BTreeMap<Partition, u64>,
    /// Only tiered partitions. `None` unless it was looked up.
    remote: Option<BTreeMap<Partition, u64>>,
}

impl Sizes {
    /// Leaves unknown what the user may not see, or what takes longer than `limit`. Warns of that if it `is_wanted`.
    pub async fn on_leaders(
        admin: &Admin,
        topics: &[MetadataResponseTopic],
        limit: Duration,
        is_wanted: bool,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Self> {
        let leaders = leaders(topics);
        let answers = BTreeSet::from_iter(leaders.values().copied()).into_iter().map(|id| async move {
            let answer = timeout(limit, log_dirs_if_allowed(admin.fork(), id)).await;
            (id, answer.unwrap_or(Err(ClientError::TimedOut.into())))
        });
        let mut sizes = Self::default();
        for (id, answer) in join_all(answers).await {
            match answer {
                Ok(directories) => sizes.add_local(id, &directories, &leaders),
                Err(AdminError::Api(_)) if !is_wanted => {}
                Err(error) => console.complain(format_args!("warning: no sizes from broker {id}: {error}"))?,
            }
        }
        Ok(sizes)
    }

    /// `--sizes`.
    pub async fn look_up(
        admin: &Admin,
        topics: &[MetadataResponseTopic],
        console: &mut Console<'_>,
    ) -> anyhow::Result<Self> {
        let leaders = leaders(topics);
        let brokers: BTreeSet<i32> = leaders.values().copied().collect();
        let directories = brokers.into_iter().map(|id| async move { (id, admin.fork().describe_log_dirs(id).await) });
        let names = topics.iter().map(|topic| topic_name(topic).to_owned()).collect();
        let (directories, statuses) =
            tokio::join!(join_all(directories), vltava_admin::tiering::status(admin.fork(), Some(names)));
        let mut sizes = Self::default();
        for (id, directories) in directories {
            match directories {
                Ok(directories) => sizes.add_local(id, &directories, &leaders),
                Err(AdminError::Api(error)) => bail!("cannot look up sizes: {error}"),
                Err(error) => console.complain(format_args!("warning: no sizes from broker {id}: {error}"))?,
            }
        }
        let remote = sizes.remote.insert(BTreeMap::new());
        match statuses {
            Ok(statuses) => {
                let tiered = statuses.into_iter().flat_map(|status| status.partitions);
                remote.extend(tiered.map(|it| ((it.topic, it.partition), it.remote_bytes)));
            }
            Err(failure) if failure == TIERED_STORAGE.unsupported() => {}
            Err(failure) => bail!("cannot look up sizes: {failure}"),
        }
        Ok(sizes)
    }

    pub const fn columns(&self) -> &'static [&'static str] {
        if self.remote.is_some() { &["local_bytes", "remote_bytes"] } else { &["size"] }
    }

    /// The sums for [`Sizes::columns`]. A sum is null unless all its parts are known.
    pub fn cells(&self, topic: &str, indexes: &[i32]) -> Vec<Value> {
        let sum = |sizes: &BTreeMap<Partition, u64>| {
            let parts = indexes.iter().map(|index| sizes.get(&(topic.to_owned(), *index)));
            json!(parts.sum::<Option<u64>>())
        };
        std::iter::once(&self.local).chain(&self.remote).map(sum).collect()
    }

    fn add_local(&mut self, broker: i32, directories: &[DescribeLogDirsResult], leaders: &BTreeMap<Partition, i32>) {
        for topic in directories.iter().flat_map(|directory| &directory.topics) {
            let replicas = topic.partitions.iter().filter(|it| !it.is_future_key);
            let replicas =
                replicas.map(|it| ((topic.name.to_string(), it.partition_index), it.partition_size.unsigned_abs()));
            self.local.extend(replicas.filter(|(partition, _)| leaders.get(partition) == Some(&broker)));
        }
    }
}

fn leaders(topics: &[MetadataResponseTopic]) -> BTreeMap<Partition, i32> {
    let mut leaders = BTreeMap::new();
    for topic in topics {
        let led = topic.partitions.iter().filter(|it| it.leader_id >= 0);
        leaders.extend(led.map(|it| ((topic_name(topic).to_owned(), it.partition_index), it.leader_id)));
    }
    leaders
}

/// Asks for the user's rights first, so that a list of topics leaves no denial in the audit log.
async fn log_dirs_if_allowed(mut admin: Admin, id: i32) -> Result<Vec<DescribeLogDirsResult>, AdminError> {
    let request = make!(DescribeClusterRequest { endpoint_type: 1, include_cluster_authorized_operations: true });
    let cluster = admin.client().call_broker(id, DESCRIBE_CLUSTER_VERSION, &request).await?;
    if !Rights(cluster.cluster_authorized_operations).allow(Operation::Describe) {
        return Err(ApiError { code: ErrorCode::ClusterAuthorizationFailed, message: None }.into());
    }
    admin.describe_log_dirs(id).await
}

#[cfg(test)]
mod tests {
    use super::{Sizes, json};

    #[test]
    fn a_sum_with_an_unknown_part_is_unknown() {
        let of = |index, bytes| (("t".to_owned(), index), bytes);
        let sizes = Sizes { local: [of(0, 1), of(1, 2)].into(), remote: Some([of(0, 10)].into()) };
        assert_eq!(sizes.cells("t", &[0]), [json!(1), json!(10)]);
        assert_eq!(sizes.cells("t", &[0, 1]), [json!(3), json!(null)]);
    }
}
