//! Transactions and rebalances through `vltava-client`. `CLIENT_TEST_BOOTSTRAP` runs them against another cluster, such as
//! Apache Kafka, which must not have these topics yet.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::TransactionVersion::{V1, V2};
use vltava_client::{
    Admin, Client, ConsumeError, Consumer, ConsumerEvent, OffsetAndMetadata, Options, ProducerConfig, ProducerRecord,
    RebalanceListener, Settings, Start, TopicPartition, TransactionConfig, TransactionError, TransactionVersion,
    TransactionalProducer,
};
use vltava_types::Offset;

use crate::support::TestBroker;

const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// A topic of two partitions. Its name is also the group id and the transactional id.
struct Fixture {
    name: String,
    bootstrap: String,
    _broker: TestBroker,
}

impl Fixture {
    async fn new(name: String) -> Self {
        let broker = TestBroker::start(&[
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("group.consumer.min.heartbeat.interval.ms", "100"),
            ("group.consumer.heartbeat.interval.ms", "100"),
        ])
        .await;
        let bootstrap = std::env::var("CLIENT_TEST_BOOTSTRAP").unwrap_or_else(|_| broker.address.clone());
        let mut client = Client::new(&bootstrap, Options::default());
        client.create_topic(&name, 2, 1, &[("max.message.bytes", "1000")]).await.expect("created");
        Self { name, bootstrap, _broker: broker }
    }

    async fn producer(&self, version: TransactionVersion, timeout: Duration) -> TransactionalProducer {
        let mut config = TransactionConfig::new(&self.name);
        (config.max_version, config.timeout) = (version, timeout);
        let producer = TransactionalProducer::init(ProducerConfig::new(&self.bootstrap), config).await.expect("ready");
        assert_eq!(producer.version(), version);
        producer
    }

    fn consumer(&self, protocol: &str, overrides: &[(&str, &str)]) -> Consumer {
        let defaults = [
            ("bootstrap.servers", self.bootstrap.as_str()),
            ("group.id", &self.name),
            ("group.protocol", protocol),
            ("isolation.level", "read_committed"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "earliest"),
        ];
        let mut settings: Settings = defaults.iter().chain(overrides).copied().collect();
        if protocol == "classic" {
            settings.set("heartbeat.interval.ms", "100");
        }
        let mut consumer = Consumer::from_settings(&mut settings).expect("valid");
        consumer.subscribe([&self.name]).expect("it has a group");
        consumer
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        (0..2).map(|index| TopicPartition::new(&self.name, index)).collect()
    }

    fn record(&self, value: &str) -> ProducerRecord {
        let value = Some(value.to_owned().into());
        ProducerRecord { topic: self.name.clone(), partition: Some(0), value, ..ProducerRecord::default() }
    }

    async fn write(&self, producer: &mut TransactionalProducer, value: &str) -> Result<(), TransactionError> {
        producer.send(self.record(value)).await?;
        producer.flush().await
    }

    async fn commit(&self, producer: &mut TransactionalProducer, value: &str) {
        self.write(producer, value).await.expect("written");
        producer.commit().await.expect("committed");
    }
}

async fn assert_reads(consumer: &mut Consumer, expected: &[&str]) {
    let mut values = Vec::new();
    while values.len() < expected.len() {
        let records = consumer.poll(LIMIT).await.expect("polled");
        assert!(!records.is_empty(), "only {values:?} arrived");
        values.extend(records.into_iter().filter_map(|record| record.value));
    }
    assert_eq!(values, expected);
}

#[tokio::test]
async fn aborted_failed_and_fenced_transactions_stay_invisible() {
    for version in [V1, V2] {
        let fixture = Fixture::new(format!("outcomes-{version:?}")).await;
        let producer = &mut fixture.producer(version, LIMIT).await;
        producer.commit().await.expect("nothing to commit");
        fixture.commit(producer, "one").await;
        fixture.commit(producer, "two").await;
        fixture.write(producer, "aborted").await.expect("written");
        producer.abort().await.expect("aborted");
        producer.send(fixture.record("never sent")).await.expect("buffered");
        producer.abort().await.expect("aborted");
        // Too large for the broker, then too large for the producer.
        for size in [2_000, 2_000_000] {
            fixture.write(producer, &"x".repeat(size)).await.expect_err("too large");
            assert!(matches!(producer.commit().await, Err(TransactionError::Abortable(_))));
            producer.abort().await.expect("aborted");
        }
        fixture.commit(producer, "three").await;
        fixture.write(producer, "fenced").await.expect("written");
        let successor = &mut fixture.producer(version, LIMIT).await;
        assert_eq!(producer.commit().await, Err(TransactionError::Fenced));
        fixture.commit(successor, "four").await;
        assert_reads(&mut fixture.consumer("classic", &[]), &["one", "two", "three", "four"]).await;
    }
}

#[tokio::test]
async fn a_v2_producer_can_abort_a_transaction_that_timed_out() {
    let fixture = Fixture::new("timeout".to_owned()).await;
    let producer = &mut fixture.producer(V2, Duration::from_secs(1)).await;
    // On a loaded machine the timeout may already refuse the record.
    let _ = fixture.write(producer, "late").await;
    let mut admin = Admin::new(&fixture.bootstrap, Options::default(), LIMIT);
    while admin.describe_transaction(&fixture.name).await.expect("known").1.transaction_state.as_str() == "Ongoing" {
        sleep(POLL).await;
    }
    assert!(matches!(producer.commit().await, Err(TransactionError::Abortable(_))));
    producer.abort().await.expect("aborted");
    assert!(!producer.is_in_transaction());
}

#[tokio::test]
async fn offsets_commit_with_their_transaction_and_only_for_a_member() {
    for (version, protocol) in [(V1, "classic"), (V1, "consumer"), (V2, "classic"), (V2, "consumer")] {
        let fixture = Fixture::new(format!("offsets-{version:?}-{protocol}")).await;
        let producer = &mut fixture.producer(version, LIMIT).await;
        let mut consumer = fixture.consumer(protocol, &[]);
        fixture.commit(producer, "one").await;
        for commits in [false, true] {
            assert_reads(&mut consumer, &["one"]).await;
            let group = consumer.group_metadata().expect("a member");
            producer.send_offsets(consumer.positions(), &group).await.expect("sent");
            if commits { producer.commit().await } else { producer.abort().await }.expect("ended");
            consumer.seek_to_committed();
        }
        fixture.commit(producer, "two").await;
        assert_reads(&mut consumer, &["two"]).await;

        let offsets = consumer.positions();
        let group = consumer.group_metadata().expect("a member");
        consumer.close().await.expect("closed");
        assert!(matches!(producer.send_offsets(offsets, &group).await, Err(TransactionError::Abortable(_))));
        producer.abort().await.expect("aborted");
    }
}

/// Commits on revocation, and records what it finds committed on assignment.
#[derive(Default)]
struct Handover {
    revoked: usize,
    inherited: Vec<String>,
}

impl RebalanceListener for Handover {
    type Error = ConsumeError;

    async fn on_assigned(
        &mut self,
        consumer: &mut Consumer,
        partitions: &[TopicPartition],
    ) -> Result<(), ConsumeError> {
        self.inherited.extend(consumer.committed(partitions).await?.into_values().map(|committed| committed.metadata));
        Ok(())
    }

    async fn on_revoked(&mut self, consumer: &mut Consumer, partitions: &[TopicPartition]) -> Result<(), ConsumeError> {
        self.revoked += partitions.len();
        let committed = OffsetAndMetadata { offset: Offset(0), metadata: "handed over".to_owned() };
        let offsets: Vec<_> = partitions.iter().map(|partition| (partition.clone(), committed.clone())).collect();
        consumer.commit_offsets(offsets).await
    }
}

#[tokio::test]
async fn the_next_owner_sees_what_was_committed_on_revocation() {
    for (protocol, revoked) in [("classic", 2), ("consumer", 1)] {
        let fixture = Fixture::new(format!("handover-{protocol}")).await;
        let mut members = [(); 2].map(|()| (fixture.consumer(protocol, &[]), Handover::default()));
        assert_eq!(
            members[0].0.poll_event(LIMIT).await.expect("polled"),
            ConsumerEvent::Assigned(fixture.partitions())
        );
        let deadline = Instant::now() + LIMIT;
        while members.iter().any(|(consumer, _)| consumer.assignment().count() != 1) {
            assert!(Instant::now() < deadline, "the group does not balance");
            for (consumer, listener) in &mut members {
                consumer.poll_with(POLL, listener).await.expect("polled");
            }
        }
        assert_eq!(members[0].1.revoked, revoked);
        assert_eq!(members[1].1.inherited, ["handed over"]);
    }
}

#[tokio::test]
async fn a_static_member_returns_to_its_automatically_committed_offsets() {
    let fixture = Fixture::new("static".to_owned()).await;
    let producer = &mut fixture.producer(V2, LIMIT).await;
    for value in ["one", "two"] {
        fixture.commit(producer, value).await;
        let mut consumer = fixture.consumer("consumer", &[("group.instance.id", "a"), ("enable.auto.commit", "true")]);
        assert_reads(&mut consumer, &[value]).await;
        consumer.close().await.expect("closed");
    }
}

#[tokio::test]
async fn a_member_that_stops_polling_loses_its_partitions_and_joins_again() {
    let fixture = Fixture::new("stalled".to_owned()).await;
    let mut consumer = fixture.consumer("consumer", &[("max.poll.interval.ms", "1500")]);
    let assigned = ConsumerEvent::Assigned(fixture.partitions());
    assert_eq!(consumer.poll_event(LIMIT).await.expect("polled"), assigned);
    // Commits succeed until the heartbeat task has left the group.
    consumer.seek(fixture.partitions().remove(0), Start::Offset(Offset(0)));
    let removed = async {
        while consumer.commit().await.is_ok() {
            sleep(POLL).await;
        }
    };
    tokio::time::timeout(LIMIT, removed).await.expect("the member is removed");
    assert_eq!(consumer.poll_event(LIMIT).await.expect("polled"), ConsumerEvent::Lost(fixture.partitions()));
    assert_eq!(consumer.poll_event(LIMIT).await.expect("polled"), assigned);
}
