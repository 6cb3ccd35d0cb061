//! Makes the client connections of a data thread take turns, so that replication never queues behind them (ADR 13).
//!
//! Tokio runs a thread's tasks in order, so a replica stream would wait for every runnable connection at each of its
//! hops. Connections therefore wait in a queue of their own. They share a time slice, after which the thread polls its
//! sockets and runs its other tasks.
//!
//! A turn admits one poll, and nothing is held during or after it. A connection that waits for a socket, a disk or new
//! records therefore delays no other.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// Within these bounds, a slice is as long as the time that clients did not use since the last one began. Busy
/// replication therefore cannot starve them.
const MIN_SLICE: Duration = Duration::from_millis(1);
const MAX_SLICE: Duration = Duration::from_millis(20);

const NO_CONNECTION: u64 = u64::MAX;

/// The queue of one data thread.
pub(crate) struct Turns {
    /// Tokio's mutex is granted in order of arrival. Its holder is the first in the queue. It guards the time at which
    /// the slice began.
    queue: Mutex<Instant>,
    slice_nanos: AtomicU64,
    spent_nanos: AtomicU64,
    /// The connection that was admitted last.
    current: AtomicU64,
    next_id: AtomicU64,
}

/// One connection's access to the [`Turns`] of its thread.
pub(crate) struct TurnTaker {
    turns: Arc<Turns>,
    id: u64,
    is_writer: bool,
}

impl Turns {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::new(Instant::now()),
            slice_nanos: AtomicU64::new(nanos(MIN_SLICE)),
            spent_nanos: AtomicU64::new(0),
            current: AtomicU64::new(NO_CONNECTION),
            next_id: AtomicU64::new(0),
        })
    }

    pub(crate) fn join(self: &Arc<Self>) -> TurnTaker {
        TurnTaker { turns: Arc::clone(self), id: self.next_id.fetch_add(1, Relaxed), is_writer: false }
    }

    fn has_time(&self) -> bool {
        self.spent_nanos.load(Relaxed) < self.slice_nanos.load(Relaxed)
    }

    async fn begin_slice(&self, began: &mut Instant) {
        // Tokio runs the other tasks and polls the sockets before it resumes a task that yields.
        tokio::task::yield_now().await;
        let now = Instant::now();
        let spent = Duration::from_nanos(self.spent_nanos.swap(0, Relaxed));
        let unused = (now - *began).saturating_sub(spent);
        self.slice_nanos.store(nanos(unused.clamp(MIN_SLICE, MAX_SLICE)), Relaxed);
        *began = now;
    }
}

impl TurnTaker {
    pub(super) fn for_writer(&self) -> Self {
        Self { turns: Arc::clone(&self.turns), id: self.id, is_writer: true }
    }

    /// Waits for a turn before each poll of `work`. Once polled, the result must be polled until it completes or is
    /// dropped, because it may be the first in the queue.
    pub(super) async fn run<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        loop {
            self.wait().await;
            let begun = Instant::now();
            let polled = futures::poll!(work.as_mut());
            self.turns.spent_nanos.fetch_add(nanos(begun.elapsed()), Relaxed);
            match polled {
                Poll::Ready(output) => return output,
                Poll::Pending => futures::pending!(),
            }
        }
    }

    async fn wait(&self) {
        let turns = &self.turns;
        // A connection reads a request, handles it and writes the response without queueing three times.
        if turns.current.load(Relaxed) == self.id {
            if turns.has_time() {
                return;
            }
            // The writer may exceed the slice once. Otherwise a burst would build all its responses before it sent any.
            if self.is_writer {
                turns.current.store(NO_CONNECTION, Relaxed);
                return;
            }
        }
        let mut first = turns.queue.lock().await;
        if !turns.has_time() {
            turns.begin_slice(&mut first).await;
        }
        turns.current.store(self.id, Relaxed);
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use futures::future::join_all;
    use vltava_host::task::{self, JoinHandle};

    use super::*;

    /// Moves the paused clock without giving up the thread.
    fn compute(time: Duration) {
        let _ = tokio::time::advance(time).now_or_never();
    }

    fn connection<T: Send + 'static>(
        turns: &Arc<Turns>,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let taker = turns.join();
        task::spawn(async move { taker.run(pin!(work)).await })
    }

    /// Connections that each compute for a quarter of a slice, and return when they were done.
    fn burst(turns: &Arc<Turns>, count: usize) -> Vec<JoinHandle<Instant>> {
        let request = || async {
            compute(MIN_SLICE / 4);
            Instant::now()
        };
        (0..count).map(|_| connection(turns, request())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn another_task_waits_for_slices_and_not_for_the_whole_burst() {
        const HOPS: u32 = 5;
        let begun = Instant::now();
        let connections = burst(&Turns::new(), 2000);
        let replication = task::spawn(async move {
            for _ in 0..HOPS {
                tokio::task::yield_now().await;
            }
            begun.elapsed()
        });
        let waited = replication.await.unwrap();
        assert!(waited <= MIN_SLICE * 2 * HOPS, "waited {waited:?}");

        let done: Vec<_> = join_all(connections).await.into_iter().map(Result::unwrap).collect();
        assert!(done.is_sorted(), "connections are served in order of arrival");
        assert_eq!(begun.elapsed(), MIN_SLICE * 500);
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_wait_or_close_delay_no_other() {
        let turns = Turns::new();
        let begun = Instant::now();
        let _long_poll = connection(&turns, tokio::time::sleep(Duration::from_secs(60)));
        let mut connections = burst(&turns, 100);
        let last = connections.pop().unwrap();
        // By the time that this task resumes, the slice is spent and others are in the queue.
        connections.remove(0).await.unwrap();
        connections.iter().for_each(JoinHandle::abort);
        assert!(last.await.unwrap() - begun < MIN_SLICE * 25);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_replication_leaves_the_clients_their_share() {
        let begun = Instant::now();
        let connections = burst(&Turns::new(), 400);
        let catch_up = || async {
            loop {
                compute(Duration::from_millis(2));
                tokio::task::yield_now().await;
            }
        };
        let streams: Vec<JoinHandle<()>> = (0..10).map(|_| task::spawn(catch_up())).collect();
        join_all(connections).await;
        streams.iter().for_each(JoinHandle::abort);
        // With slices of the minimum length, it would take two seconds.
        assert!(begun.elapsed() < Duration::from_millis(500), "took {:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_is_written_in_the_turn_of_its_request() {
        let reader = Turns::new().join();
        let writer = reader.for_writer();
        reader.run(pin!(async { compute(MIN_SLICE * 2) })).await;
        assert!(writer.wait().now_or_never().is_some());
        assert!(writer.wait().now_or_never().is_none(), "only once");
    }
}
