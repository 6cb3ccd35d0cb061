//! Keeps each log entry small enough to be sent to a follower. One that is not would block every later commit.
//!
//! A client's request is refused if its records exceed the limit. The controller cannot refuse its own decisions, such as
//! the fencing of a broker with half a million partitions, so those are split.

use vltava_metadata::MetadataRecord;
use vltava_metadata::codec::encode_records;
use vltava_metadata::controller::{ControllerError, ControllerResponse, CreatedTopic};
use vltava_types::{ErrorCode, TopicPartition};

const MIB: usize = 1024 * 1024;

/// An entry takes no further request once its records reach this size.
pub(crate) const BATCH_BYTES: usize = MIB;

/// The limit on the records of one decision.
pub(crate) const MAX_DECISION_BYTES: usize = 62 * MIB;

/// The limit on the records of one entry. The rest of a message is for its envelope.
pub(crate) const MAX_ENTRY_BYTES: usize = BATCH_BYTES + MAX_DECISION_BYTES;
const _: () = assert!(MAX_ENTRY_BYTES + MIB <= vltava_peer::MAX_MESSAGE_BYTES);

/// The response to a request whose records are too large, given the response that it would have had. `None` if the
/// request must not fail.
pub(crate) fn refusal(response: &ControllerResponse) -> Option<ControllerResponse> {
    use ControllerResponse as Response;
    fn all<K: Clone, T>(results: &[(K, Result<T, ControllerError>)]) -> Vec<(K, Result<T, ControllerError>)> {
        results.iter().map(|(key, _)| (key.clone(), Err(too_large()))).collect()
    }
    Some(match response {
        Response::RegisterBroker(_)
        | Response::Heartbeat(_)
        | Response::AlterPartitions(_)
        | Response::AllocateProducerIds(_)
        | Response::UnregisterBroker(_)
        | Response::ChangeVoter(_)
        | Response::ReportFullReplicas(_)
        | Response::ReportLoad(_) => return None,
        Response::CreateTopics(topics) => {
            let refuse = |topic: &CreatedTopic| CreatedTopic { name: topic.name.clone(), result: Err(too_large()) };
            Response::CreateTopics(topics.iter().map(refuse).collect())
        }
        Response::DeleteTopics(results) => Response::DeleteTopics(all(results)),
        Response::CreatePartitions(results) => Response::CreatePartitions(all(results)),
        Response::AlterConfigs(results) => Response::AlterConfigs(all(results)),
        Response::ElectLeaders(results) => Response::ElectLeaders(all(results)),
        Response::AlterPartitionReassignments(results) => Response::AlterPartitionReassignments(all(results)),
        Response::CreateAcls(_) => Response::CreateAcls(Err(too_large())),
        Response::DeleteAcls(_) => Response::DeleteAcls(Err(too_large())),
        Response::AlterScramCredentials(_) => Response::AlterScramCredentials(Err(too_large())),
        Response::StoreInitialUsers(_) => Response::StoreInitialUsers(Err(too_large())),
        Response::AlterClientQuotas(_) => Response::AlterClientQuotas(Err(too_large())),
        Response::AlterIpQuotas(_) => Response::AlterIpQuotas(Err(too_large())),
        Response::ChangeMirror(_) => Response::ChangeMirror(Err(too_large())),
        Response::ChangeRemote(_) => Response::ChangeRemote(Err(too_large())),
        Response::Balancer(_) => Response::Balancer(Err(too_large())),
    })
}

fn too_large() -> ControllerError {
    let message = format!(
        "The request would change more than {} MiB of metadata at once. Split it into smaller requests.",
        MAX_DECISION_BYTES / MIB
    );
    ControllerError { code: ErrorCode::PolicyViolation, message }
}

/// Divides one decision into entries of at most `max_bytes`, between the changes of different partitions.
///
/// A controller can fail after any entry. The records that take a broker out of service therefore come last: until they
/// commit, the next controller finds the same reason to decide again.
pub(crate) fn split(records: &[MetadataRecord], max_bytes: usize) -> Vec<Vec<MetadataRecord>> {
    let (last, first): (Vec<_>, Vec<_>) = records.iter().cloned().partition(ends_service);
    let changes = first.chunk_by(|one, next| partition_of(one).is_some() && partition_of(one) == partition_of(next));
    let mut entries = Vec::<Vec<MetadataRecord>>::new();
    let mut free_bytes = 0;
    for change in changes.chain([last.as_slice()]) {
        let bytes = encode_records(change).len();
        if free_bytes < bytes {
            entries.push(vec![]);
            free_bytes = max_bytes;
        }
        free_bytes = free_bytes.saturating_sub(bytes);
        entries.last_mut().expect("the first change begins an entry").extend_from_slice(change);
    }
    entries.retain(|entry| !entry.is_empty());
    entries
}

fn ends_service(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::BrokerRegistrationChange { fenced, in_controlled_shutdown, .. } => {
            *fenced || *in_controlled_shutdown
        }
        MetadataRecord::RegisterBroker(_) | MetadataRecord::UnregisterBroker { .. } => true,
        _ => false,
    }
}

fn partition_of(record: &MetadataRecord) -> Option<TopicPartition> {
    match record {
        MetadataRecord::PartitionChange(change) => {
            Some(TopicPartition { topic_id: change.topic_id, partition: change.partition })
        }
        MetadataRecord::ElectionState { partition, .. } | MetadataRecord::PlannedElection { partition, .. } => {
            Some(*partition)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use vltava_metadata::controller::{
        Controller, ControllerConfig, ControllerRequest, CreateTopic, CreateTopics, Heartbeat, RegisterBroker,
    };
    use vltava_metadata::{ClusterImage, Endpoint};
    use vltava_types::{BrokerEpoch, BrokerId, DirectoryId, IncarnationId, MetadataOffset, TopicId, Uuid};

    use super::*;

    fn register(id: i32, incarnation: u8) -> ControllerRequest {
        ControllerRequest::RegisterBroker(RegisterBroker {
            broker_id: BrokerId(id),
            cluster_id: String::new(),
            incarnation_id: IncarnationId(Uuid([incarnation; 16])),
            listeners: BTreeMap::new(),
            peer: Endpoint { host: "a".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() },
            rack: None,
            log_dirs: vec![DirectoryId::ZERO],
            is_broker: true,
            previous_broker_epoch: BrokerEpoch::NONE,
            last_broker_epoch: BrokerEpoch::NONE,
        })
    }

    fn heartbeat(image: &ClusterImage, id: i32, want_shutdown: bool) -> ControllerRequest {
        ControllerRequest::Heartbeat(Heartbeat {
            broker_id: BrokerId(id),
            broker_epoch: image.broker(BrokerId(id)).expect("registered").broker_epoch,
            applied: MetadataOffset(100),
            want_fence: false,
            want_shutdown,
            offline_log_dirs: vec![],
            offline_partitions: vec![],
            log_ends: vec![],
            evidence: Default::default(),
            sequence: i64::from(want_shutdown),
            min_insync_replicas: None,
        })
    }

    /// Brokers 1 and 2, with 40 partitions on both.
    fn cluster() -> ClusterImage {
        let mut controller = Controller::new(ControllerConfig::default());
        let mut image = ClusterImage::default();
        image.replay_all(&controller.form_cluster(&image, "cluster"));
        for id in [1, 2] {
            image.replay_all(&controller.handle(&image, &register(id, 1), 0).records);
            image.replay_all(&controller.handle(&image, &heartbeat(&image, id, false), 0).records);
        }
        let topic = CreateTopic {
            name: "a".to_owned(),
            topic_id: TopicId(Uuid([1; 16])),
            partition_count: 40,
            replication_factor: 2,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
            clamp_replication_factor: false,
        };
        let create = ControllerRequest::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
        image.replay_all(&controller.handle(&image, &create, 0).records);
        image
    }

    /// What a new controller decides once the session of broker 1 has expired.
    fn decide(image: &ClusterImage, request: Option<&ControllerRequest>) -> Vec<MetadataRecord> {
        let mut controller = Controller::new(ControllerConfig::default());
        controller.on_elected(image, 0);
        let epoch = image.broker(BrokerId(1)).expect("registered").broker_epoch;
        match request {
            Some(request) => controller.handle(image, request, 60_000).records,
            None => controller.on_broker_down(image, BrokerId(1), epoch),
        }
    }

    #[test]
    fn the_next_controller_completes_a_split_decision() {
        let before = cluster();
        let unregister = ControllerRequest::UnregisterBroker { broker_id: BrokerId(1) };
        for request in [None, Some(register(1, 2)), Some(heartbeat(&before, 1, true)), Some(unregister)] {
            let records = decide(&before, request.as_ref());
            let entries = split(&records, 500);
            assert!(entries.len() > 2, "{request:?}");
            assert!(entries.iter().all(|entry| encode_records(entry).len() <= 500));
            let mut expected = before.clone();
            expected.replay_all(&records);
            for committed in 1..=entries.len() {
                let mut image = before.clone();
                image.replay_all(&entries[..committed].concat());
                if committed < entries.len() {
                    image.replay_all(&decide(&image, request.as_ref()));
                }
                assert_eq!(image.to_records(), expected.to_records(), "{request:?} after {committed} entries");
            }
        }
    }
}
