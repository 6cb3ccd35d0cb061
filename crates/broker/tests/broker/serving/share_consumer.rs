//! The share consumer of `vltava-client`. `CLIENT_TEST_BOOTSTRAP` runs these against another cluster, which must not have
//! their topics yet and must allow locks of 2 seconds.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::Acknowledgement::{Accept, Reject, Release, Renew};
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, Options, Settings, ShareConsumer, ShareError, ShareRecord};
use vltava_types::{ErrorCode, Offset};

use crate::support::TestBroker;

const LIMIT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);

/// A topic with one batch of four records. Its name is also the group id.
struct Fixture {
    name: &'static str,
    bootstrap: String,
    admin: Admin,
    _broker: TestBroker,
}

impl Fixture {
    async fn new(name: &'static str, configs: &[(&str, &str)]) -> Self {
        let settings = [("offsets.topic.num.partitions", "1"), ("group.share.min.record.lock.duration.ms", "1000")];
        let broker = TestBroker::start(&settings).await;
        let bootstrap = std::env::var("CLIENT_TEST_BOOTSTRAP").unwrap_or_else(|_| broker.address.clone());
        let mut admin = Admin::new(&bootstrap, Options::default(), LIMIT * 2);
        let configs = configs.iter().chain(&[("share.auto.offset.reset", "earliest")]);
        let configs = configs.map(|&(name, value)| ConfigChange { name: name.into(), value: Some(value.into()) });
        admin.alter_configs(None, ConfigResourceType::Group, name, &Vec::from_iter(configs)).await.expect("valid");
        admin.client().create_topic(name, 1, 1, &[]).await.expect("created");
        while let Err(error) =
            admin.client().produce(name, 0, crate::serving::batch(&["a", "b", "c", "d"]), -1, LIMIT).await
        {
            assert!(error.is_retriable() && !admin.time_left().is_zero(), "{error}");
            sleep(PAUSE).await;
        }
        Self { name, bootstrap, admin, _broker: broker }
    }

    fn consumer(&self, overrides: &[(&str, &str)]) -> ShareConsumer {
        let defaults = [("bootstrap.servers", self.bootstrap.as_str()), ("group.id", self.name)];
        let mut settings: Settings = defaults.iter().chain(overrides).copied().collect();
        let mut consumer = ShareConsumer::from_settings(&mut settings).expect("valid settings");
        consumer.subscribe([self.name]);
        consumer
    }

    async fn wait_for_members(&mut self, count: usize) {
        while self.admin.describe_share_group(self.name).await.expect("the count in time").1.members.len() != count {
            sleep(PAUSE).await;
        }
    }
}

/// Polls for these offsets and delivery counts.
async fn expect(consumer: &mut ShareConsumer, expected: &[(i64, i16)]) -> Vec<ShareRecord> {
    let mut records = Vec::new();
    while records.len() < expected.len() {
        let polled = timeout(LIMIT, consumer.poll_up_to(expected.len() - records.len(), Duration::MAX)).await;
        records.extend(polled.expect("records in time").expect("polled"));
    }
    records.sort_by_key(|record| record.offset);
    assert_eq!(Vec::from_iter(records.iter().map(|record| (record.offset.0, record.delivery_count))), expected);
    records
}

#[tokio::test]
async fn each_acknowledgement_takes_effect_and_a_repeated_one_fails_alone() {
    let fixture = Fixture::new("share-each", &[]).await;
    let mut consumer = fixture.consumer(&[]);
    let records = expect(&mut consumer, &[(0, 1), (1, 1), (2, 1), (3, 1)]).await;
    for (index, acknowledgement) in [(0, Accept), (1, Release), (2, Reject), (3, Renew), (1, Accept)] {
        consumer.acknowledge(&records[index], acknowledgement);
    }
    let failures = consumer.commit().await.expect_err("one is repeated").failures;
    assert_eq!(Vec::from_iter(failures.into_iter().map(|it| it.offsets)), [Offset(1)..=Offset(1)]);
    expect(&mut consumer, &[(1, 2)]).await;
    consumer.acknowledge(&records[3], Accept);
    consumer.close().await.expect("a record of an earlier poll is still held");
    expect(&mut fixture.consumer(&[]), &[(1, 3)]).await;
}

#[tokio::test]
async fn implicit_mode_accepts_neither_buffered_records_nor_at_close() {
    let fixture = Fixture::new("share-implicit", &[]).await;
    let mut consumer = fixture.consumer(&[("share.acknowledgement.mode", "implicit")]);
    expect(&mut consumer, &[(0, 1)]).await;
    expect(&mut consumer, &[(1, 1)]).await;
    consumer.close().await.expect("closed");
    expect(&mut fixture.consumer(&[]), &[(1, 2), (2, 2), (3, 2)]).await;
}

#[tokio::test]
async fn a_commit_reports_the_brokers_refusal() {
    let fixture = Fixture::new("share-refused", &[("share.renew.acknowledge.enable", "false")]).await;
    let mut consumer = fixture.consumer(&[]);
    let records = expect(&mut consumer, &[(0, 1), (1, 1)]).await;
    records.iter().for_each(|record| consumer.acknowledge(record, Renew));
    let failures = consumer.commit().await.expect_err("renewals are disabled").failures;
    let failures = Vec::from_iter(failures.into_iter().map(|it| (it.offsets, it.acknowledgement, it.cause.code)));
    assert_eq!(failures, [(Offset(0)..=Offset(1), Renew, ErrorCode::InvalidRecordState)]);
    records.iter().for_each(|record| consumer.acknowledge(record, Accept));
    consumer.commit().await.expect("the records are still held");
}

#[tokio::test]
async fn a_member_that_stops_polling_loses_its_locks_and_rejoins() {
    let mut fixture = Fixture::new("share-stuck", &[("share.record.lock.duration.ms", "2000")]).await;
    let mut stuck = fixture.consumer(&[("max.poll.interval.ms", "1000")]);
    let records = expect(&mut stuck, &[(0, 1)]).await;
    assert_eq!(stuck.lock_duration(), Some(Duration::from_secs(2)));
    sleep(Duration::from_secs(2)).await;
    fixture.wait_for_members(0).await;
    stuck.acknowledge(&records[0], Accept);
    let failures = stuck.commit().await.expect_err("the lock has expired").failures;
    assert_eq!(failures[0].cause.code, ErrorCode::InvalidRecordState);
    expect(&mut stuck, &[(0, 2), (1, 2), (2, 2), (3, 2)]).await;
}

#[tokio::test]
async fn cancelled_polls_lose_nothing_and_a_dropped_member_releases_its_records() {
    let fixture = Fixture::new("share-cancelled", &[("share.record.lock.duration.ms", "60000")]).await;
    let mut consumer = fixture.consumer(&[("share.acquire.mode", "record_limit"), ("max.poll.records", "1")]);
    let records = loop {
        assert!(!fixture.admin.time_left().is_zero());
        if let Ok(records) = timeout(Duration::ZERO, consumer.poll(LIMIT)).await {
            break records.expect("polled");
        }
    };
    assert_eq!((records.len(), records[0].offset), (1, Offset(0)));
    consumer.subscribe([""; 0]);
    assert!(matches!(consumer.poll(LIMIT).await, Err(ShareError::NotSubscribed)));
    drop(consumer);
    expect(&mut fixture.consumer(&[]), &[(0, 2), (1, 1), (2, 1), (3, 1)]).await;
}
