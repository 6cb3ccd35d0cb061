//! Members of a KIP-848 group that copy the input topic to the output topic exactly once, and come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{
    Consumer, ConsumerEvent, ConsumerRecord, TransactionError, TransactionVersion, TransactionalProducer,
};
use vltava_host::random::Generator;

use super::{Context, TransactionPlan, check, commit, consumer, now, producer, read, record};
use crate::long_run::history::Stage;

pub const GROUP: &str = "processors";

/// One in this many commits races with an OffsetFetch.
const STABLE_FETCH_INTERVAL: usize = 10;

pub async fn run(context: Context, index: usize, assignor: &'static str) {
    let mut random = context.random(21, index);
    let id = format!("processor-{index}");
    while context.stage() < Stage::Over {
        if let Err(error) = run_member(&context, &id, assignor, &mut random).await {
            context.history().note(now(), format!("{id}: {error}"));
        }
        tokio::time::sleep(Duration::from_millis(200 + random.below(3_000))).await;
    }
}

async fn run_member(context: &Context, id: &str, assignor: &str, random: &mut Generator) -> anyhow::Result<()> {
    let mut settings = context.settings(id);
    settings.set("group.id", GROUP);
    settings.set("group.protocol", "consumer");
    settings.set("group.remote.assignor", assignor);
    settings.set("max.poll.interval.ms", "20000");
    settings.set("fetch.max.wait.ms", "1500");
    let producer = producer(context, id, TransactionVersion::V2).await?;
    let mut member = Member { context, producer, consumer: consumer(settings), ownerships: BTreeMap::new() };
    member.consumer.subscribe([TransactionPlan::INPUT])?;
    let until = now() + Duration::from_secs(10 + random.below(40));
    while now() < until || context.stage() >= Stage::Draining {
        member.step(random).await?;
    }
    // The others vanish, and their sessions expire.
    if random.below(3) > 0 {
        member.consumer.close().await?;
    }
    Ok(())
}

struct Member<'a> {
    context: &'a Context,
    producer: TransactionalProducer,
    consumer: Consumer,
    /// The history's ownership of each assigned partition.
    ownerships: BTreeMap<i32, usize>,
}

impl Member<'_> {
    async fn step(&mut self, random: &mut Generator) -> anyhow::Result<()> {
        let mut delay = Duration::ZERO;
        let (records, released) = match self.consumer.poll_event(Duration::from_secs(1)).await? {
            ConsumerEvent::Assigned(partitions) => {
                let history = &mut self.context.history().transactions;
                self.ownerships
                    .extend(partitions.iter().map(|new| (new.partition, history.assign(new.partition, now()))));
                return Ok(());
            }
            ConsumerEvent::Lost(_) => {
                self.ownerships.clear();
                return Ok(());
            }
            // A slow last commit shows whether the coordinator waits for the release.
            ConsumerEvent::Revoked(partitions) => {
                delay = Duration::from_millis(random.below(3_000));
                (vec![], partitions)
            }
            // The audit waits for the group's offsets to pass trailing markers too.
            ConsumerEvent::Records(records) if records.is_empty() && self.context.stage() < Stage::Draining => {
                return Ok(());
            }
            ConsumerEvent::Records(records) => (records, vec![]),
        };
        tokio::time::sleep(delay).await;
        if let Err(error) = self.process(&records).await {
            if !matches!(error.downcast_ref(), Some(TransactionError::Abortable(_))) {
                return Err(error);
            }
            self.producer.abort().await?;
            self.consumer.seek_to_committed();
        }
        for partition in released {
            self.ownerships.remove(&partition.partition);
        }
        Ok(())
    }

    async fn process(&mut self, records: &[ConsumerRecord]) -> anyhow::Result<()> {
        let context = self.context;
        let positions = self.consumer.positions();
        if positions.is_empty() {
            return Ok(());
        }
        let transaction = context.history().transactions.begin();
        for input in records {
            self.producer.send(record(context, transaction, Some(read(context, input)))).await?;
        }
        let sent_at = now();
        let group = self.consumer.group_metadata()?;
        self.producer.send_offsets(positions.clone(), &group).await?;
        context.history().operation("TxnOffsetCommit", sent_at, true);
        check(context, |history| {
            self.ownerships.values().try_for_each(|ownership| history.confirm(*ownership, sent_at))
        });
        if !transaction.is_multiple_of(STABLE_FETCH_INTERVAL) {
            return Ok(commit(context, &mut self.producer, transaction).await?);
        }
        // A stable fetch that begins while the offsets are pending must not return older ones (KIP-447).
        let partitions: Vec<_> = positions.keys().cloned().collect();
        let (fetched, committed) = tokio::join!(
            tokio::time::timeout(Duration::from_secs(1), self.consumer.committed(&partitions)),
            commit(context, &mut self.producer, transaction),
        );
        committed?;
        if let Ok(Ok(fetched)) = fetched
            && positions.iter().any(|(partition, sent)| fetched.get(partition).is_none_or(|at| at.offset < *sent))
        {
            context.history().violate(now(), "unstable-offset", format!("{fetched:?} is behind {positions:?}"));
        }
        Ok(())
    }
}
