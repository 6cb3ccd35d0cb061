//! Brings the stores of new tasks from their checkpoints to the ends of their changelogs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use vltava_client::admin::{EARLIEST, LATEST};
use vltava_client::{Admin, Consumer, Start, TopicPartition};
use vltava_host::clock;
use vltava_types::Offset;

use super::topics;
use crate::Result;
use crate::config::Config;
use crate::state::{Database, Store};
use crate::task::Task;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Restoration {
    consumer: Consumer,
    /// The high watermarks, not the last stable offsets: a transaction of the previous owner may have committed its
    /// input offsets while its marker is not in the changelog yet.
    ends: BTreeMap<TopicPartition, Offset>,
}

impl Restoration {
    pub(super) async fn begin(
        admin: &mut Admin,
        config: &Config,
        database: &Database,
        tasks: &mut [Task],
    ) -> Result<Self> {
        let key = |partition: i32, store: &Store| (store.changelog.topic.clone(), partition);
        let partitions: Vec<_> = stores(tasks).map(|(partition, store)| key(partition, store)).collect();
        let starts = topics::offsets(admin, &partitions, EARLIEST).await?;
        let ends = topics::offsets(admin, &partitions, LATEST).await?;
        let with_offsets = stores(tasks).map(|(partition, store)| {
            let key = key(partition, store);
            (partition, store, starts[&key]..=ends[&key])
        });
        database.load(with_offsets.collect(), clock::now().0)?;

        let mut positions = Vec::new();
        let mut behind = BTreeMap::new();
        for (partition, store) in stores(tasks) {
            let position = store.changelog.end.load(Ordering::Relaxed);
            let end = ends[&key(partition, store)];
            if position < end {
                let partition = TopicPartition::new(&store.changelog.topic, partition);
                tracing::info!(%partition, position, end, "restoring state");
                positions.push((partition.clone(), Start::Offset(Offset(position))));
                behind.insert(partition, Offset(end));
            }
        }
        let mut consumer = config.restore_consumer(positions.len());
        consumer.assign(positions);
        Ok(Self { consumer, ends: behind })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.ends.is_empty()
    }

    /// Applies the next records, and returns their number.
    pub(super) async fn step(&mut self, tasks: &mut [Task]) -> Result<usize> {
        let records = self.consumer.poll(POLL_TIMEOUT).await?;
        for run in records.chunk_by(|one, other| one.partition == other.partition && one.topic == other.topic) {
            let is_same_partition = |(partition, store): &(i32, &mut Store)| {
                *partition == run[0].partition && *store.changelog.topic == *run[0].topic
            };
            let (_, store) = stores(tasks).find(is_same_partition).expect("only their changelogs are assigned");
            for record in run {
                store.restore(record.key.as_deref().unwrap_or_default(), record.value.as_deref());
            }
        }
        // The position decides, because the last offsets may be markers or aborted records.
        for (partition, store) in stores(tasks) {
            let partition = TopicPartition::new(&store.changelog.topic, partition);
            let Some(position) = self.consumer.position(&partition) else { continue };
            store.changelog.end.store(position.0, Ordering::Relaxed);
            if self.ends.get(&partition).is_some_and(|end| *end <= position) {
                self.ends.remove(&partition);
                self.consumer.pause(&partition);
            }
        }
        Ok(records.len())
    }
}

pub(super) fn stores(tasks: &mut [Task]) -> impl Iterator<Item = (i32, &mut Store)> {
    tasks.iter_mut().flat_map(Task::stores_mut)
}
