//! Both ends of the call in which a coordinator asks a broker about readers, writers and stopped groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use vltava_history::Client;
use vltava_history::findings::groups::{self, Answers, MAX_ASKED_PARTITIONS, MAX_ASKED_TOPICS, Questions};
use vltava_host::{clock, task};
use vltava_metadata::ClusterImage;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress, NodeChannel};
use vltava_peer::readers::{self, CommittedOffset, Log, Reads, Request, Response, StoppedGroup, Writer};
use vltava_peer::{CallError, Plane};
use vltava_types::{BrokerId, Offset, PartitionIndex, TopicPartition};

use crate::Broker;
use crate::config::ReplicaSelector;
use crate::metrics::clients::Selection;
use crate::peer_calls::check_cluster;

/// The most writers of one topic that a broker names.
const MAX_WRITERS: usize = 100;

/// Answers a coordinator, which may be this broker.
#[doc(hidden)]
pub async fn describe(broker: Arc<Broker>, request: Request) -> Result<Response, CallError> {
    check_cluster(&broker, &request.cluster_id)?;
    if BrokerId(request.recipient_id) != broker.node_id {
        return Err(CallError::Refused("the request is addressed to another broker".to_owned()));
    }
    let topics = request.written_topics.len().max(request.abandoned_topics.len());
    if request.partitions.len() > MAX_ASKED_PARTITIONS || topics > MAX_ASKED_TOPICS {
        return Err(CallError::Refused("too many partitions or topics at once".to_owned()));
    }
    let answer = move || {
        let image = broker.image();
        let stopped_groups = broker.group_lags.watcher.stopped_groups(&request.abandoned_topics);
        Response {
            partitions: reads(&broker, &image, &request.partitions),
            writers: request.written_topics.iter().flat_map(|topic| writers(&broker, &image, topic)).collect(),
            stopped_groups: stopped_groups.into_iter().map(write_stopped_group).collect(),
        }
    };
    Ok(task::blocking(answer).await)
}

/// Asks all brokers at once. One that fails, or is of an older release, only leaves the answers partial.
pub(super) async fn ask(broker: &Arc<Broker>, questions: &Questions) -> Answers {
    let image = broker.image();
    let calls = plan(broker, &image, questions).into_iter().map(|(id, indexes)| {
        let request = request(&image, id, questions, &indexes);
        let address = image.broker(id).map(|other| NodeAddress::new(id, &other.peer));
        async move {
            let response = if id == broker.node_id {
                describe(Arc::clone(broker), request).await
            } else {
                readers::describe(NodeChannel::new(&address?, Plane::Data), request, FIRST_CALL_TIMEOUT).await
            };
            Some((indexes, response.ok()?))
        }
    });
    let mut answers = Answers::default();
    let mut by_question = BTreeMap::<usize, Vec<groups::Reader>>::new();
    for outcome in join_all(Vec::from_iter(calls)).await {
        let Some((indexes, response)) = outcome else {
            answers.is_partial = true;
            continue;
        };
        for (index, Reads { log, readers }) in indexes.into_iter().zip(response.partitions) {
            by_question.entry(index).or_default().extend(readers.iter().map(read_reader));
            if let Some(Log { start_offset: log_start_offset, readable_end, record_offset }) = log {
                let reads = groups::Reads { log_start_offset, readable_end, record_offset, readers: vec![] };
                answers.partitions.insert(index, reads);
            }
        }
        answers.writers.extend(response.writers.into_iter().map(read_writer));
        answers.stopped_groups.extend(response.stopped_groups.into_iter().map(read_stopped_group));
    }
    for (index, reads) in &mut answers.partitions {
        reads.readers = by_question.remove(index).unwrap_or_default();
    }
    answers
}

/// The brokers to ask, each with the indexes of its questions about partitions.
fn plan(broker: &Broker, image: &ClusterImage, questions: &Questions) -> BTreeMap<BrokerId, Vec<usize>> {
    let mut plan = BTreeMap::<BrokerId, Vec<usize>>::new();
    if !questions.written_topics.is_empty() || !questions.abandoned_topics.is_empty() {
        plan.extend(image.brokers.keys().map(|id| (*id, vec![])));
    }
    let has_follower_reads = broker.config.replication.replica_selector == ReplicaSelector::RackAware;
    for (index, question) in questions.partitions.iter().enumerate() {
        let topic = image.topic_by_name(&question.partition.topic);
        let Some(state) = topic.and_then(|topic| topic.partition(PartitionIndex(question.partition.index))) else {
            continue;
        };
        for id in state.replicas.iter().filter(|id| has_follower_reads || state.leader == Some(**id)) {
            plan.entry(*id).or_default().push(index);
        }
    }
    plan.retain(|id, _| image.is_live(*id));
    plan
}

fn request(image: &ClusterImage, recipient: BrokerId, questions: &Questions, indexes: &[usize]) -> Request {
    let partitions = indexes.iter().map(|index| &questions.partitions[*index]).map(|question| readers::Partition {
        topic: question.partition.topic.to_string(),
        index: question.partition.index,
        client: Some(write_client(question.consumer.client.clone())),
        offset: question.offset,
    });
    Request {
        cluster_id: image.cluster_id.clone(),
        recipient_id: recipient.value(),
        partitions: partitions.collect(),
        written_topics: questions.written_topics.iter().map(ToString::to_string).collect(),
        abandoned_topics: questions.abandoned_topics.iter().map(ToString::to_string).collect(),
    }
}

fn reads(broker: &Broker, image: &ClusterImage, asked: &[readers::Partition]) -> Vec<Reads> {
    let id = |asked: &readers::Partition| {
        Some(TopicPartition { topic_id: image.topic_id(&asked.topic)?, partition: PartitionIndex(asked.index) })
    };
    let log = |asked: &readers::Partition| {
        let partition = broker.replicas.partition(id(asked)?)?;
        Some(Log {
            readable_end: partition.readable_end()?.value(),
            start_offset: partition.log_start_offset().value(),
            record_offset: asked.offset.and_then(|offset| partition.data_offset_at(Offset(offset))).map(Offset::value),
        })
    };
    let wanted = Vec::from_iter(asked.iter().map(|asked| asked.client.as_ref().zip(id(asked))));
    let readers = broker.group_lags.watcher.fetches.readers(&wanted, clock::now().value());
    asked.iter().zip(readers).map(|(asked, readers)| Reads { log: log(asked), readers }).collect()
}

fn writers(broker: &Broker, image: &ClusterImage, topic: &str) -> Vec<Writer> {
    let Some(topic_id) = image.topic_id(topic) else { return vec![] };
    let selection = Selection { principal: None, topic: Some(topic_id), topic_name: &|_| None, advertised: &|_| None };
    let mut clients = broker.counters.clients.report(&selection).clients;
    clients.retain(|client| client.per_second.records_in > 0.0);
    clients.sort_by(|a, b| b.per_second.records_in.total_cmp(&a.per_second.records_in));
    let writers = clients.into_iter().take(MAX_WRITERS).map(|client| Writer {
        topic: topic.to_owned(),
        client: Some(readers::Client { id: client.client_id, address: client.address }),
        user: format!("User:{}", client.user),
        records_per_second: client.per_second.records_in,
    });
    writers.collect()
}

fn write_client(client: Client) -> readers::Client {
    readers::Client { id: client.client_id, address: client.address }
}

fn read_client(client: Option<readers::Client>, user: String) -> Client {
    let readers::Client { id: client_id, address } = client.unwrap_or_default();
    Client { user, address, client_id }
}

fn write_stopped_group(group: groups::StoppedGroup) -> StoppedGroup {
    let groups::StoppedGroup { group_id, topic, client, idle_ms, offsets } = group;
    let offsets = offsets.into_iter().map(|(partition, offset)| CommittedOffset { partition, offset }).collect();
    StoppedGroup { group_id, topic, client: Some(write_client(client)), idle_ms, offsets }
}

fn read_stopped_group(group: StoppedGroup) -> groups::StoppedGroup {
    let StoppedGroup { group_id, topic, client, idle_ms, offsets } = group;
    let offsets = offsets.into_iter().map(|committed| (committed.partition, committed.offset)).collect();
    groups::StoppedGroup { group_id, topic, client: read_client(client, String::new()), idle_ms, offsets }
}

fn read_writer(Writer { topic, client, user, records_per_second }: Writer) -> groups::Writer {
    groups::Writer { topic, client: read_client(client, user), records_per_second }
}

const fn read_reader(reader: &readers::Reader) -> groups::Reader {
    let readers::Reader { is_connected, first_offset, age_ms, run_start, run_end, run_started_ms, is_rewind } = *reader;
    groups::Reader { is_connected, first_offset, age_ms, run_start, run_end, run_started_ms, is_rewind }
}
