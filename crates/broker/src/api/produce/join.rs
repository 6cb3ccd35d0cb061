//! Runs the waits of one request concurrently, without an allocation for each.

use futures::FutureExt as _;
use futures::future::{Either, JoinAll, Map, join_all};

/// Up to this many futures, `join_all` keeps them in one allocation and polls them all on each wake-up.
const GROUP_SIZE: usize = 30;

type Group<F> = Map<JoinAll<F>, fn(Vec<()>)>;
type Joined<F> = Either<F, Either<Group<F>, Group<Group<F>>>>;

/// Completes when all of `futures` have completed.
pub(super) fn join<F: Future<Output = ()>>(mut futures: impl ExactSizeIterator<Item = F>) -> Joined<F> {
    match futures.len() {
        1 => Either::Left(futures.next().expect("the iterator's length is exact")),
        0 | 2..=GROUP_SIZE => Either::Right(Either::Left(group(futures))),
        count => {
            let groups = (0..count.div_ceil(GROUP_SIZE)).map(|_| group(futures.by_ref().take(GROUP_SIZE)));
            Either::Right(Either::Right(group(groups)))
        }
    }
}

fn group<F: Future<Output = ()>>(futures: impl Iterator<Item = F>) -> Group<F> {
    join_all(futures).map(drop as fn(Vec<()>))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::join;

    #[tokio::test(start_paused = true)]
    async fn slow_future_delays_no_other() {
        for count in [0_usize, 1, 2, 30, 31, 1000] {
            for (limit_seconds, unfinished) in [(2, count.min(1)), (4, 0)] {
                let mut finished = vec![false; count];
                let futures = finished.iter_mut().enumerate().map(|(index, finished)| async move {
                    sleep(Duration::from_secs(if index == 0 { 3 } else { 1 })).await;
                    *finished = true;
                });
                let outcome = timeout(Duration::from_secs(limit_seconds), join(futures)).await;
                assert_eq!(outcome.is_ok(), unfinished == 0);
                assert_eq!(finished.iter().filter(|finished| !**finished).count(), unfinished);
            }
        }
    }
}
