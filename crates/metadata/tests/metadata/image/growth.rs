//! Ten times the objects cost at most 15 times as much to create one at a time, while readers hold the earlier images.
//!
//! Cost is counted in allocated bytes, which do not depend on the machine's load.

use std::collections::BTreeMap;

use vltava_acl::{AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType};
use vltava_metadata::controller::security::{QuotaAlteration, ScramAlteration};
use vltava_metadata::controller::{
    AlterConfigs, ConfigOperation, Controller, ControllerConfig, ControllerRequest as Request, CreateTopic,
    CreateTopics, TopicSelector,
};
use vltava_metadata::quotas::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
use vltava_metadata::scram::{ScramCredential, ScramMechanism};
use vltava_metadata::{BrokerRegistration, ClusterImage, ConfigResource, Endpoint, MetadataRecord};
use vltava_types::{BrokerEpoch, BrokerId, IncarnationId, TopicId, Uuid};

struct Cluster {
    controller: Controller,
    image: ClusterImage,
}

impl Cluster {
    fn new() -> Self {
        let mut controller = Controller::new(ControllerConfig::default());
        let mut image = ClusterImage::default();
        image.replay_all(&controller.form_cluster(&image, "cluster"));
        image.replay(&MetadataRecord::RegisterBroker(BrokerRegistration {
            broker_id: BrokerId(1),
            broker_epoch: BrokerEpoch(1),
            incarnation_id: IncarnationId::ZERO,
            listeners: BTreeMap::new(),
            peer: Endpoint { host: "localhost".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() },
            rack: None,
            log_dirs: vec![],
            is_broker: true,
            fenced: false,
            in_controlled_shutdown: false,
        }));
        controller.on_elected(&image, 0);
        Self { controller, image }
    }

    /// Returns whether the request changed anything.
    fn commit(&mut self, request: &Request) -> bool {
        let records = self.controller.handle(&self.image, request, 0).records;
        let mut next = self.image.clone();
        next.replay_all(&records);
        self.image = next;
        !records.is_empty()
    }
}

/// Sends each of `requests` for each object, in phases.
fn check_linear(requests: &[fn(u32) -> Request]) {
    let [usual, tenfold] = [300, 3000].map(|size| {
        let mut cluster = Cluster::new();
        let all = requests.iter().flat_map(|request| (0..size).map(request));
        allocation_counter::measure(|| all.for_each(|it| assert!(cluster.commit(&it), "refused: {it:?}"))).bytes_total
    });
    assert!(tenfold <= 15 * usual, "ten times the objects allocate {tenfold} bytes instead of {usual}");
}

fn create_topic(name: String, index: u32) -> Request {
    let topic = CreateTopic {
        name,
        topic_id: TopicId(Uuid((u128::from(index) + 1).to_le_bytes())),
        partition_count: 1,
        replication_factor: 1,
        assignments: BTreeMap::new(),
        configs: BTreeMap::from([("retention.ms".to_owned(), "1000".to_owned())]),
        clamp_replication_factor: false,
    };
    Request::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false })
}

fn delete_topic(name: String) -> Request {
    Request::DeleteTopics { topics: vec![TopicSelector::Name(name)] }
}

#[test]
fn topics() {
    check_linear(&[
        |index| create_topic(format!("shop.orders_{index}"), index),
        |index| delete_topic(format!("shop.orders_{index}")),
    ]);
}

#[test]
fn a_name_collides_only_while_the_other_topic_exists() {
    let mut cluster = Cluster::new();
    let Request::CreateTopics(validated) = create_topic("a_b".to_owned(), 0) else { unreachable!("it creates") };
    assert!(!cluster.commit(&Request::CreateTopics(CreateTopics { validate_only: true, ..validated })));
    assert!(cluster.commit(&create_topic("a.b".to_owned(), 1)));
    assert!(!cluster.commit(&create_topic("a_b".to_owned(), 2)));
    assert!(cluster.commit(&delete_topic("a.b".to_owned())));
    assert!(cluster.commit(&create_topic("a_b".to_owned(), 3)));
}

#[test]
fn configs() {
    check_linear(&[|index| {
        let set = ConfigOperation::Set { name: "consumer.session.timeout.ms".to_owned(), value: "50000".to_owned() };
        let resources = vec![(ConfigResource::Group(format!("group-{index}")), vec![set])];
        Request::AlterConfigs(AlterConfigs { resources, replace_all: false, validate_only: false })
    }]);
}

#[test]
fn acls() {
    let create = |index| {
        Request::CreateAcls(vec![AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: format!("topic-{index}"),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }])
    };
    let delete = |index| {
        let resource_type = Some(ResourceType::Topic);
        let resource_name = Some(format!("topic-{index}"));
        Request::DeleteAcls(vec![AclFilter { resource_type, resource_name, ..AclFilter::default() }])
    };
    check_linear(&[create, delete]);
}

#[test]
fn scram_users() {
    check_linear(&[|index| {
        let credential =
            ScramCredential { salt: vec![1; 16], iterations: 4096, stored_key: vec![2; 32], server_key: vec![3; 32] };
        Request::AlterScramCredentials(vec![ScramAlteration {
            user: format!("user-{index}"),
            mechanism: Some(ScramMechanism::Sha256),
            credential: Some(credential),
        }])
    }]);
}

#[test]
fn quotas() {
    check_linear(&[|index| {
        let entity = QuotaEntity { user: EntityName::Named(format!("user-{index}")), client_id: EntityName::Absent };
        let changes = BTreeMap::from([(QuotaKey::ProducerByteRate, Some(QuotaValue(1024.0)))]);
        Request::AlterClientQuotas { alterations: vec![QuotaAlteration { entity, changes }], validate_only: false }
    }]);
}
