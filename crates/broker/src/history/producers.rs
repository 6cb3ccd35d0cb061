//! Notices producers whose timestamps are ahead, and producers that fence each other.
//!
//! A batch with an ordinary timestamp costs one comparison.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use vltava_history::{Client, Samples, Subject, metrics};
use vltava_protocol::batch::BatchHeader;

use crate::Broker;
use crate::api::request::access::AccessContext;
use crate::metrics::clients::{Tally, printable};

/// A timestamp is ahead if it is this much later than the cluster's time.
const MIN_AHEAD_MS: i64 = 30_000;

/// The most writers with timestamps ahead, and the most producers with takeovers, in one round.
const MAX_PER_ROUND: usize = 100;

/// The most transactional ids whose connected producer is known.
const MAX_HOLDERS: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// No timestamp up to this one is ahead. The first batch beyond it reads the clock, and raises it.
    plausible_until_ms: AtomicI64,
    /// By topic and client.
    ahead_ms: Mutex<BTreeMap<Subject, i64>>,
    transactional: Mutex<Transactional>,
}

#[derive(Debug, Default)]
struct Transactional {
    /// The label of a subject is the transactional id, and its partition is that of `__transaction_state`.
    holders: BTreeMap<Subject, Holder>,
    /// The same subjects, each with the client that took the id.
    takeovers: BTreeMap<Subject, u64>,
}

/// The last producer that has started with a transactional id.
#[derive(Debug)]
struct Holder {
    /// It lives as long as the producer's connection to this coordinator.
    connection: Weak<Tally>,
    has_taken_over: bool,
}

impl Producers {
    /// Call it also for a batch that will be rejected.
    pub(crate) fn on_batch(&self, context: &AccessContext<'_>, topic: &str, header: &BatchHeader) {
        let timestamp_ms = header.max_timestamp.max(header.base_timestamp).value();
        if timestamp_ms > self.plausible_until_ms.load(Relaxed) {
            self.check_timestamp(context, topic, timestamp_ms);
        }
    }

    /// Call it when a new producer has got the transactional id.
    pub(crate) fn on_started(&self, context: &AccessContext<'_>, transactional_id: &str) {
        let Some(connection) = context.meter.shared_tally() else { return };
        let Some(partition) = context.broker.transactions.partition_of(transactional_id) else { return };
        let node = Subject::node(context.broker.node_id.value());
        let id = node.with_partition(partition.value()).with_label(printable(transactional_id));
        self.transactional.lock().on_started(id, client(context), &connection);
    }

    #[cold]
    fn check_timestamp(&self, context: &AccessContext<'_>, topic: &str, timestamp_ms: i64) {
        // The other nodes' clocks correct that of this broker.
        let time = context.broker.replicas.clock().read();
        if time.awaits_reading {
            return;
        }
        self.plausible_until_ms.store(time.latest.value().saturating_add(MIN_AHEAD_MS), Relaxed);
        let ahead_ms = timestamp_ms.saturating_sub(time.latest.value());
        if ahead_ms <= MIN_AHEAD_MS {
            return;
        }
        // One batch in a round suffices, so no request waits for another.
        if let Some(mut writers) = self.ahead_ms.try_lock().filter(|writers| writers.len() < MAX_PER_ROUND) {
            let known_ms = writers.entry(Subject::topic(topic).with_client(client(context))).or_default();
            *known_ms = ahead_ms.max(*known_ms);
        }
    }
}

impl Transactional {
    /// A takeover fences a producer that is still connected. A failover does that once, so only those count that
    /// follow another.
    fn on_started(&mut self, id: Subject, client: Client, connection: &Arc<Tally>) {
        let connection = Arc::downgrade(connection);
        let previous = self.holders.remove(&id);
        let fenced = previous.filter(|it| it.connection.strong_count() > 0 && !it.connection.ptr_eq(&connection));
        let has_taken_over = fenced.is_some();
        if fenced.is_some_and(|fenced| fenced.has_taken_over) && self.takeovers.len() < MAX_PER_ROUND {
            *self.takeovers.entry(id.clone().with_client(client)).or_default() += 1;
        }
        if self.holders.len() < MAX_HOLDERS {
            self.holders.insert(id, Holder { connection, has_taken_over });
        }
    }

    fn end_round(&mut self) -> BTreeMap<Subject, u64> {
        self.holders.retain(|_, holder| holder.connection.strong_count() > 0);
        std::mem::take(&mut self.takeovers)
    }
}

pub(super) fn sample(broker: &Broker, samples: &mut Samples) {
    let producers = &broker.counters.producers;
    let node = Subject::node(broker.node_id.value());

    // The clock may have been set back.
    producers.plausible_until_ms.store(0, Relaxed);
    let writers = std::mem::take(&mut *producers.ahead_ms.lock());
    for (writer, ahead_ms) in writers {
        samples.push(metrics::WRITER_CLOCK_AHEAD_MS, writer, ahead_ms as f64);
    }
    let is_compared = broker.image().brokers.len() > 1 && !broker.replicas.clock().is_unchecked();
    samples.push(metrics::NODE_CLOCK_COMPARED, node, f64::from(is_compared));

    let takeovers = producers.transactional.lock().end_round();
    for (subject, count) in takeovers {
        samples.push(metrics::PRODUCER_TAKEOVERS, subject, count as f64);
    }
}

fn client(context: &AccessContext<'_>) -> Client {
    Client {
        user: printable(context.principal.as_str()),
        address: context.connection.peer.ip().to_string(),
        client_id: printable(context.client_id.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter starts that producer on a new connection, and `.` closes all connections. Returns the takeovers.
    fn check(script: &str) -> String {
        let mut transactional = Transactional::default();
        let mut connections = BTreeMap::new();
        for step in script.chars() {
            if step == '.' {
                connections.clear();
                continue;
            }
            connections.insert(step, Arc::<Tally>::default());
            let client = Client { client_id: step.to_string(), ..Client::default() };
            transactional.on_started(Subject::default(), client, &connections[&step]);
        }
        let takeovers = transactional.end_round().into_iter();
        takeovers.map(|(subject, count)| format!("{}{count}", subject.client.unwrap().client_id)).collect()
    }

    #[test]
    fn only_repeated_takeovers_from_connected_producers_count() {
        assert_eq!(check("ababa"), "a2b1");
        assert_eq!(check("aaaaa"), "");
        assert_eq!(check("a.b.a.b.a"), "");
        assert_eq!(check("ab.ab.ab"), "");
    }
}
