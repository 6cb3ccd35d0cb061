use std::sync::Arc;

use vltava_acl::{AclBinding, AclFilter, PatternFilter};
use vltava_types::ErrorCode;

use super::*;
use crate::codec::{decode_records_strictly, encode_records};
use crate::controller::{Controller, ControllerConfig, ControllerRequest as Request, ControllerResponse as Response};
use crate::quotas::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
use crate::record::MetadataRecord;
use crate::scram::{ScramCredential, ScramMechanism};

struct Cluster(ClusterImage);

impl Cluster {
    fn new() -> Self {
        let mut image = ClusterImage::default();
        image.replay_all(&Controller::new(ControllerConfig::default()).form_cluster(&image, "cluster"));
        Self(image)
    }

    /// Commits a request's records, restarts from a snapshot, and returns the error code of each result.
    fn call(&mut self, request: Request) -> Result<Vec<ErrorCode>, ControllerError> {
        let decision = Controller::new(ControllerConfig::default()).handle(&self.0, &request, 0);
        self.0.replay_all(&decision.records);
        let mut restored = ClusterImage::default();
        restored.replay_all(&decode_records_strictly(&encode_records(&self.0.to_records())).expect("a snapshot"));
        assert_eq!(restored, self.0);
        let code = |result: Result<(), ControllerError>| result.map_or_else(|error| error.code, |()| ErrorCode::None);
        Ok(match decision.response {
            Response::CreateAcls(all) | Response::AlterClientQuotas(all) => all?.1.into_iter().map(code).collect(),
            Response::AlterScramCredentials(all) => all?.1.into_iter().map(|(_, result)| code(result)).collect(),
            Response::DeleteAcls(all) => all?.1.concat().iter().map(|_| ErrorCode::None).collect(),
            Response::StoreInitialUsers(stored) => stored?.1.then_some(ErrorCode::None).into_iter().collect(),
            other => panic!("unexpected {other:?}"),
        })
    }

    fn iterations(&self, user: &str) -> Option<i32> {
        self.0.scram_credentials.get(user, ScramMechanism::Sha256).map(|credential| credential.iterations)
    }
}

const OK: ErrorCode = ErrorCode::None;

fn acl(topic: &str) -> AclBinding {
    AclBinding::from_codes(2, topic, 3, "User:alice", "*", 3, 3).expect("a valid ACL")
}

fn credential(iterations: i32) -> ScramCredential {
    ScramCredential { salt: vec![201; 16], iterations, stored_key: vec![202; 32], server_key: vec![203; 32] }
}

fn scram(user: &str, iterations: Option<i32>) -> ScramAlteration {
    let user = user.to_owned();
    let mechanism = Some(ScramMechanism::Sha256);
    ScramAlteration { user, mechanism, credential: iterations.map(credential) }
}

fn initial(users: &[&str]) -> Request {
    let each = users.iter().map(|user| ((*user).to_owned(), ScramMechanism::Sha256, credential(4096)));
    Request::StoreInitialUsers(each.collect())
}

fn quota(key: QuotaKey, value: Option<f64>, validate_only: bool) -> Request {
    let entity = QuotaEntity { user: EntityName::Default, client_id: EntityName::Named("app".to_owned()) };
    let alterations = vec![QuotaAlteration { entity, changes: [(key, value.map(QuotaValue))].into() }];
    Request::AlterClientQuotas { alterations, validate_only }
}

#[test]
fn nothing_is_stored_before_the_feature_is_finalized() {
    let mut cluster = Cluster(ClusterImage::default());
    for request in [
        Request::CreateAcls(vec![acl("a")]),
        Request::DeleteAcls(vec![AclFilter::default()]),
        Request::AlterScramCredentials(vec![scram("alice", Some(4096))]),
        initial(&["admin"]),
        quota(QuotaKey::ProducerByteRate, Some(1.0), false),
    ] {
        assert!(cluster.call(request).unwrap_err().message.contains("`vltava features upgrade`"));
    }
    assert_eq!(cluster.0, ClusterImage::default());
}

#[test]
fn acls_are_created_once_and_deleted_by_filter() {
    let mut cluster = Cluster::new();
    let invalid = AclBinding { principal: "alice".to_owned(), ..acl("c") };
    let acls = vec![acl("a"), acl("a"), invalid, acl(&"x".repeat(MAX_NAME_BYTES + 1)), acl("b"), acl("*"), acl("ab")];
    let refused = ErrorCode::InvalidRequest;
    assert_eq!(cluster.call(Request::CreateAcls(acls)), Ok(vec![OK, OK, refused, refused, OK, OK, OK]));
    assert_eq!(cluster.0.acls.len(), 4);
    let applying_to_a = AclFilter { pattern_type: PatternFilter::Match, ..acl("a").into() };
    assert_eq!(cluster.call(Request::DeleteAcls(vec![acl("a").into(), applying_to_a])), Ok(vec![OK; 3]));
    assert_eq!(cluster.0.acls.iter().collect::<Vec<_>>(), [&acl("ab"), &acl("b")]);
}

#[test]
fn a_request_beyond_a_limit_changes_nothing() {
    let mut cluster = Cluster::new();
    let acls: Vec<_> = (0..=MAX_CHANGES_PER_REQUEST).map(|number| acl(&number.to_string())).collect();
    assert_eq!(cluster.call(Request::CreateAcls(acls.clone())).unwrap_err().code, ErrorCode::PolicyViolation);
    assert!(cluster.0.acls.is_empty());
    cluster.0.acls = Arc::new(acls.into_iter().collect());
    assert!(cluster.call(Request::DeleteAcls(vec![AclFilter::default()])).is_err());
    assert_eq!(cluster.0.acls.len(), MAX_CHANGES_PER_REQUEST + 1);
}

#[test]
fn each_users_alteration_succeeds_or_fails_alone() {
    let mut cluster = Cluster::new();
    let alterations = vec![
        scram("a", Some(4096)),
        scram("b", Some(4095)),
        scram("c", Some(16_385)),
        scram("d", None),
        scram("e", Some(4096)),
        scram("e", Some(8192)),
        ScramAlteration { mechanism: None, ..scram("f", Some(4096)) },
        ScramAlteration { mechanism: Some(ScramMechanism::Sha512), ..scram("g", Some(4096)) },
    ];
    use ErrorCode::{DuplicateResource, ResourceNotFound, UnacceptableCredential as Bad, UnsupportedSaslMechanism};
    assert_eq!(
        cluster.call(Request::AlterScramCredentials(alterations)),
        Ok(vec![OK, Bad, Bad, ResourceNotFound, DuplicateResource, UnsupportedSaslMechanism, Bad])
    );
    assert_eq!(cluster.0.scram_credentials.users().collect::<Vec<_>>(), ["a"]);
    let shown = format!("{:?} {:?}", cluster.0, cluster.0.to_records());
    assert!(["201", "202", "203"].iter().all(|byte| !shown.contains(byte)), "{shown}");
}

#[test]
fn initial_users_are_stored_once_and_replace_no_user() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.call(Request::AlterScramCredentials(vec![scram("old", Some(5000))])), Ok(vec![OK]));
    assert!(cluster.call(initial(&["admin", ""])).is_err());
    assert_eq!(cluster.call(initial(&[])), Ok(vec![]));
    assert_eq!(cluster.call(initial(&["admin", "gone", "old"])), Ok(vec![OK]));
    assert_eq!(cluster.iterations("gone"), Some(4096));
    let changes = vec![scram("admin", Some(8192)), scram("gone", None)];
    assert_eq!(cluster.call(Request::AlterScramCredentials(changes)), Ok(vec![OK, OK]));
    assert_eq!(cluster.call(initial(&["admin", "gone", "old"])), Ok(vec![]));
    assert_eq!(["admin", "gone", "old"].map(|user| cluster.iterations(user)), [Some(8192), None, Some(5000)]);
}

#[test]
fn quotas_are_positive_finite_numbers() {
    let mut cluster = Cluster::new();
    let bytes = QuotaKey::ProducerByteRate;
    let percentage = QuotaKey::RequestPercentage;
    for (key, value) in [(bytes, 0.0), (bytes, 1.5), (bytes, 1e-9), (bytes, 1e19), (percentage, f64::NAN)] {
        assert_eq!(cluster.call(quota(key, Some(value), false)), Ok(vec![ErrorCode::InvalidRequest]), "{value}");
    }
    assert_eq!(cluster.call(quota(percentage, Some(0.5), true)), Ok(vec![OK]));
    assert!(cluster.0.client_quotas.is_empty());
    assert_eq!(cluster.call(quota(percentage, Some(0.5), false)), Ok(vec![OK]));
    assert_eq!(cluster.0.client_quotas.resolve(percentage, "bob", "app").map(|quota| quota.limit), Some(0.5));
    assert_eq!(cluster.call(quota(percentage, None, false)), Ok(vec![OK]));
    assert!(cluster.0.client_quotas.is_empty());
}

#[test]
fn a_change_copies_only_its_own_collection() {
    let before = Cluster::new().0;
    let mut after = before.clone();
    after.replay(&MetadataRecord::Acl(acl("a")));
    assert!(!Arc::ptr_eq(&before.acls, &after.acls));
    assert!(Arc::ptr_eq(&before.scram_credentials, &after.scram_credentials));
    assert!(Arc::ptr_eq(&before.client_quotas, &after.client_quotas));
}
