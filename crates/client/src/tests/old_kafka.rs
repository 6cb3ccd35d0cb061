//! The clients against a mock with the versions of Kafka 2.8. `tests/cli/test_old_kafka.py` uses real releases.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use expect_test::expect;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use vltava_acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use vltava_host::net::{self, TcpStream};
use vltava_host::task;
use vltava_protocol::frame::{self, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::api_versions_response::ApiVersion;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_protocol::messages::describe_groups_response::DescribedGroup;
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use vltava_protocol::messages::{self as m, ApiVersionsResponse};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use super::LONG;
use crate::admin::{MAX_TIMESTAMP, TransactionFilter};
use crate::network::{Network, Purpose};
use crate::versions::Versions;
use crate::{Admin, AdminError, ApiError, Consumer, ConsumerConfig, GroupProtocol, Options, Security};

/// The newest version of keys 0 to 51 in Kafka 2.8.2 with ZooKeeper.
const NEWEST: [i16; 52] = [
    9, 12, 6, 11, 5, 3, 7, 3, 8, 7, 3, 7, 4, 4, 5, 5, 4, 1, 3, 7, 6, 2, 4, 4, 3, 3, 3, 1, 3, 2, 2, 2, 4, 2, 2, 2, 2, 3,
    2, 2, 2, 2, 2, 2, 1, 0, 0, 0, 1, 1, 0, 0,
];
const CONTROLLER: i32 = 2;

pub(super) fn versions() -> ApiVersionsResponse {
    let apis = (0..).zip(NEWEST).chain([(56, 0), (57, 0), (60, 0), (61, 0)]);
    let api_keys = apis.map(|(api_key, max_version)| make!(ApiVersion { api_key, max_version })).collect();
    make!(ApiVersionsResponse { api_keys })
}

/// Two brokers. The first leads the one partition and coordinates the one group.
#[derive(Clone)]
struct Cluster {
    ports: [i32; 2],
    /// The requests other than ApiVersions and Metadata.
    log: Arc<Mutex<Vec<String>>>,
}

impl Cluster {
    async fn start() -> Self {
        let listeners = [net::bind("127.0.0.1", 0).await.unwrap(), net::bind("127.0.0.1", 0).await.unwrap()];
        let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port().into());
        let cluster = Self { ports, log: Arc::default() };
        for (id, listener) in (1..).zip(listeners) {
            let cluster = cluster.clone();
            task::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    task::spawn(cluster.clone().serve(id, stream));
                }
            });
        }
        cluster
    }

    fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.ports[0])
    }

    async fn admin(&self) -> Admin {
        let mut admin = Admin::new(&self.bootstrap(), Options::default(), LONG);
        admin.reach(|_| ()).await.unwrap();
        admin
    }

    /// Closes the connection on a version that it lacks, as Kafka does.
    async fn serve(self, id: i32, mut stream: TcpStream) {
        while let Ok(length) = stream.read_u32().await {
            let mut request = vec![0; length as usize];
            stream.read_exact(&mut request).await.unwrap();
            let Ok(Incoming::Request { header, .. }) = frame::read_header(Bytes::from(request)) else { return };
            if !matches!(header.api, ApiKey::ApiVersions | ApiKey::Metadata) {
                self.log.lock().push(format!("{} v{} to {id}", header.api.name(), header.version));
            }
            if !Versions::new(&versions()).reach(header.api, header.version) {
                return;
            }
            stream.write_all(&self.respond(&header)).await.unwrap();
        }
    }

    fn respond(&self, header: &Header) -> Bytes {
        macro_rules! answer {
            ($($response:tt)*) => {
                frame::encode_response(header.api, header.version, header.correlation_id, &$($response)*).unwrap()
            };
        }
        let host = || "127.0.0.1".into();
        let brokers = (1..).zip(self.ports);
        match header.api {
            ApiKey::ApiVersions => answer!(versions()),
            ApiKey::Metadata => {
                let brokers =
                    brokers.map(|(node_id, port)| make!(MetadataResponseBroker { node_id, host: host(), port }));
                let partitions = vec![make!(MetadataResponsePartition { leader_id: 1 })];
                let topics = vec![make!(MetadataResponseTopic { name: Some("orders".into()), partitions })];
                answer!(make!(m::MetadataResponse { brokers: brokers.collect(), controller_id: CONTROLLER, topics }))
            }
            ApiKey::DescribeCluster => {
                let brokers = vec![make!(DescribeClusterBroker { broker_id: 1, host: host(), port: self.ports[0] })];
                answer!(make!(m::DescribeClusterResponse { brokers }))
            }
            ApiKey::FindCoordinator => {
                answer!(make!(m::FindCoordinatorResponse { node_id: 1, host: host(), port: self.ports[0] }))
            }
            ApiKey::ListGroups => {
                answer!(make!(m::ListGroupsResponse { groups: vec![make!(ListedGroup { group_id: "app".into() })] }))
            }
            ApiKey::DescribeGroups => {
                let groups = vec![make!(DescribedGroup { group_state: "Dead".into() })];
                answer!(make!(m::DescribeGroupsResponse { groups }))
            }
            ApiKey::OffsetFetch => {
                let partitions = vec![make!(OffsetFetchResponsePartition { committed_offset: 42 })];
                let topics = vec![make!(OffsetFetchResponseTopic { name: "orders".into(), partitions })];
                answer!(make!(m::OffsetFetchResponse { topics }))
            }
            ApiKey::OffsetCommit => answer!(m::OffsetCommitResponse::default()),
            ApiKey::CreateTopics => answer!(m::CreateTopicsResponse::default()),
            ApiKey::DescribeLogDirs => answer!(m::DescribeLogDirsResponse::default()),
            ApiKey::ListOffsets => answer!(m::ListOffsetsResponse::default()),
            ApiKey::AlterPartitionReassignments => answer!(m::AlterPartitionReassignmentsResponse::default()),
            other => panic!("the mock has no response to {other:?}"),
        }
    }
}

fn refusal<T>(outcome: Result<T, AdminError>) -> String {
    let error = outcome.err().expect("a refusal");
    assert!(error.is_unsupported(), "{error}");
    format!("{error}\n")
}

#[tokio::test]
async fn requests_use_older_versions_and_responses_keep_their_meaning() {
    let cluster = Cluster::start().await;
    let mut admin = cluster.admin().await;
    let partition = ("orders".to_owned(), 0);

    assert_eq!(admin.describe_cluster(true).await.unwrap().brokers.len(), 1);
    assert_eq!(admin.describe_topics(&["orders".to_owned()], 100).await.unwrap()[0].partitions[0].leader_id, 1);
    assert_eq!(admin.list_groups(&[], &[]).await.unwrap()[0].group_type.as_str(), "classic");
    assert!(admin.list_groups(&[], &["share".to_owned()]).await.unwrap().is_empty());
    let missing = admin.describe_group("missing").await;
    assert!(matches!(missing, Err(AdminError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. }))));
    assert_eq!(admin.committed_offsets("app").await.unwrap()[&partition].offset, 42);
    admin.commit_offsets("app", &BTreeMap::from([(partition, 1)])).await.unwrap();
    admin.describe_log_dirs(1).await.unwrap();
    admin.describe_features(None).await.unwrap();
    admin.create_topic(CreatableTopic::default()).await.unwrap();
    admin.alter_reassignments(&BTreeMap::new(), true).await.unwrap();

    let mut log = cluster.log.lock().clone();
    log.sort();
    log.dedup();
    expect![[r#"
        AlterPartitionReassignments v0 to 2
        CreateTopics v7 to 2
        DescribeCluster v0 to 1
        DescribeGroups v5 to 1
        DescribeLogDirs v2 to 1
        FindCoordinator v3 to 1
        ListGroups v4 to 1
        OffsetCommit v8 to 1
        OffsetFetch v7 to 1"#]]
    .assert_eq(&log.join("\n"));
}

#[tokio::test]
async fn a_missing_feature_is_named_and_never_sent() {
    let cluster = Cluster::start().await;
    let mut admin = cluster.admin().await;
    let on_user = AclBinding {
        resource_type: ResourceType::User,
        resource_name: "User:bob".to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: Operation::CreateTokens,
        permission: Permission::Allow,
    };
    let refusals = [
        refusal(admin.describe_all_brokers().await),
        refusal(admin.describe_quorum().await),
        refusal(admin.describe_share_group("app").await),
        refusal(admin.list_transactions(&TransactionFilter::default()).await),
        refusal(admin.list_offsets(&BTreeMap::from([(("orders".to_owned(), 0), MAX_TIMESTAMP)])).await),
        refusal(admin.alter_reassignments(&BTreeMap::new(), false).await),
        refusal(admin.create_acls(&[on_user]).await),
    ];
    expect![[r#"
        the broker does not support listing controllers, which needs Kafka 3.7, or fenced brokers, which needs 4.0 (DescribeCluster)
        the broker does not support a metadata quorum, which needs KRaft instead of ZooKeeper (DescribeQuorum)
        the broker does not support queues (share groups), which need Kafka 4.2 (ShareGroupDescribe)
        the broker does not support listing transactions, which needs Kafka 3.0, or 3.8 by duration, or 4.1 by pattern (ListTransactions)
        the broker does not support max-timestamp offsets, which need Kafka 3.0 (ListOffsets)
        the broker does not support moves that must keep the replication factor, which need Kafka 4.1 (AlterPartitionReassignments)
        the broker does not support ACLs on users and their tokens, which need Kafka 3.3 (CreateAcls)
    "#]]
    .assert_eq(&refusals.concat());
    let lookups = ["DescribeCluster v0 to 1", "FindCoordinator v3 to 1"];
    assert!(cluster.log.lock().iter().all(|request| lookups.contains(&request.as_str())));
}

#[tokio::test]
async fn a_consumer_names_the_missing_group_protocol() {
    let mut config = ConsumerConfig::new(&Cluster::start().await.bootstrap());
    config.group_id = Some("app".to_owned());
    let protocol = GroupProtocol::Consumer { remote_assignor: None };
    let mut consumer = Consumer::with_security(config, protocol, Security::default());
    consumer.subscribe(["orders"]).unwrap();
    let error = consumer.poll(LONG).await.unwrap_err().to_string();
    assert!(error.contains("does not support group.protocol=consumer, which needs Kafka 4.0"), "{error}");
}

#[tokio::test]
async fn a_link_negotiates_and_survives_an_unsupported_request() {
    let cluster = Cluster::start().await;
    let network = Network::new(&cluster.bootstrap(), Options::default(), Security::default());
    network.metadata(None, false).await.unwrap();

    // Version 9 would write outside the transaction protocol that version 12 selects.
    let refused = network.submit(1, Purpose::Data, 12, &m::ProduceRequest::default(), LONG).unwrap();
    let served = network.submit(1, Purpose::Data, 7, &m::ListOffsetsRequest::default(), LONG).unwrap();
    assert!(refused.receive().await.unwrap_err().is_unsupported());
    served.receive().await.unwrap();
    assert_eq!(*cluster.log.lock(), ["ListOffsets v6 to 1"]);
}
