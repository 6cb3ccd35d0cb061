//! Each scenario runs its workloads under faults, heals them, and audits its topics and the bucket.

use std::rc::Rc;

use tokio::join;
use tokio::time::{Instant, sleep, timeout};
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_testing::alone;
use vltava_types::{BrokerId, Offset, PartitionIndex, TopicPartition};

use crate::tiering::bucket::{Fault, MAX_DELAY};
use crate::tiering::clients::{
    Writer, admin, assign, client, configure, create, delete_records, eventually, fetch, list_offset, read, read_all,
    reassign, repeat_a_batch, write,
};
use crate::tiering::invariants::orphans;
use crate::tiering::transactions::{self, Transactions};
use crate::tiering::{BROKERS, GRACE, SECOND, SWEEP_INTERVAL, World, check, for_each_seed, run, up_to};

#[test]
fn acknowledged_records_are_kept_once() {
    alone(|| {
        check(async |world| {
            create(world, "t", &[]).await;
            join!(random_faults(world), workload(world, "t"), repeat_a_batch(world, "t"), reassign(world, "t"));
            audit(world, &["t"]).await;
        });
    });
}

#[test]
fn only_committed_records_are_shown() {
    alone(|| {
        check(async |world| {
            let topic = transactions::TOPIC;
            let history = Transactions::default();
            create(world, topic, &[]).await;
            let writers = async { join!(history.write(world, "a"), history.write(world, "b")) };
            join!(random_faults(world), writers, history.read(world), reassign(world, topic));
            audit(world, &[topic]).await;
            history.audit().await;
        });
    });
}

#[test]
fn deleted_records_stay_deleted() {
    alone(|| {
        check(async |world| {
            create(world, "trimmed", &[]).await;
            create(world, "expiring", &[("retention.ms", "8000")]).await;
            world.ledger("expiring").retention_ms = Some(8000);
            let trimmed = async {
                join!(workload(world, "trimmed"), delete_records(world, "trimmed"), reassign(world, "trimmed"))
            };
            join!(random_faults(world), trimmed, workload(world, "expiring"));
            let end = list_offset("expiring", LATEST).await;
            eventually("all records expire", async || list_offset("expiring", EARLIEST).await == end).await;
            audit(world, &["trimmed", "expiring"]).await;
        });
    });
}

#[test]
fn deleted_and_disabled_topics_leave_no_objects() {
    alone(|| {
        check(async |world| {
            create(world, "toggled", &[("remote.log.delete.on.disable", "true")]).await;
            world.ledger("toggled").is_toggled = true;
            let toggle = async {
                while !world.is_over.get() {
                    for (pause, is_enabled) in [(15, "false"), (5, "true")] {
                        sleep(up_to(pause * SECOND)).await;
                        configure("toggled", "remote.storage.enable", is_enabled).await;
                    }
                    world.count("disabled topics", 1);
                }
            };
            let delete = async {
                for topic in (0..).map(|number| format!("deleted{number}")).take_while(|_| !world.is_over.get()) {
                    create(world, &topic, &[]).await;
                    let _ = timeout(up_to(12 * SECOND), workload(world, &topic)).await;
                    eventually("the topic is deleted", async || {
                        admin().await.delete_topics(std::slice::from_ref(&topic)).await.is_ok()
                            || world.image().topic_id(&topic).is_none()
                    })
                    .await;
                    world.count("deleted topics", 1);
                }
            };
            join!(random_faults(world), workload(world, "toggled"), reassign(world, "toggled"), toggle, delete);
            // A request that timed out may have taken effect after a later one.
            configure("toggled", "remote.storage.enable", "true").await;
            audit(world, &["toggled"]).await;
        });
    });
}

/// The two replicas mostly run in turns, so each is elected with a log that is too short or has diverged.
#[test]
fn unclean_elections_change_no_uploaded_record() {
    alone(|| {
        check(async |world| {
            create(world, "t", &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]).await;
            world.ledger("t").is_unclean = true;
            assign(world, "t", &[3, 4]).await;
            let faults = async {
                world.has_store_faults.set(true);
                for down in [&[][..], &[3], &[4], &[3], &[4], &[], &[3], &[4], &[3]] {
                    world.down.replace(down.to_vec());
                    sleep(3 * SECOND + up_to(7 * SECOND)).await;
                }
                heal(world);
            };
            join!(faults, workload(world, "t"), delete_records(world, "t"));
            audit(world, &["t"]).await;
        });
    });
}

/// The sweeper sees a complete upload that is not recorded: first of the leader, and then of a former leader.
#[test]
fn a_late_upload_is_recorded_only_for_the_leader() {
    alone(|| {
        check(async |world| {
            create(world, "t", &[]).await;
            assign(world, "t", &[3, 4]).await;
            let faults = async {
                for replicas in [[3, 4], [4, 3]] {
                    world.bucket.lock().faults = [(3, Fault::HeldManifests), (4, Fault::Refusal)].into();
                    sleep(6 * SECOND).await;
                    assign(world, "t", &replicas).await;
                    sleep(2 * SWEEP_INTERVAL).await;
                    world.bucket.lock().faults.remove(&3);
                    sleep(SECOND).await;
                }
                heal(world);
            };
            join!(faults, workload(world, "t"));
            audit(world, &["t"]).await;
        });
    });
}

/// The sweeper sees a complete merge that is not recorded yet.
#[test]
fn a_late_merge_keeps_its_objects() {
    alone(|| {
        for_each_seed(|seed| {
            let properties = vec![("vltava.remote.storage.upload.interval.ms", "0")];
            run(seed, &Rc::new(World { properties, ..World::default() }), async move |world| {
                create(world, "t", &[("retention.ms", "-1")]).await;
                world.bucket.lock().holds_merges = true;
                let mut writer = Writer::new(world, "t").await;
                for _ in 0..20 {
                    writer.write().await;
                    sleep(SECOND).await;
                }
                let before = world.image().remote.segment_count;
                world.bucket.lock().holds_merges = false;
                eventually("segments are merged", async || world.image().remote.segment_count < before).await;
                audit(world, &["t"]).await;
            });
        });
    });
}

#[test]
fn a_failing_store_delays_no_write_and_no_read_of_the_tail() {
    alone(|| {
        check(async |world| {
            create(world, "t", &[]).await;
            let mut writer = Writer::new(world, "t").await;
            let mut client = client();
            writer.write().await;
            let faults = async {
                for fault in Fault::ALL {
                    sleep(2 * SECOND).await;
                    world.bucket.lock().faults = BROKERS.map(|broker| (broker, fault)).into();
                    sleep(4 * SECOND).await;
                    world.bucket.lock().faults.clear();
                }
                heal(world);
            };
            let tail = async {
                while !world.is_over.get() {
                    let begun = Instant::now();
                    let offset = world.ledger("t").end_offset();
                    writer.write().await;
                    assert!(offset < fetch(world, &mut client, "t", offset).await.unwrap());
                    assert!(begun.elapsed() < SECOND / 5, "a write and its read took {:?}", begun.elapsed());
                    sleep(SECOND / 5).await;
                }
            };
            join!(faults, tail, read(world, "t"));
            audit(world, &["t"]).await;
        });
    });
}

/// Until it is fenced, the follower would serve the deleted records from the store.
#[test]
fn a_deletion_of_uploaded_records_waits_for_an_isolated_follower() {
    alone(|| {
        check(async |world| {
            create(world, "t", &[]).await;
            assign(world, "t", &[3, 2, 4]).await;
            Writer::new(world, "t").await.write().await;
            eventually("the records leave the disk", async || {
                world.ledger("t").local_starts.get(&4) > Some(&Offset(0))
            })
            .await;
            sleep(2 * SECOND).await;
            world.isolated.set(Some(4));
            world.ledger("t").deletable_end = Offset(1);
            let deletion = [(("t".to_owned(), 0), 1)].into();
            eventually("the deletion succeeds", async || {
                admin().await.delete_records(&deletion).await.is_ok_and(|outcomes| outcomes.values().all(Result::is_ok))
            })
            .await;
            assert!(!world.image().is_unfenced(BrokerId(4)));
        });
    });
}

/// KIP-1023.
#[test]
fn a_new_replica_skips_uploaded_records_that_are_still_local() {
    alone(|| {
        without_local_retention(async |world| {
            assign(world, "t", &[3, 4, 1]).await;
            sleep(SECOND).await;
            let ledger = world.ledger("t");
            assert_eq!([3, 1].map(|broker| ledger.local_starts[&broker]), [Offset(0), ledger.uploaded_end]);
        });
    });
}

#[test]
fn a_leader_that_missed_a_deletion_finds_no_deleted_record_by_time() {
    alone(|| {
        without_local_retention(async |world| {
            world.down.replace(vec![4]);
            sleep(5 * SECOND).await;
            world.ledger("t").deletable_end = Offset(5);
            admin().await.delete_records(&[(("t".to_owned(), 0), 5)].into()).await.unwrap();
            world.down.replace(vec![3]);
            sleep(5 * SECOND).await;
            assert_eq!([list_offset("t", EARLIEST).await, list_offset("t", 0).await], [Offset(5); 2]);
        });
    });
}

/// Begins with ten batches that are uploaded, and also on brokers 3 and 4.
fn without_local_retention(scenario: impl AsyncFn(&World) + Copy + 'static) {
    for_each_seed(|seed| {
        let properties = vec![
            ("log.retention.check.interval.ms", "3600000"),
            ("log.local.retention.ms", "-2"),
            ("follower.fetch.last.tiered.offset.enable", "true"),
        ];
        run(seed, &Rc::new(World { properties, ..World::default() }), async move |world| {
            create(world, "t", &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]).await;
            assign(world, "t", &[3, 4]).await;
            let mut writer = Writer::new(world, "t").await;
            for _ in 0..10 {
                writer.write().await;
            }
            let end = world.ledger("t").end_offset();
            eventually("all records are uploaded", async || world.ledger("t").uploaded_end == end).await;
            scenario(world).await;
        });
    });
}

pub async fn workload(world: &World, topic: &str) {
    join!(Box::pin(write(world, topic)), Box::pin(read(world, topic)));
}

pub async fn random_faults(world: &World) {
    world.has_broker_faults.set(true);
    world.has_store_faults.set(true);
    sleep(60 * SECOND).await;
    heal(world);
}

fn heal(world: &World) {
    world.has_broker_faults.set(false);
    world.has_store_faults.set(false);
    world.bucket.lock().faults.clear();
    world.down.take();
    world.is_over.set(true);
}

/// Reads the topics once all of their records have had the time to leave the disks.
pub async fn audit(world: &World, topics: &[&str]) {
    for topic in topics {
        eventually("the replicas are in sync and all records are uploaded", async || {
            let end = list_offset(topic, LATEST).await;
            let image = world.image();
            let id = TopicPartition { topic_id: image.topic_id(topic).unwrap(), partition: PartitionIndex(0) };
            let uploaded_end = image.remote.logs.get(&id).map_or(Offset(0), |log| log.end_offset());
            image.partitions().all(|(_, partition)| partition.isr.len() == partition.replicas.len())
                && (uploaded_end == end || list_offset(topic, EARLIEST).await == end)
        })
        .await;
    }
    sleep(MAX_DELAY + GRACE + 3 * SWEEP_INTERVAL).await;
    for topic in topics {
        read_all(world, topic).await;
    }
    // A merge that follows the last upload leaves its parts for one more period.
    sleep(GRACE + 2 * SWEEP_INTERVAL).await;
    assert_eq!(orphans(world), [""; 0], "objects are orphaned");
}
