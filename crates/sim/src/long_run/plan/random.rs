//! The random choices from which a plan is generated.

use std::time::Duration;

use vltava_host::random::Generator;

use crate::network::LinkSpeed;

/// Random choices from a seed.
pub(super) struct Draw(Generator);

impl Draw {
    pub const fn new(seed: u64) -> Self {
        Self(Generator::new(seed))
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0.below(end)
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub fn choose<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize].clone()
    }

    pub fn broker(&mut self, brokers: u16) -> i32 {
        1 + self.below(u64::from(brokers)) as i32
    }

    /// Chooses `count` distinct brokers, in random order.
    pub fn brokers(&mut self, brokers: u16, count: usize) -> Vec<i32> {
        let mut left: Vec<i32> = (1..=i32::from(brokers)).collect();
        (0..count.min(left.len())).map(|_| left.remove(self.below(left.len() as u64) as usize)).collect()
    }

    pub fn data_threads(&mut self) -> usize {
        self.choose(&[1, 1, 1, 2, 4, 16])
    }

    pub fn link_speed(&mut self) -> LinkSpeed {
        let round_trip = Duration::from_millis(self.choose(&[20, 60, 110, 200, 300, 300]));
        LinkSpeed { round_trip, mbit_per_second: self.choose(&[2, 10, 100]) }
    }

    pub fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.below(to - from))
    }
}
