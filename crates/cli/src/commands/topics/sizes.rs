//! `--sizes`: the bytes of each partition on its leader's disk and in the object store.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use futures::future::join_all;
use serde_json::{Value, json};
use vltava_admin::tiering::TIERED_STORAGE;
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::console::Console;
use crate::lookup::topic_name;

/// A partition whose leader does not answer is in neither map.
#[derive(Default)]
pub struct Sizes {
    local: BTreeMap<Partition, u64>,
    /// Only tiered partitions.
    remote: BTreeMap<Partition, u64>,
}

impl Sizes {
    pub const COLUMNS: [&str; 2] = ["local_bytes", "remote_bytes"];

    pub async fn look_up(
        admin: &Admin,
        topics: &[MetadataResponseTopic],
        console: &mut Console<'_>,
    ) -> anyhow::Result<Self> {
        let mut leaders: BTreeMap<Partition, i32> = BTreeMap::new();
        for topic in topics {
            let led = topic.partitions.iter().filter(|it| it.leader_id >= 0);
            leaders.extend(led.map(|it| ((topic_name(topic).to_owned(), it.partition_index), it.leader_id)));
        }
        let brokers: BTreeSet<i32> = leaders.values().copied().collect();
        let directories = brokers.into_iter().map(|id| async move { (id, admin.fork().describe_log_dirs(id).await) });
        let names = topics.iter().map(|topic| topic_name(topic).to_owned()).collect();
        let (directories, statuses) =
            tokio::join!(join_all(directories), vltava_admin::tiering::status(admin.fork(), Some(names)));
        let mut sizes = Self::default();
        for (id, directories) in directories {
            match directories {
                Ok(directories) => {
                    for topic in directories.iter().flat_map(|directory| &directory.topics) {
                        let replicas = topic.partitions.iter().filter(|it| !it.is_future_key);
                        let replicas = replicas
                            .map(|it| ((topic.name.to_string(), it.partition_index), it.partition_size.unsigned_abs()));
                        sizes.local.extend(replicas.filter(|(partition, _)| leaders.get(partition) == Some(&id)));
                    }
                }
                Err(AdminError::Api(error)) => bail!("cannot look up sizes: {error}"),
                Err(error) => console.complain(format_args!("warning: no sizes from broker {id}: {error}"))?,
            }
        }
        match statuses {
            Ok(statuses) => {
                let tiered = statuses.into_iter().flat_map(|status| status.partitions);
                sizes.remote.extend(tiered.map(|it| ((it.topic, it.partition), it.remote_bytes)));
            }
            Err(failure) if failure == TIERED_STORAGE.unsupported() => {}
            Err(failure) => bail!("cannot look up sizes: {failure}"),
        }
        Ok(sizes)
    }

    /// The sums for [`Sizes::COLUMNS`]. A sum is null unless all its parts are known.
    pub fn cells(&self, topic: &str, indexes: &[i32]) -> [Value; 2] {
        [&self.local, &self.remote].map(|sizes| {
            let parts = indexes.iter().map(|index| sizes.get(&(topic.to_owned(), *index)));
            json!(parts.sum::<Option<u64>>())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Sizes, json};

    #[test]
    fn a_sum_with_an_unknown_part_is_unknown() {
        let of = |index, bytes| (("t".to_owned(), index), bytes);
        let sizes = Sizes { local: [of(0, 1), of(1, 2)].into(), remote: [of(0, 10)].into() };
        assert_eq!(sizes.cells("t", &[0]), [json!(1), json!(10)]);
        assert_eq!(sizes.cells("t", &[0, 1]), [json!(3), json!(null)]);
    }
}
