//! A cluster takes backup points under faults, and is lost at any moment. Another one restores the last point, under the
//! same faults. Each transaction writes one value to a tiered topic, an ordinary one and a compacted one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use tokio::join;
use tokio::time::{sleep, timeout};
use vltava_admin::tiering::restore::{Options, RestoreAdmin, State};
use vltava_client::admin::LATEST;
use vltava_client::{
    ConsumeError, Consumer, ProducerConfig, ProducerRecord, Start, TopicPartition, TransactionConfig, TransactionError,
    TransactionalProducer,
};
use vltava_host::random;
use vltava_testing::alone;
use vltava_types::{ErrorCode, Offset};

use crate::tiering::clients::{admin, create, eventually, list_offset, reassign, settings};
use crate::tiering::scenarios::random_faults;
use crate::tiering::{SECOND, World, below, for_each_seed, run, up_to};

const TOPICS: [&str; 3] = ["tiered", "plain", "table"];

#[derive(Default)]
struct History {
    /// The values whose commit was requested.
    requested: RefCell<BTreeSet<Bytes>>,
    committed: RefCell<BTreeSet<Bytes>>,
    /// Those that were committed before the last point began.
    saved: RefCell<BTreeSet<Bytes>>,
}

#[test]
fn a_backup_point_has_whole_transactions() {
    alone(|| {
        for_each_seed(|seed| {
            let properties = vec![
                ("vltava.backup.enable", "true"),
                ("vltava.backup.interval.ms", "500"),
                ("vltava.remote.storage.deletion.grace.ms", "3600000"),
                ("log.cleaner.backoff.ms", "500"),
            ];
            let lost = Rc::new(World { properties, ..World::default() });
            let history = Rc::new(History::default());
            let written = Rc::clone(&history);
            run(seed, &lost, async move |world| {
                let untiered = ("remote.storage.enable", "false");
                create(world, "tiered", &[]).await;
                create(world, "plain", &[untiered]).await;
                create(world, "table", &[untiered, ("cleanup.policy", "compact"), ("delete.retention.ms", "3000")])
                    .await;
                // Faults may prevent every later point, and an earlier one lacks the topics.
                next_points(world).await;
                let life = async {
                    let writers = async {
                        join!(written.write(world, "a"), written.write(world, "b"), written.write(world, "c"))
                    };
                    join!(random_faults(world), writers, reassign(world, "plain"), written.follow_points(world))
                };
                timeout(15 * SECOND + up_to(60 * SECOND), life).await.expect_err("it is interrupted");
            });
            let world = Rc::new(World::default());
            world.bucket.lock().objects = lost.bucket.lock().objects.clone();
            run(!seed, &world, async move |world| {
                join!(random_faults(world), eventually("the restore finishes", async || restore().await == Some(true)));
                history.audit().await;
            });
        });
    });
}

impl History {
    async fn write(&self, world: &World, id: &'static str) {
        while self.try_write(world, id).await.is_err() {
            sleep(SECOND / 5).await;
        }
    }

    async fn try_write(&self, world: &World, id: &'static str) -> Result<(), TransactionError> {
        let config = ProducerConfig::from_settings(&mut settings()).unwrap();
        let mut producer = TransactionalProducer::init(config, TransactionConfig::new(id)).await?;
        loop {
            let value = Bytes::from(random::u64().to_string());
            for topic in TOPICS {
                let topic = topic.to_owned();
                let key = Some(Bytes::from(id));
                let value = Some(value.clone());
                producer.send(ProducerRecord { topic, key, value, ..ProducerRecord::default() }).await?;
            }
            producer.flush().await?;
            sleep(up_to(if below(40) == 0 { 3 * SECOND } else { SECOND / 5 })).await;
            if below(4) == 0 {
                producer.abort().await?;
            } else {
                self.requested.borrow_mut().insert(value.clone());
                producer.commit().await?;
                self.committed.borrow_mut().insert(value);
                world.count("commits", 1);
            }
        }
    }

    async fn follow_points(&self, world: &World) {
        loop {
            let committed = self.committed.borrow().clone();
            next_points(world).await;
            self.saved.replace(committed);
        }
    }

    async fn audit(&self) {
        let tiered = scan("tiered").await;
        let plain = scan("plain").await;
        let table = scan("table").await;
        let values = |records: &[(Bytes, Bytes)]| BTreeSet::from_iter(records.iter().map(|(_, value)| value.clone()));
        assert_eq!(values(&tiered), values(&plain), "a transaction is restored in part");
        assert_eq!([tiered.len(), plain.len()], [values(&plain).len(); 2], "a record is duplicated");
        assert!(values(&plain).is_subset(&self.requested.borrow()), "an aborted record is shown");
        assert!(self.saved.borrow().is_subset(&values(&plain)), "a committed record is missing");
        assert_eq!(BTreeMap::from_iter(table), BTreeMap::from_iter(plain), "a transaction is restored in part");
    }
}

/// Waits for a point that begins after the call. The next one may have begun already, but not the one after it.
async fn next_points(world: &World) {
    for _ in 0..2 {
        let last = world.image().remote.backup;
        while world.image().remote.backup == last {
            sleep(SECOND / 10).await;
        }
        world.count("points", 1);
    }
}

/// Runs the command again. Returns whether all topics are restored.
async fn restore() -> Option<bool> {
    let mut admin = RestoreAdmin::new(admin().await);
    let source = admin.backups().await.ok()??.sources.pop()?;
    let point = admin.point(&source, None).await.ok()?;
    for topic in TOPICS {
        admin.begin_from_backup((&source, &point), topic, Options::default()).await.ok()?;
    }
    let reports = admin.progress(&TOPICS.map(str::to_owned)).await.ok()?;
    Some(reports.iter().all(|report| report.state == State::Finished && report.missing.is_empty()))
}

/// The committed keys and values. An open transaction would keep it from reaching the end.
async fn scan(topic: &str) -> Vec<(Bytes, Bytes)> {
    let partition = TopicPartition::new(topic.to_owned(), 0);
    let end = list_offset(topic, LATEST).await;
    let mut settings = settings();
    settings.set("isolation.level", "read_committed");
    let mut consumer = Consumer::from_settings(&mut settings).unwrap();
    let mut found = vec![];
    consumer.assign([(partition.clone(), Start::Offset(Offset(0)))]);
    while consumer.positions().get(&partition) < Some(&end) {
        match consumer.poll(SECOND / 2).await {
            Err(ConsumeError::Partition { code: ErrorCode::CorruptMessage, .. }) => {}
            polled => found.extend(polled.unwrap().into_iter().map(|it| (it.key.unwrap(), it.value.unwrap()))),
        }
    }
    found
}
