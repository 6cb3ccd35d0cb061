//! Transactions on the wire, with the errors of each request version.

use vltava_metadata::MetadataRecord;
use vltava_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use vltava_protocol::messages::{
    AddPartitionsToTxnRequest, CreatePartitionsRequest, EndTxnRequest, FindCoordinatorRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
};

use super::*;

const PROPERTIES: &[(&str, &str)] = &[("transaction.state.log.num.partitions", "1")];
const TIMEOUT: Duration = Duration::from_secs(20);

/// A producer with the transactional id `tx` that writes to `t-0`. Its methods return the name of the error code.
struct Producer {
    connection: Connection,
    id: i64,
    epoch: i16,
}

async fn start() -> (TestBroker, Producer) {
    let broker = TestBroker::start(PROPERTIES).await;
    broker.create_topic("t", 1).await;
    let producer = Producer::init(&broker, 60_000).await;
    (broker, producer)
}

fn find_coordinator() -> FindCoordinatorRequest {
    make!(FindCoordinatorRequest { key: "tx".into(), key_type: 1 })
}

fn init_request(transaction_timeout_ms: i32) -> InitProducerIdRequest {
    make!(InitProducerIdRequest { transactional_id: Some("tx".into()), transaction_timeout_ms })
}

impl Producer {
    async fn init(broker: &TestBroker, timeout_ms: i32) -> Self {
        let mut connection = broker.connect().await;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            connection.call(3, &find_coordinator()).await.expect("an answer");
            let response = connection.call(4, &init_request(timeout_ms)).await.expect("an answer");
            if response.error_code == 0 {
                return Self { connection, id: response.producer_id, epoch: response.producer_epoch };
            }
            assert!(Instant::now() < deadline, "{response:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn add(&mut self, version: i16, partitions: &[i32]) -> Vec<String> {
        let request = make!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "tx".into(),
            v3_and_below_producer_id: self.id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![make!(AddPartitionsToTxnTopic {
                name: "t".into(),
                partitions: partitions.into()
            })],
        });
        let response = self.connection.call(version, &request).await.expect("an answer");
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        results.iter().map(|result| error_name(result.partition_error_code)).collect()
    }

    async fn produce(&mut self, version: i16, sequence: i32) -> String {
        let mut batch = BatchBuilder::new()
            .producer(ProducerId(self.id), ProducerEpoch(self.epoch), Sequence(sequence))
            .transactional();
        batch.append(vltava_host::clock::now(), None, Some(b"v"), &[]);
        let mut request = produce_request("t", -1, batch.build());
        request.transactional_id = Some("tx".into());
        let response = self.connection.call(version, &request).await.expect("an answer");
        let partition = &response.responses[0].partition_responses[0];
        format!("{} at {}", error_name(partition.error_code), partition.base_offset)
    }

    async fn end(&mut self, version: i16, committed: bool) -> String {
        let producer_id = self.id;
        let producer_epoch = self.epoch;
        let request = make!(EndTxnRequest { transactional_id: "tx".into(), producer_id, producer_epoch, committed });
        let response = self.connection.call(version, &request).await.expect("an answer");
        self.epoch = self.epoch.max(response.producer_epoch);
        error_name(response.error_code)
    }

    async fn write_abort_marker(&mut self, producer_epoch: i16) -> String {
        let topics = vec![make!(WritableTxnMarkerTopic { name: "t".into(), partition_indexes: vec![0] })];
        let markers = vec![make!(WritableTxnMarker { producer_id: self.id, producer_epoch, topics })];
        let response = self.connection.call(1, &make!(WriteTxnMarkersRequest { markers })).await.expect("an answer");
        error_name(response.markers[0].topics[0].partitions[0].error_code)
    }

    /// Waits for this last stable offset, and returns the first offsets of the aborted transactions below it.
    async fn aborted_below(&mut self, last_stable_offset: i64) -> Vec<i64> {
        let partitions = vec![make!(FetchPartition { partition_max_bytes: 1 << 20 })];
        let topics = vec![make!(FetchTopic { topic: "t".into(), partitions })];
        let request = make!(FetchRequest { isolation_level: 1, topics });
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.connection.call(11, &request).await.expect("an answer");
            let data = &response.responses[0].partitions[0];
            if data.last_stable_offset == last_stable_offset {
                let batches = vltava_protocol::batch::batches(data.records.as_ref().expect("records"));
                assert_eq!(batches.count() as i64, last_stable_offset, "exactly the stable batches are served");
                return data.aborted_transactions.iter().flatten().map(|aborted| aborted.first_offset).collect();
            }
            assert!(Instant::now() < deadline, "{data:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test]
async fn a_classic_producer_writes_only_to_partitions_of_its_open_transaction() {
    let (_broker, mut producer) = start().await;
    assert_eq!(producer.add(3, &[0, 1]).await, ["OPERATION_NOT_ATTEMPTED", "UNKNOWN_TOPIC_OR_PARTITION"]);
    assert_eq!(producer.produce(10, 0).await, "INVALID_TXN_STATE at -1");
    assert_eq!(producer.add(3, &[0]).await, ["NONE"]);
    assert_eq!(producer.produce(10, 0).await, "NONE at 0");
    assert_eq!(producer.end(3, false).await, "NONE");
    assert_eq!(producer.aborted_below(2).await, [0]);
    assert_eq!(producer.produce(11, 1).await, "TRANSACTION_ABORTABLE at -1");
}

#[tokio::test]
async fn v2_transactions_follow_each_other_without_retries_and_survive_a_restart() {
    let (broker, mut producer) = start().await;
    assert_eq!(producer.produce(12, 1).await, "OUT_OF_ORDER_SEQUENCE_NUMBER at -1");
    for (offset, is_commit) in [(0, true), (2, false), (4, true)] {
        assert_eq!(producer.produce(12, 0).await, format!("NONE at {offset}"));
        assert_eq!(producer.end(5, is_commit).await, "NONE");
    }
    assert_eq!((producer.epoch, producer.produce(12, 0).await.as_str()), (3, "NONE at 6"));
    let broker = broker.restart(PROPERTIES).await;
    producer.connection = broker.connect().await;
    assert_eq!(producer.aborted_below(6).await, [2]);
    assert_eq!(Producer::init(&broker, 60_000).await.id, producer.id);
    assert_eq!(producer.aborted_below(8).await, [2, 6]);
}

#[tokio::test]
async fn a_fenced_producer_gets_the_error_of_its_version() {
    let (broker, mut zombie) = start().await;
    Producer::init(&broker, 60_000).await;
    for (version, error) in [(1, "INVALID_PRODUCER_EPOCH"), (2, "PRODUCER_FENCED")] {
        assert_eq!(zombie.add(version, &[0]).await, [error]);
        assert_eq!(zombie.end(version, true).await, error);
        assert_eq!(zombie.produce(10 + version, 0).await, "INVALID_PRODUCER_EPOCH at -1");
    }
}

#[tokio::test]
async fn a_transaction_that_times_out_gets_its_markers() {
    let (broker, _) = start().await;
    let mut producer = Producer::init(&broker, 1).await;
    assert_eq!(producer.add(3, &[0]).await, ["NONE"]);
    assert!(producer.aborted_below(1).await.is_empty());
    assert_eq!(producer.produce(10, 0).await, "INVALID_PRODUCER_EPOCH at -1");
    assert_eq!(producer.end(3, true).await, "PRODUCER_FENCED");
}

#[tokio::test]
async fn a_transaction_completes_although_its_topic_is_deleted() {
    let (broker, mut producer) = start().await;
    assert_eq!(producer.produce(12, 0).await, "NONE at 0");
    let delete = make!(DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 5000 });
    assert_eq!(producer.connection.call(4, &delete).await.expect("an answer").responses[0].error_code, 0);
    assert_eq!(producer.end(5, true).await, "NONE");
    assert_eq!(Producer::init(&broker, 60_000).await.epoch, 2);
}

#[tokio::test]
async fn an_operator_finds_and_aborts_a_transaction() {
    let (_broker, mut producer) = start().await;
    assert_eq!(producer.produce(12, 0).await, "NONE at 0");
    let pattern = |pattern: &str| make!(ListTransactionsRequest { transactional_id_pattern: Some(pattern.into()) });
    let state = |state: &str| make!(ListTransactionsRequest { state_filters: vec![state.into()] });
    for (request, expected) in [
        (state("Ongoing"), ("NONE", 1, 0)),
        (state("Dead"), ("NONE", 0, 0)),
        (state("ongoing"), ("NONE", 0, 1)),
        (pattern("t."), ("NONE", 1, 0)),
        (pattern("t"), ("NONE", 0, 0)),
        (pattern("t)(x"), ("INVALID_REGULAR_EXPRESSION", 0, 0)),
        (make!(ListTransactionsRequest { producer_id_filters: vec![producer.id + 1] }), ("NONE", 0, 0)),
        (make!(ListTransactionsRequest { duration_filter: 600_000 }), ("NONE", 0, 0)),
    ] {
        let listed = producer.connection.call(2, &request).await.expect("an answer");
        let error = error_name(listed.error_code);
        assert_eq!((error.as_str(), listed.transaction_states.len(), listed.unknown_state_filters.len()), expected);
    }
    assert_eq!(producer.write_abort_marker(-1).await, "INVALID_REQUEST");
    assert_eq!(producer.write_abort_marker(0).await, "NONE");
    assert_eq!(producer.aborted_below(2).await, [0]);
}

#[tokio::test]
async fn the_state_topic_keeps_its_number_of_partitions() {
    let (_broker, mut producer) = start().await;
    let topics = vec![make!(CreatePartitionsTopic { name: "__transaction_state".into(), count: 2, assignments: None })];
    let response = producer.connection.call(3, &make!(CreatePartitionsRequest { topics, timeout_ms: 5000 })).await;
    assert_eq!(error_name(response.expect("an answer").results[0].error_code), "INVALID_PARTITIONS");
}

#[tokio::test]
async fn nothing_is_written_before_the_feature_is_finalized() {
    const REFUSED: &str = "TRANSACTIONAL_ID_AUTHORIZATION_FAILED";
    let broker = TestBroker::start(PROPERTIES).await;
    broker.controller.commit(&[MetadataRecord::FeatureLevel { name: "transaction.version".to_owned(), level: 0 }]);
    broker.create_topic("t", 1).await;
    let mut producer = Producer { connection: broker.connect().await, id: 1, epoch: 0 };
    let found = producer.connection.call(3, &find_coordinator()).await.expect("an answer");
    assert_eq!(error_name(found.error_code), REFUSED);
    assert!(found.error_message.is_some_and(|message| message.contains("vltava features upgrade")));
    let initialized = producer.connection.call(4, &init_request(1)).await.expect("an answer");
    assert_eq!(error_name(initialized.error_code), REFUSED);
    assert_eq!(producer.add(3, &[0]).await, [REFUSED]);
    assert_eq!(producer.produce(12, 0).await, format!("{REFUSED} at -1"));
    assert_eq!([producer.end(5, false).await, producer.write_abort_marker(0).await], [REFUSED; 2]);
    assert_eq!(broker.broker.image().topics.len(), 1);
    assert_eq!(broker.broker.replicas.partitions()[0].log_end_offset(), Offset(0));
}
