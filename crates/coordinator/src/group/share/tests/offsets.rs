//! How leaders and administrators change the stored states.

use super::*;
use crate::share::{Demand, LogBatch, ShareConfig, SharePartition, Snapshot};

impl World {
    /// Of `t-0`. Sequence 0 loads.
    pub(super) fn write(
        &mut self,
        epoch: i32,
        owner: u64,
        sequence: u64,
        state: Vec<u8>,
    ) -> Result<Vec<u8>, ErrorCode> {
        let writes = vec![StateWrite { partition: id(0), leader_epoch: LeaderEpoch(epoch), owner, sequence, state }];
        match self.send(ShareEvent::WriteStates { group_id: "g".into(), writes }) {
            ShareResponse::Written(mut results) => results.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn alter(&mut self, index: i32, offset: i64) -> ErrorCode {
        self.change(ShareEvent::AlterOffsets { group_id: "g".into(), offsets: [(id(index), Offset(offset))].into() })
    }

    fn change(&mut self, event: ShareEvent) -> ErrorCode {
        match self.send(event) {
            ShareResponse::Changed(result) => result.map_or_else(|(code, _)| code, |_| ErrorCode::None),
            other => panic!("{other:?}"),
        }
    }

    /// Alters the offsets, deletes them, and deletes the group.
    pub(super) fn reset_in_every_way(&mut self) -> [ErrorCode; 3] {
        let deletion = ShareEvent::DeleteOffsets { group_id: "g".into(), topics: [topic_id('t')].into() };
        let mut records = Vec::new();
        let errors = [self.alter(0, 9), self.change(deletion), self.coordinator.shares.delete("g", &mut records)];
        self.append(records);
        errors
    }

    /// Owner 1 has stored that the first delivery of three records failed.
    fn after_failed_delivery(config: &ShareConfig) -> Self {
        let mut world = Self::new();
        world.alter(0, 0);
        let loaded = Snapshot::decode(&world.write(0, 1, 0, at(0)).unwrap()).unwrap();
        let mut machine = SharePartition::restore(loaded, Offset(3), config, world.now());
        let demand = Demand { member: "a".into(), max_records: 3, is_exact: true, has_records: false };
        let batch = LogBatch { offsets: Offset(0)..Offset(3), is_deliverable: true };
        assert_eq!(machine.acquire(Offset(0), &[batch], &demand, &ShareConfig::default(), 0).record_count, 3);
        machine.release_member("a", config, 0);
        world.write(0, 1, 1, machine.snapshot(LeaderEpoch(0), world.now()).encode()).unwrap();
        world.failover();
        world
    }
}

fn id(index: i32) -> TopicPartition {
    TopicPartition { topic_id: topic_id('t'), partition: PartitionIndex(index) }
}

pub(super) fn at(offset: i64) -> Vec<u8> {
    Snapshot::starting_at(Offset(offset), LeaderEpoch::NONE).encode()
}

#[test]
fn only_the_first_load_chooses_the_start_and_an_overtaken_write_changes_nothing() {
    let mut world = World::new();
    assert_eq!(world.write(0, 1, 0, at(5)), Err(ErrorCode::UnknownTopicOrPartition));
    world.alter(0, -1);
    assert_eq!(world.write(0, 1, 0, at(5)), Ok(at(5)));
    world.write(0, 1, 2, at(7)).unwrap();
    world.write(0, 1, 1, at(6)).unwrap();
    assert_eq!(world.write(0, 1, 3, vec![0]), Err(ErrorCode::InvalidRequest));
    assert_eq!(world.write(1, 2, 0, at(9)), Ok(at(7)));
}

#[test]
fn members_prevent_a_reset() {
    let mut world = World::new();
    world.heartbeat("a", "t");
    assert_eq!(world.reset_in_every_way(), [ErrorCode::NonEmptyGroup; 3]);
    world.leave("a");
    assert_eq!(world.reset_in_every_way(), [ErrorCode::None; 3]);
    assert_eq!(world.coordinator.shares.partition_count, 0);
    world.failover();
    assert!(world.log.is_empty(), "every key has a tombstone");
}

#[test]
fn pending_dead_letters_prevent_a_reset_of_their_partition() {
    let config = ShareConfig { delivery_limit: 1, dead_letter_topic: Some("dlq.g".into()), ..ShareConfig::default() };
    let mut world = World::after_failed_delivery(&config);
    let offsets = world.offsets();
    assert_eq!(world.reset_in_every_way(), [ErrorCode::NonEmptyGroup; 3]);
    assert_eq!(world.alter(1, 0), ErrorCode::None);
    assert_eq!(world.send(ShareEvent::AllOffsets { limit: 0 }), ShareResponse::Offsets { offsets, omitted: 1 });
    world.write(0, 1, 2, at(3)).unwrap();
    assert_eq!(world.reset_in_every_way(), [ErrorCode::None; 3]);
    assert_eq!(world.write(0, 1, 3, at(4)), Err(ErrorCode::FencedStateEpoch));
}

#[test]
fn records_count_as_delayed_until_their_backoff_ends() {
    let mut world = World::after_failed_delivery(&ShareConfig { backoff_ms: 100, ..ShareConfig::default() });
    world.advance(99);
    assert_eq!(world.offsets()[0].delayed, 3);
    world.advance(1);
    assert_eq!(world.offsets()[0].delayed, 0);
}
