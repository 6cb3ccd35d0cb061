//! Compaction while replicas stop, restart, are reassigned and change roles.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch::{BatchBuilder, batches, records};
use vltava_types::{BrokerId, ErrorCode, Offset, TimestampMs};

use super::cluster::{Cluster, append, partition_of, until};
use super::disks::{copy_to_end, directory_of, disks_of};
use super::{MIN_ISR_2, corrupt, from_offset};
use crate::partition::{Acks, Partition, ReadRequest};

/// Each round writes all keys, 100 KB in total.
const ROUNDS: i64 = 60;
const KEYS: i64 = 10;

const NO_TOMBSTONE_RETENTION: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "1048576"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "0"),
];

fn round_of_keys(round: i64) -> Bytes {
    let mut builder = BatchBuilder::new();
    for key in 0..KEYS {
        let value = format!("{round} {}", "x".repeat(10_000));
        let now = TimestampMs(vltava_host::clock::now().value());
        builder.append(now, Some(&key.to_be_bytes()), Some(value.as_bytes()), &[]);
    }
    builder.build()
}

/// A record for the key `deleted`, which the rounds do not write. `None` makes it a tombstone.
fn record_of_deleted_key(value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.append(TimestampMs(vltava_host::clock::now().value()), Some(b"deleted"), value, &[]);
    builder.build()
}

async fn write(leader: &Arc<Partition>, batch: &Bytes) {
    let appended = append(leader, Acks::All, batch).expect("the replica is the leader");
    leader.wait_for_acks(Acks::All, &appended).await.expect("committed");
}

/// Deletes the only record, and writes until compaction has removed the tombstone.
async fn delete_and_compact(leader: &Arc<Partition>) {
    write(leader, &record_of_deleted_key(None)).await;
    let is_tombstone_removed = || {
        let read = leader.consume(&from_offset(1)).expect("readable");
        let first = batches(&read.records).next().expect("a later batch exists").expect("whole batches");
        first.header.base_offset > Offset(1)
    };
    let mut rounds = 0..1000;
    while !is_tombstone_removed() {
        write(leader, &round_of_keys(rounds.next().expect("compaction keeps up"))).await;
    }
}

/// Reads the replica as a consumer would. Returns the last round of each key, and the number of records read.
fn consume(partition: &Partition) -> (BTreeMap<Bytes, String>, usize) {
    let mut latest = BTreeMap::new();
    let mut count = 0;
    let mut offset = 0;
    while offset < partition.high_watermark().value() {
        let request = ReadRequest { max_bytes: 1 << 20, allow_follower: true, ..from_offset(offset) };
        let read = partition.consume(&request).expect("readable");
        for batch in batches(&read.records) {
            let batch = batch.expect("whole batches");
            for record in records(&Bytes::copy_from_slice(batch.bytes), 1 << 20).expect("readable") {
                let record = record.expect("readable");
                count += 1;
                let key = record.key.expect("a key");
                let Some(value) = record.value else {
                    latest.remove(&key);
                    continue;
                };
                let value = String::from_utf8(value.to_vec()).expect("text");
                let round = value.split(' ').next().expect("a round").to_owned();
                latest.insert(key, round);
            }
            offset = batch.header.next_offset().value();
        }
    }
    (latest, count)
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_compact_independently_across_elections_and_restarts() {
    let mut cluster = Cluster::start(3, &["log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"]).await;
    let configs =
        [MIN_ISR_2, ("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0.01")];
    let id = partition_of(cluster.create_topic("t", &[&[1, 2, 3]], &configs));
    for round in 0..ROUNDS {
        match round {
            15 => cluster.kill_and_fence(3).await,
            // Broker 3 fetches a log that was compacted while it was down.
            35 => {
                cluster.start_broker(3).await;
                cluster.until_isr(id, &[1, 2, 3]).await;
            }
            42 => cluster.kill_and_fence(1).await,
            50 => {
                cluster.start_broker(1).await;
                cluster.until_isr(id, &[1, 2, 3]).await;
            }
            _ => {}
        }
        let leader = cluster.leader(id).await;
        let appended = append(&leader, Acks::All, &round_of_keys(round)).expect("the replica is the leader");
        assert_eq!(appended.base_offset, Offset(round * KEYS), "no offset is used twice");
        leader.wait_for_acks(Acks::All, &appended).await.expect("committed");
    }
    assert_ne!(cluster.image_of(id).leader, Some(BrokerId(1)), "leadership has moved");
    let last_round = (ROUNDS - 1).to_string();
    let expected: BTreeMap<_, _> =
        (0..KEYS).map(|key| (Bytes::copy_from_slice(&key.to_be_bytes()), last_round.clone())).collect();
    for broker in 1..=3 {
        let replica = cluster.replica(broker, id).await;
        until("the replica has everything and is compacted", || {
            replica.high_watermark() == Offset(ROUNDS * KEYS) && replica.size_bytes() < 2 << 20
        })
        .await;
        let (latest, count) = consume(&replica);
        assert_eq!(latest, expected, "broker {broker}");
        assert!(count < 250, "{count} records of {}", ROUNDS * KEYS);
    }
}

/// Waits for the cleaner's checkpoint, and restarts broker 1, which is the only replica that runs.
async fn restart_compacted_leader(cluster: &mut Cluster, leader: Arc<Partition>) -> Arc<Partition> {
    let id = leader.id();
    until("a pass is complete", || leader.disk().log_dir.cleaned_up_to(leader.name()) > Some(Offset(1))).await;
    drop(leader);
    assert!(cluster.shut_down(1).await);
    cluster.start_broker(1).await;
    cluster.leader(id).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_down_keeps_its_log_and_does_not_resurrect_a_deleted_key() {
    for does_leader_restart in [false, true] {
        let mut cluster = Cluster::start(2, &["log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &NO_TOMBSTONE_RETENTION));
        let mut leader = cluster.leader(id).await;
        write(&leader, &record_of_deleted_key(Some(b"value"))).await;
        cluster.kill_and_fence(2).await;
        write(&leader, &record_of_deleted_key(None)).await;
        for round in 0..ROUNDS {
            write(&leader, &round_of_keys(round)).await;
        }
        until("the leader is compacted", || leader.size_bytes() < 2 << 20).await;
        if does_leader_restart {
            leader = restart_compacted_leader(&mut cluster, leader).await;
        }
        cluster.start_broker(2).await;
        cluster.until_isr(id, &[1, 2]).await;
        let replica = cluster.replica(2, id).await;
        until("the replica has everything", || replica.high_watermark() == leader.log_end_offset()).await;
        assert_eq!(truncation_count(&replica), Some(0));
        let (latest, _) = consume(&replica);
        assert_eq!(latest.get(&b"deleted"[..]), None);
        assert_eq!(latest.len(), usize::try_from(KEYS).expect("a few"));
    }
}

/// This happens when a disk loses flushed data or is restored from a backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_reverted_to_an_old_log_does_not_resurrect_a_deleted_key() {
    for does_leader_restart in [false, true] {
        let mut cluster = Cluster::start(2, &["log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &NO_TOMBSTONE_RETENTION));
        let mut leader = cluster.leader(id).await;
        write(&leader, &record_of_deleted_key(Some(b"value"))).await;
        let directory = directory_of(&*cluster.replica(2, id).await);
        let files = || fs::read_dir(&directory).expect("the directory exists").map(|file| file.expect("listed").path());
        let backup: Vec<_> = files().filter_map(|path| Some((fs::read(&path).ok()?, path))).collect();
        delete_and_compact(&leader).await;
        cluster.kill_and_fence(2).await;
        if does_leader_restart {
            // These passes keep their tombstones for broker 2.
            for round in 0..ROUNDS {
                write(&leader, &round_of_keys(round)).await;
            }
            until("the leader is compacted", || leader.size_bytes() < 2 << 20).await;
            leader = restart_compacted_leader(&mut cluster, leader).await;
        }
        files().for_each(|path| fs::remove_if_present(&path).expect("removed"));
        backup.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).expect("written"));
        cluster.start_broker(2).await;
        cluster.until_reset(2, id).await;
        cluster.until_isr(id, &[1, 2]).await;
        let replica = cluster.replica(2, id).await;
        until("the replica has everything", || replica.high_watermark() == leader.log_end_offset()).await;
        assert_eq!(consume(&replica).0.get(&b"deleted"[..]), None);
    }
}

/// Compaction does not wait for the replica while it is unassigned. The replica may see neither change: its broker is
/// down, or gets only the last image.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_removed_and_added_again_does_not_resurrect_a_deleted_key() {
    for is_down in [true, false] {
        let mut cluster = Cluster::start(2, &["log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"]).await;
        let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &NO_TOMBSTONE_RETENTION));
        let leader = cluster.leader(id).await;
        write(&leader, &record_of_deleted_key(Some(b"value"))).await;
        if is_down {
            cluster.kill(2).await;
        } else {
            cluster.broker(2).link.disconnect();
        }
        cluster.quorum.fence(BrokerId(2));
        cluster.reassign(id, &[1]);
        // In the new leader epoch broker 2 receives no more records.
        cluster.leader(id).await;
        delete_and_compact(&leader).await;
        cluster.reassign(id, &[1, 2]);
        if is_down {
            cluster.start_broker(2).await;
        } else {
            cluster.broker(2).link.reconnect();
            cluster.unfence(2);
        }
        cluster.until_isr(id, &[1, 2]).await;
        let replica = cluster.replica(2, id).await;
        until("the replica has everything", || replica.high_watermark() == leader.high_watermark()).await;
        assert_eq!(consume(&replica).0.get(&b"deleted"[..]), None);
    }
}

/// The first leader has not compacted its log. The second one removed the tombstone before this replica existed.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_copies_from_two_leaders_does_not_resurrect_a_deleted_key() {
    for is_added in [true, false] {
        let mut cluster = Cluster::start(3, &["log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"]).await;
        cluster.alter_broker(1, ("log.cleaner.io.max.bytes.per.second", "1"));
        // The throttle lets an out-of-sync replica fetch only a few batches.
        cluster.alter_broker(1, ("leader.replication.throttled.rate", "1"));
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.bytes", "1048576"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("delete.retention.ms", "0"),
            ("leader.replication.throttled.replicas", "*"),
        ];
        let replicas: &[i32] = if is_added { &[1, 2] } else { &[1, 2, 3] };
        let id = partition_of(cluster.create_topic("t", &[replicas], &configs));
        let first = cluster.leader(id).await;
        let second = cluster.replica(2, id).await;
        write(&first, &record_of_deleted_key(Some(b"value"))).await;
        for round in 0..10 {
            write(&first, &round_of_keys(round)).await;
        }
        let deleted_at = first.log_end_offset();
        write(&first, &record_of_deleted_key(None)).await;
        let is_tombstone_removed = || {
            let request = ReadRequest { allow_follower: true, ..from_offset(deleted_at.value()) };
            let read = second.consume(&request).expect("readable");
            batches(&read.records).next().is_some_and(|next| next.expect("whole").header.base_offset > deleted_at)
        };
        let mut rounds = 10..1000;
        while !is_tombstone_removed() {
            write(&first, &round_of_keys(rounds.next().expect("compaction keeps up"))).await;
        }
        if is_added {
            cluster.reassign(id, &[1, 2, 3]);
        } else {
            let directory = cluster.replica(3, id).await.disk().log_dir.path().join("t-0");
            assert!(cluster.shut_down(3).await);
            cluster.quorum.fence(BrokerId(3));
            until("the leader knows that broker 3 left the isr", || first.maximal_isr().len() == 2).await;
            vltava_host::fs::remove_dir_all(&directory).expect("removed");
            cluster.start_broker(3).await;
        }
        let replica = cluster.replica(3, id).await;
        until("the replica has the first records", || replica.log_end_offset() > Offset(0)).await;
        assert!(replica.log_end_offset() <= deleted_at, "the throttle holds");
        cluster.quorum.fence(BrokerId(1));
        cluster.until_isr(id, &[2, 3]).await;
        until("the replica has everything", || replica.high_watermark() == second.high_watermark()).await;
        assert_eq!(consume(&replica).0.get(&b"deleted"[..]), None);
    }
}

/// Otherwise the copy would never complete if the leader loses its session from time to time.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_copy_continues_when_the_same_leader_returns() {
    let cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("cleanup.policy", "compact")]));
    write(&cluster.leader(id).await, &record_of_deleted_key(Some(b"value"))).await;
    // A fenced broker replicates, but does not join the ISR.
    cluster.quorum.fence(BrokerId(2));
    cluster.reassign(id, &[1, 2]);
    let replica = cluster.replica(2, id).await;
    until("the replica has everything", || replica.log_end_offset() == Offset(1)).await;
    cluster.quorum.fence(BrokerId(1));
    until("broker 2 knows that the partition has no leader", || replica.leadership().leader.is_none()).await;
    cluster.unfence(1);
    write(&cluster.leader(id).await, &record_of_deleted_key(None)).await;
    until("the replica has the tombstone", || replica.log_end_offset() == Offset(2)).await;
    assert_eq!(truncation_count(&replica), Some(0));
}

/// Shows whether the replica kept its log, because a reset counts as a truncation.
fn truncation_count(partition: &Partition) -> Option<u64> {
    partition.with_log(|log, _| log.truncation_count())
}

/// The replica is still listed as being added, and briefly leaves the ISR.
#[tokio::test(flavor = "multi_thread")]
async fn a_caught_up_replica_keeps_its_log_while_the_reassignment_waits_for_others() {
    let mut cluster = Cluster::start(4, &[]).await;
    // Below the minimum, the next leader confirms no ISR. Broker 3 could take two changes in one image for a removal.
    let configs = [("cleanup.policy", "compact"), ("min.insync.replicas", "2")];
    let id = partition_of(cluster.create_topic("t", &[&[1, 2]], &configs));
    write(&cluster.leader(id).await, &record_of_deleted_key(Some(b"value"))).await;
    cluster.kill_and_fence(4).await;
    cluster.reassign(id, &[1, 2, 3, 4]);
    cluster.until_isr(id, &[1, 2, 3]).await;
    let replica = cluster.replica(3, id).await;
    until("the reset mark is removed", || !replica.disk().log_dir.is_marked_reset(replica.name())).await;
    drop(replica);

    assert!(cluster.shut_down(3).await);
    cluster.start_broker(3).await;
    cluster.until_isr(id, &[1, 2, 3]).await;
    assert_eq!(cluster.image_of(id).adding_replicas, [BrokerId(3), BrokerId(4)]);
    let replica = cluster.replica(3, id).await;
    assert_eq!(truncation_count(&replica), Some(0), "after a restart");

    cluster.quorum.fence(BrokerId(3));
    let images = cluster.broker(3).manager.assigned_images();
    let is_candidate = || {
        let image = images.borrow();
        image.partition(id.topic_id, id.partition).is_some_and(|partition| partition.is_leader_candidate(BrokerId(3)))
    };
    until("broker 3 knows that it left the isr", || !is_candidate()).await;
    cluster.quorum.fence(BrokerId(1));
    until("broker 3 follows the next leader", || replica.leadership().leader == Some(BrokerId(2))).await;
    cluster.unfence(3);
    cluster.until_isr(id, &[2, 3]).await;
    assert_eq!(truncation_count(&replica), Some(0), "under another leader");
}

/// All brokers lose power while the replica is being added, and the disk of the only in-sync replica does not return.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_keeps_its_log_until_a_leader_is_available() {
    let mut cluster = Cluster::start(2, &[]).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &[("cleanup.policy", "compact")]));
    let leader = cluster.leader(id).await;
    write(&leader, &record_of_deleted_key(Some(b"value"))).await;
    // A fenced broker replicates, but does not join the ISR.
    cluster.quorum.fence(BrokerId(2));
    cluster.reassign(id, &[1, 2]);
    let replica = cluster.replica(2, id).await;
    until("the replica has everything", || replica.high_watermark() == Offset(1)).await;
    drop((leader, replica));
    cluster.kill(1).await;
    cluster.kill(2).await;
    cluster.start_broker(2).await;
    cluster.quorum.fence(BrokerId(1));
    cluster.elect_unclean(id);
    let leader = cluster.leader(id).await;
    until("the new leader has committed its log", || leader.high_watermark() == leader.log_end_offset()).await;
    assert_eq!(consume(&leader).0.get(&b"deleted"[..]).map(String::as_str), Some("value"));
}

/// The future log already has the record, and would miss its deletion if compaction removed the tombstone during the
/// move.
#[tokio::test(flavor = "multi_thread")]
async fn a_move_between_directories_does_not_resurrect_a_deleted_key() {
    let properties = ["log.dirs=a,b", "log.cleaner.backoff.ms=10", "log.segment.delete.delay.ms=0"];
    let cluster = Cluster::start(1, &properties).await;
    let id = partition_of(cluster.create_topic("t", &[&[1]], &NO_TOMBSTONE_RETENTION));
    let leader = cluster.leader(id).await;
    write(&leader, &record_of_deleted_key(Some(b"value"))).await;
    let target = Arc::clone(&disks_of(&cluster, 1)[1]);
    let copy = copy_to_end(&leader, leader.begin_relocation(&target).expect("the move starts"));
    write(&leader, &record_of_deleted_key(None)).await;
    for round in 0..ROUNDS {
        write(&leader, &round_of_keys(round)).await;
    }
    // Long enough for the cleaner to run, if it were allowed to.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let copy = copy_to_end(&leader, copy);
    assert!(leader.relocate(copy, &target).expect("the disks work").is_none());
    let (latest, _) = consume(&leader);
    assert_eq!(latest.get(&b"deleted"[..]), None);
    until("the log is compacted after the move", || leader.size_bytes() < 2 << 20).await;
}

/// A power loss could remove the newer value, while the swap has already removed the older one for good.
#[tokio::test(flavor = "multi_thread")]
async fn unflushed_records_do_not_supersede_older_values() {
    let cluster = Cluster::start(1, &["log.cleaner.enable=false"]).await;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("vltava.durability", "page-cache")];
    let id = partition_of(cluster.create_topic("t", &[&[1]], &configs));
    let leader = cluster.leader(id).await;
    let first = vltava_host::clock::now().value();
    for round in 0..20 {
        // The last append rolls the segment and starts a flush of the earlier ones, which takes a moment.
        for later in [0, 0, 10] {
            let mut builder = BatchBuilder::new();
            builder.append(TimestampMs(first + 20 * round + later), Some(b"key"), Some(b"value"), &[]);
            append(&leader, Acks::Leader, &builder.build()).expect("the replica is the leader");
        }
        let (range, _) = leader.cleanable_range(vltava_host::clock::now()).expect("the topic is compacted");
        assert!(range.end_offset <= leader.recovery_point(), "{range:?}");
    }
}

/// For `max.compaction.lag.ms` the cleaner reads the first batch header of each segment.
#[tokio::test(flavor = "multi_thread")]
async fn corruption_found_by_the_cleaner_leaves_the_other_batches_readable() {
    let cluster = Cluster::start(1, &["log.cleaner.enable=false"]).await;
    let configs = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("max.compaction.lag.ms", "1000")];
    let id = partition_of(cluster.create_topic("t", &[&[1]], &configs));
    let leader = cluster.leader(id).await;
    for _ in 0..2 {
        write(&leader, &record_of_deleted_key(None)).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // This is the magic byte of the first batch.
    corrupt(&leader, 16);
    assert!(leader.cleanable_range(vltava_host::clock::now()).is_none());
    assert_eq!(leader.consume(&from_offset(0)).map(drop), Err(ErrorCode::CorruptMessage));
    assert!(leader.consume(&from_offset(1)).is_ok());
}
