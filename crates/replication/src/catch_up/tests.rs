use super::*;

const CREDIT_BYTES: u64 = 10 << 20;

/// Leaders with 16 streams each and an endless backlog, behind one link.
struct Model {
    budget: Budget,
    now_us: u64,
    link_free_us: u64,
    arrivals: BTreeMap<(u64, u64), (StreamId, Grant)>,
}

impl Model {
    fn new(leaders: i32, batch_bytes: u64) -> Self {
        let mut budget = Budget::default();
        for id in (0..leaders).flat_map(|leader| (0..16).map(move |number| (BrokerId(leader), number))) {
            budget.on_demand(id, [batch_bytes, 0], CREDIT_BYTES);
        }
        Self { budget, now_us: 0, link_free_us: 0, arrivals: BTreeMap::new() }
    }

    /// Runs for 40 s. Returns the percentage of the link that was used, and its longest queue in milliseconds.
    fn run(&mut self, mbit_per_second: u64, round_trip_ms: u64) -> (u64, u64) {
        let began_us = self.now_us;
        let mut busy_us = 0;
        let mut queue_us = 0;
        while self.now_us < began_us + 40_000_000 {
            while let Some((id, grant)) = self.budget.next_grant(true, self.now_us / 1000) {
                self.link_free_us = self.link_free_us.max(self.now_us) + grant.bytes * 8 / mbit_per_second;
                queue_us = queue_us.max(self.link_free_us - self.now_us);
                self.arrivals.insert((self.link_free_us + round_trip_ms * 1000, grant.id), (id, grant));
            }
            let ((at_us, _), (id, grant)) = self.arrivals.pop_first().unwrap();
            self.now_us = at_us;
            busy_us += grant.bytes * 8 / mbit_per_second;
            self.budget.on_settled(id, Settlement::new(grant.id, grant.bytes), at_us / 1000).unwrap();
        }
        (100 * busy_us / (self.now_us - began_us), queue_us / 1000)
    }
}

#[test]
fn catch_up_fills_any_link_and_keeps_its_queue_short() {
    let mut missed = Vec::new();
    // Mbit/s, round trip, batch size; the least use of the link, and the longest queue.
    for case @ (mbit_per_second, round_trip_ms, batch_bytes, min_percent, max_queue_ms) in [
        (2, 1, 1000, 95, 1000),
        (2, 300, 1000, 95, 1000),
        (2, 300, 1_000_000, 90, 4000),
        (100, 1, 200_000, 95, 200),
        (100, 300, 1_000_000, 85, 500),
        (1000, 1, 1_000_000, 95, 100),
        (1000, 300, 1000, 85, 400),
    ] {
        for leaders in [1, 4] {
            let (percent, queue_ms) = Model::new(leaders, batch_bytes).run(mbit_per_second, round_trip_ms);
            if percent < min_percent || queue_ms > max_queue_ms {
                missed.push(format!("{case:?}, {leaders} leaders: {percent}%, {queue_ms} ms"));
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn window_follows_a_link_that_changes() {
    let mut model = Model::new(2, 1000);
    model.run(100, 1);
    let (percent, _) = model.run(100, 300);
    assert!(percent >= 75, "{percent}%");
    model.run(10, 1);
    let (percent, queue_ms) = model.run(10, 1);
    assert!(percent >= 95 && queue_ms <= 600, "{percent}%, {queue_ms} ms");
}

#[test]
fn a_leader_behind_a_slow_link_does_not_delay_another() {
    const MBIT_PER_SECOND: [u64; 2] = [2, 100];
    for batch_bytes in [[900_000, 64_000], [900_000, 900_000], [100_000, 1000], [1000, 1000]] {
        let mut budget = Budget::default();
        for (leader, bytes) in (0..).zip(batch_bytes) {
            budget.on_demand((BrokerId(leader), 0), [bytes, 0], CREDIT_BYTES);
        }
        let mut now_us = 0;
        let mut free_us = [0; 2];
        let mut busy_us = [0; 2];
        let mut arrivals = BTreeMap::new();
        while now_us < 60_000_000 {
            while let Some((id, grant)) = budget.next_grant(true, now_us / 1000) {
                let link = usize::from(id.0 == BrokerId(1));
                let transfer_us = grant.bytes * 8 / MBIT_PER_SECOND[link];
                free_us[link] = now_us.max(free_us[link]) + transfer_us;
                busy_us[link] += transfer_us;
                arrivals.insert((free_us[link] + 1000, grant.id), (id, grant));
            }
            let ((at_us, _), (id, grant)) = arrivals.pop_first().unwrap();
            now_us = at_us;
            budget.on_settled(id, Settlement::new(grant.id, grant.bytes), now_us / 1000).unwrap();
        }
        let percent = busy_us.map(|busy_us| 100 * busy_us / now_us);
        assert!(percent.iter().all(|percent| *percent >= 80), "{batch_bytes:?}: {percent:?}");
    }
}

#[test]
fn a_stuck_or_closed_stream_does_not_keep_the_window() {
    let Model { mut budget, .. } = Model::new(1, 1_000_000);
    let (stuck, grant) = budget.next_grant(true, 0).unwrap();
    assert_eq!(budget.next_grant(true, STALE_AFTER_MS - 1), None);
    for _ in 1..16 {
        let (other, _) = budget.next_grant(true, STALE_AFTER_MS).unwrap();
        budget.on_closed(other);
    }
    assert_eq!(budget.next_grant(true, STALE_AFTER_MS), None);
    let settlement = Settlement::new(grant.id, u64::MAX);
    assert_eq!(budget.on_settled(stuck, settlement, STALE_AFTER_MS), Some(grant));
    assert_eq!(budget.on_settled(stuck, settlement, STALE_AFTER_MS), None);
    assert_eq!(budget.next_grant(true, STALE_AFTER_MS).unwrap().0, stuck);
}

#[test]
fn throttled_replicas_wait_alone_and_in_sync_replicas_keep_some_credit() {
    let mut budget = Budget::default();
    budget.on_demand((BrokerId(1), 0), [1, 1], 4 * MIN_GRANT_BYTES);
    let classes = [false, false, true, true].map(|allows| Some(budget.next_grant(allows, 0)?.1.class));
    assert_eq!(classes, [Some(Class::Unthrottled), Some(Class::Unthrottled), Some(Class::Throttled), None]);
}
