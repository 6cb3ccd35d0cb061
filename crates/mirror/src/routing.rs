//! Finds the source's leader of each partition that this broker leads, and runs one fetcher for each such leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use vltava_types::ErrorCode;

use crate::cursor::Divergence;
use crate::fetcher::{self, Assignment};
use crate::link::{Link, Task};
use crate::partition::{BACKOFF, LedPartition};
use crate::source::partitions::routes;
use crate::source::{Source, Topics, check};

/// A leader that hangs returns no error, so its replacement must be noticed without one.
const MAX_METADATA_AGE: Duration = Duration::from_secs(3);

pub async fn run(link: Arc<Link>, mut source: Source) {
    // By the leader's id and address.
    let mut fetchers: BTreeMap<(i32, String), (watch::Sender<Assignment>, Task)> = BTreeMap::new();
    loop {
        let partitions = link.partitions();
        let names: BTreeSet<&str> = partitions.iter().map(|partition| partition.topic_name()).collect();
        let topics =
            if names.is_empty() { Ok(Topics::new()) } else { source.metadata(Some(Vec::from_iter(names))).await };
        let assignments = match topics {
            Ok(topics) => assign(&partitions, &topics, &source),
            Err(failure) => {
                partitions.iter().for_each(|partition| partition.fail(&failure));
                link.reroute.notify_one();
                BTreeMap::new()
            }
        };
        fetchers.retain(|leader, _| assignments.contains_key(leader));
        for (leader, assignment) in assignments {
            let (sender, _) = fetchers.entry(leader).or_insert_with(|| {
                let (sender, receiver) = watch::channel(vec![]);
                (sender, Task::spawn(fetcher::run(Arc::clone(&link), source.fork(), receiver)))
            });
            sender.send_replace(assignment);
        }
        sleep(BACKOFF / 2).await;
        if partitions.iter().any(|partition| is_failing(partition)) {
            source.ask_another();
            sleep(BACKOFF).await;
        } else {
            let _ = timeout(MAX_METADATA_AGE, link.reroute.notified()).await;
        }
    }
}

fn is_failing(partition: &LedPartition) -> bool {
    let state = partition.state.lock();
    state.error.is_some() && state.stop_reason().is_none()
}

/// Groups the partitions by their leader on the source, and gives the others their error.
fn assign(partitions: &[Arc<LedPartition>], topics: &Topics, source: &Source) -> BTreeMap<(i32, String), Assignment> {
    let mut assignments: BTreeMap<_, Assignment> = BTreeMap::new();
    for run in partitions.chunk_by(|one, next| one.topic_name() == next.topic_name()) {
        let topic = topics.get(run[0].topic_name());
        let (error_code, mut routes) = topic.map(|topic| (topic.error_code, routes(topic))).unwrap_or_default();
        for partition in run {
            match (check(error_code, "Describe on the topic"), routes.remove(&partition.index())) {
                _ if error_code == ErrorCode::UnknownTopicOrPartition.code() => partition.diverge(&Divergence::Deleted),
                (Err(failure), _) => partition.fail(failure),
                (_, Some(route)) if partition.topic.is_copy_of(route.topic_id) => {
                    match source.brokers.get(&route.leader) {
                        Some(address) => {
                            let assignment = assignments.entry((route.leader, address.clone())).or_default();
                            assignment.push((Arc::clone(partition), route));
                        }
                        None => partition.fail("it has no leader on the source"),
                    }
                }
                _ => partition.diverge(&Divergence::Recreated),
            }
        }
    }
    assignments
}
