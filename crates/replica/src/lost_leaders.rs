//! The leaders to which this broker has just lost its replica streams. Their processes have probably died, and the
//! controller is about to replace them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Duration, Instant};
use vltava_metadata::ClusterImage;
use vltava_types::{BrokerEpoch, BrokerId};

use crate::controller::Voters;

/// How long an election is expected. It covers the election of a controller too.
const FAILOVER_TIME: Duration = Duration::from_millis(500);

/// More breaks of the streams to one process, each within [`FLAPPING_TIME`] of the last, show a bad link. No election is
/// expected then.
const MAX_BREAKS: u32 = 2;
const FLAPPING_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct LostLeaders {
    breaks: BTreeMap<BrokerId, Breaks>,
}

struct Breaks {
    broker_epoch: BrokerEpoch,
    count: u32,
    last_at: Instant,
    is_reconnected: bool,
}

impl LostLeaders {
    /// An open stream has broken. The streams of all shards count as one.
    pub fn on_stream_lost(&mut self, leader: BrokerId, broker_epoch: BrokerEpoch, now: Instant) {
        self.breaks.retain(|_, breaks| now < breaks.last_at + FLAPPING_TIME);
        let earlier = self.breaks.get(&leader).filter(|breaks| breaks.broker_epoch == broker_epoch);
        if earlier.is_none_or(|breaks| breaks.is_reconnected) {
            let count = earlier.map_or(1, |breaks| breaks.count.saturating_add(1));
            self.breaks.insert(leader, Breaks { broker_epoch, count, last_at: now, is_reconnected: false });
        }
    }

    pub fn on_stream_opened(&mut self, leader: BrokerId) {
        self.breaks.entry(leader).and_modify(|breaks| breaks.is_reconnected = true);
    }

    /// The brokers that may still lead in `image`, and should soon be fenced.
    pub fn awaiting_election(&self, image: &ClusterImage, now: Instant) -> BTreeSet<BrokerId> {
        let is_lost = |it: &Breaks| !it.is_reconnected && it.count <= MAX_BREAKS && now < it.last_at + FAILOVER_TIME;
        self.breaks.iter().filter(|(id, breaks)| is_lost(breaks) && image.is_active(**id)).map(|(id, _)| *id).collect()
    }
}

/// Whether a majority of the voters may be running.
pub(crate) fn may_have_quorum(voters: &Voters, image: &ClusterImage, lost: &BTreeSet<BrokerId>) -> bool {
    let is_fenced = |id: &BrokerId| image.broker(*id).is_some_and(|node| node.is_broker && node.fenced);
    voters.sets.iter().any(|set| set.difference(lost).filter(|id| !is_fenced(id)).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use vltava_testing::registration;

    use super::*;

    /// Brokers 1 to 3.
    fn image(fenced: Option<i32>) -> ClusterImage {
        let mut image = ClusterImage::default();
        for id in 1..=3 {
            image.replay(&registration(id, fenced == Some(id)));
        }
        image
    }

    /// Events are seconds and `lost`, `opened`, `restarted` or `wait`. Returns those after which an election is expected.
    fn expecting<'a>(events: &[&'a str], image: &ClusterImage) -> Vec<&'a str> {
        let start = Instant::now();
        let mut lost = LostLeaders::default();
        let mut epoch = BrokerEpoch(1);
        let is_expected_after = |event: &&str| {
            let (seconds, what) = event.split_once(' ').unwrap();
            let now = start + Duration::from_secs_f64(seconds.parse().unwrap());
            match what {
                "lost" => lost.on_stream_lost(BrokerId(2), epoch, now),
                "opened" => lost.on_stream_opened(BrokerId(2)),
                "restarted" => epoch.0 += 1,
                _ => {}
            }
            lost.awaiting_election(image, now).contains(&BrokerId(2))
        };
        events.iter().copied().filter(is_expected_after).collect()
    }

    #[test]
    fn an_election_is_expected_only_for_a_moment() {
        assert_eq!(expecting(&["0 lost", "0.4 lost", "0.5 wait", "2 lost"], &image(None)), ["0 lost", "0.4 lost"]);
        assert_eq!(expecting(&["0 lost"], &image(Some(2))), [""; 0]);
    }

    #[test]
    fn a_flapping_link_counts_only_until_it_is_recognized() {
        let flapping = ["0 lost", "0.1 opened", "1 lost", "1.1 opened", "2 lost", "3 opened", "30 lost", "31 opened"];
        for later in [["59 restarted", "59 lost"], ["60 wait", "60 lost"]] {
            assert_eq!(expecting(&[&flapping[..], &later].concat(), &image(None)), ["0 lost", "1 lost", later[1]]);
        }
    }

    #[test]
    fn the_loss_of_a_second_voter_of_three_ends_the_quorum() {
        let voters = Voters { sets: vec![[1, 2, 3].map(BrokerId).into()], ..Voters::default() };
        let lost = BTreeSet::from([BrokerId(2)]);
        assert!(may_have_quorum(&voters, &image(None), &lost));
        assert!(!may_have_quorum(&voters, &image(Some(3)), &lost));
    }
}
