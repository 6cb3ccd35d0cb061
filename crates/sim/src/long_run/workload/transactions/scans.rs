//! Reads whole topics with `read_committed`: occasionally during the faults, and once after healing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::{Consumer, ConsumerConfig, Start, TopicPartition};
use vltava_types::Offset;

use super::{Context, TransactionPlan, check, consumer, now, processors, read};
use crate::long_run::LIVENESS_LIMIT;
use crate::long_run::history::Stage;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// During faults a scan may be unable to finish.
const RESCAN_LIMIT: Duration = Duration::from_secs(3);

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Old offsets are served from rebuilt indexes and compacted segments, which live consumers never read.
pub async fn rescan(context: Context) {
    let mut random = context.random(22, 0);
    while context.stage() < Stage::Draining {
        sleep(Duration::from_secs(5 + random.below(20))).await;
        for topic in [TransactionPlan::INPUT, TransactionPlan::OUTPUT] {
            let _ = timeout(RESCAN_LIMIT, scan(&context, topic)).await;
        }
    }
}

/// After healing, every transaction ends, the group processes all input, and the history is consistent.
pub async fn audit(context: &Context) {
    let scan = async |topic| {
        let stuck = |_| ("stuck-last-stable-offset", format!("{topic} is not readable up to its high watermarks"));
        timeout(LIVENESS_LIMIT, scan(context, topic)).await.map_err(stuck)
    };
    let outcome = async {
        let ends = scan(TransactionPlan::INPUT).await?;
        let behind = |_| ("lag-remains", format!("group {} has not committed {ends:?}", processors::GROUP));
        timeout(LIVENESS_LIMIT, wait_until_processed(context, &ends)).await.map_err(behind)?;
        scan(TransactionPlan::OUTPUT).await
    }
    .await;
    check(context, |history| outcome.and_then(|_| history.check_final()));
}

/// Reads from offset 0 to the present high watermarks, and returns those.
async fn scan(context: &Context, topic: &str) -> Offsets {
    let ends = high_watermarks(context, topic).await;
    let mut consumer = consumer(context.settings("scanner"));
    consumer.assign(ends.keys().map(|partition| (partition.clone(), Start::Offset(Offset(0)))));
    let mut found = BTreeSet::new();
    while !has_reached(&consumer.positions(), &ends) {
        match consumer.poll(RETRY_BACKOFF).await {
            Ok(records) => found.extend(records.iter().map(|record| read(context, record))),
            Err(error) => context.history().violate(now(), "unreadable", error.to_string()),
        }
    }
    for (partition, end) in &ends {
        check(context, |history| history.check_scan(&(topic.to_owned(), partition.partition), end.value(), &found));
    }
    ends
}

async fn high_watermarks(context: &Context, topic: &str) -> Offsets {
    let mut settings = context.settings("scanner");
    settings.set("isolation.level", "read_uncommitted");
    let config = ConsumerConfig::from_settings(&mut settings).expect("valid settings");
    let mut consumer = Consumer::new(config);
    loop {
        match consumer.offsets(topic, vltava_client::admin::LATEST).await {
            Ok(ends) if !ends.is_empty() => return ends,
            _ => sleep(RETRY_BACKOFF).await,
        }
    }
}

async fn wait_until_processed(context: &Context, ends: &Offsets) {
    let mut settings = context.settings("auditor");
    settings.set("group.id", processors::GROUP);
    let mut consumer = consumer(settings);
    let partitions: Vec<_> = ends.keys().cloned().collect();
    loop {
        let committed = consumer.committed(&partitions).await.unwrap_or_default();
        if has_reached(&committed.into_iter().map(|(partition, at)| (partition, at.offset)).collect(), ends) {
            return;
        }
        sleep(RETRY_BACKOFF).await;
    }
}

fn has_reached(offsets: &Offsets, ends: &Offsets) -> bool {
    ends.iter().all(|(partition, end)| offsets.get(partition) >= Some(end))
}
