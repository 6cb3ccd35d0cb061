//! Asks a cluster for the facts, within one time limit. Brokers are asked in parallel, so that one that hangs hides no other.

mod broker;
mod consumers;
mod groups;
mod reports;
mod stopping;
mod transactions;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use vltava_client::admin::{ConfigResourceType, EARLIEST, QuorumState, silent_voters};
use vltava_client::{Admin, AdminError, ApiError, ClientError, Options, Security};
use vltava_host::clock;
use vltava_metadata::configs::ConfigSource;
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use vltava_security::tls::{CertificateInfo, DatedCertificate};
use vltava_types::{ErrorCode, Uuid};

use super::facts::{Broker, Cause, Check, Facts, Gap, PartitionState, Quorum, TopicConfig, Voter};
use crate::balancer;
use crate::balancer::messages::BALANCER;
use crate::lookup::topic_name;
use crate::mirrors::MirrorAdmin;
use crate::mirrors::status::MirrorStatus;
use crate::moves::throttles::{DIRECTORY_RATE, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};
use crate::retention::Retention;
use crate::tiering::{Status, TIERED_STORAGE};

pub use stopping::{check_stop, check_stop_with_racks};

const DESCRIBE_CLUSTER: &str = "Describe on the cluster";
const DESCRIBE_CLUSTER_CONFIGS: &str = "DescribeConfigs on the cluster";
const DESCRIBE_TOPICS: &str = "Describe on all topics";
const DESCRIBE_TOPIC_CONFIGS: &str = "DescribeConfigs on all topics";

const TOPICS_PER_REQUEST: usize = 200;

/// `ConfigSource` on the wire.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;

/// The default of [`Target::max_transaction_age`], which is that of `transaction.max.timeout.ms`.
pub const MAX_TRANSACTION_AGE_SECONDS: u32 = 900;

/// How to examine a cluster.
pub struct Target {
    /// With `security`, for the connections that test each broker's advertised address.
    pub options: Options,
    pub security: Security,
    /// A broker may wait for an election before it answers DescribeQuorum.
    pub quorum_wait: Duration,
    /// Older transactions are reported.
    pub max_transaction_age: Duration,
}

/// `connected` is a client whose time limit applies to the whole snapshot, or the reason why no broker answered.
pub async fn collect(connected: Result<&mut Admin, String>, target: &Target) -> Facts {
    let client_certificates = overdue(target.security.dated_certificates());
    let mut facts = Facts { now_ms: clock::now().value(), client_certificates, ..Facts::default() };
    let admin = match connected {
        Ok(admin) => admin,
        Err(failure) => {
            facts.connection_failure = Some(failure);
            for check in Check::OF_CLUSTER {
                facts.add_gap(check, "", Cause::Outage("there is no connection"));
            }
            return facts;
        }
    };
    quorum(admin, target.quorum_wait, &mut facts).await;
    let cluster_id = brokers(admin, &mut facts).await;
    partitions(admin, &mut facts).await;
    // Partitions also look offline if the quorum was lost a moment after its check.
    if matches!(facts.quorum, Quorum::Available(_)) && facts.partitions.values().any(|state| state.leader.is_none()) {
        facts.quorum = Quorum::Unknown;
        quorum(admin, target.quorum_wait, &mut facts).await;
    }

    let live = facts.brokers.iter().filter(|(_, broker)| !broker.is_fenced);
    let visits = live.map(|(id, broker)| {
        let led = facts.partitions.iter().filter(|(_, state)| state.leader == Some(*id));
        let led = led.map(|(partition, _)| partition.clone()).collect();
        broker::visit(admin.fork(), target, &cluster_id, *id, broker.clone(), led)
    });
    let visits = join_all(visits.collect::<Vec<_>>());
    let mirrors = mirrors(admin.fork());
    let tiering = Box::pin(tiering(admin.fork()));
    let reports = Box::pin(reports::Collector::new(admin.fork(), &facts).run(target));
    let balancer = Box::pin(balancer(admin.fork(), matches!(facts.quorum, Quorum::Available(_))));
    let cut_off = Box::pin(broker::find_cut_off(&facts));
    let (visits, mirrors, tiering, reports, balancer, cut_off, ()) =
        tokio::join!(visits, mirrors, tiering, reports, balancer, cut_off, async {
            reassignments(admin, &mut facts).await;
            configs(admin, &mut facts).await;
            schemas(admin, &mut facts).await;
        });
    (facts.servers, facts.controllers) = (reports.servers, reports.controllers);
    facts.gaps.extend(reports.gaps);
    facts.brokers.iter_mut().for_each(|(id, broker)| broker.is_cut_off = cut_off.contains(id));
    match mirrors {
        Ok(mirrors) => facts.mirrors = mirrors,
        Err(cause) => facts.add_gap(Check::Mirrors, "", cause),
    }
    match balancer {
        Ok(status) => facts.balancer = status,
        Err(cause) => facts.add_gap(Check::Balancer, "", cause),
    }
    let mut open = vec![];
    for visit in visits {
        facts.brokers.insert(visit.id, visit.broker);
        facts.gaps.extend(visit.gaps);
        open.extend(visit.open_transactions);
    }
    match tiering {
        Ok(statuses) => add_tiering(statuses, &mut facts),
        Err(cause) => facts.add_gap(Check::TieredStorage, "", cause),
    }
    explain_refusals(&mut facts);
    hidden_topics(admin, &mut facts).await;
    transactions::examine(admin, open, target.max_transaction_age, &mut facts).await;
    Box::pin(consumers::examine(admin, &mut facts)).await;
    facts
}

/// Why a request that needs `permission` has failed.
fn cause(error: impl Into<AdminError>, permission: &'static str) -> Cause {
    match error.into() {
        AdminError::Client(ClientError::TimedOut) => Cause::TimedOut,
        AdminError::Api(ApiError {
            code:
                ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ..
        }) => Cause::Denied(permission),
        error => Cause::Failed(error.to_string()),
    }
}

/// Vltava's own services send no error code. They need the same permission as the brokers' configs, which have one.
fn explain_refusals(facts: &mut Facts) {
    let denied = Cause::Denied(DESCRIBE_CLUSTER_CONFIGS);
    if facts.gaps.iter().all(|gap| gap.cause != denied) {
        return;
    }
    for gap in &mut facts.gaps {
        if let (Check::Mirrors | Check::TieredStorage | Check::Nodes, Cause::Failed(_)) = (gap.check, &gap.cause) {
            gap.cause = denied.clone();
        }
    }
}

async fn quorum(admin: &mut Admin, wait: Duration, facts: &mut Facts) {
    let described = match admin.check_quorum(wait).await {
        QuorumState::Lost => {
            facts.quorum = Quorum::Lost;
            for check in [Check::Brokers, Check::Partitions] {
                facts.add_gap(check, "", Cause::Outage("without a quorum the metadata is stale"));
            }
            return;
        }
        QuorumState::Unanswered => return facts.add_gap(Check::Quorum, "", Cause::TimedOut),
        _ => tokio::time::timeout(wait / 2, admin.describe_quorum()).await,
    };
    let response = match described.unwrap_or(Err(ClientError::TimedOut.into())) {
        Ok(response) => response,
        Err(error) if error.is_unsupported() => {
            facts.quorum = Quorum::Absent;
            return;
        }
        Err(error) => return facts.add_gap(Check::Quorum, "", cause(error, DESCRIBE_CLUSTER)),
    };
    let Some(quorum) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
        return facts.add_gap(Check::Quorum, "", cause(ClientError::Incomplete, DESCRIBE_CLUSTER));
    };
    let silent = silent_voters(quorum);
    let voters = quorum.current_voters.iter().map(|voter| Voter {
        id: voter.replica_id,
        directory_id: Uuid::from_wire(voter.replica_directory_id).to_string(),
        is_leader: voter.replica_id == quorum.leader_id,
        is_down: silent.contains(&voter.replica_id),
        lag: quorum.high_watermark.saturating_sub(voter.log_end_offset.max(0)).max(0),
    });
    facts.quorum = Quorum::Available(voters.collect());
}

/// Returns the cluster id.
async fn brokers(admin: &mut Admin, facts: &mut Facts) -> String {
    let cluster = match admin.describe_cluster(true).await {
        Ok(cluster) => cluster,
        Err(error) => {
            let cause = cause(error, DESCRIBE_CLUSTER);
            for check in [Check::Brokers, Check::Addresses, Check::Transactions].into_iter().chain(broker::CHECKS) {
                facts.add_gap(check, "", cause.clone());
            }
            return String::new();
        }
    };
    for broker in cluster.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        let rack = broker.rack.map(|rack| rack.to_string());
        let is_fenced = broker.is_fenced;
        facts.brokers.insert(broker.broker_id, Broker { address, rack, is_fenced, ..Broker::default() });
    }
    cluster.cluster_id.to_string()
}

async fn partitions(admin: &mut Admin, facts: &mut Facts) {
    let topics = match admin.topics(None).await {
        Ok(topics) => topics,
        Err(error) => {
            let cause = cause(error, DESCRIBE_TOPICS);
            for check in [Check::Partitions, Check::Transactions, Check::Throttles] {
                facts.add_gap(check, "", cause.clone());
            }
            return;
        }
    };
    for topic in topics {
        let name = topic_name(&topic).to_owned();
        for partition in topic.partitions {
            let state = PartitionState {
                leader: Some(partition.leader_id).filter(|id| *id >= 0),
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
                ..PartitionState::default()
            };
            facts.partitions.insert((name.clone(), partition.partition_index), state);
        }
    }
}

async fn mirrors(admin: Admin) -> Result<Vec<MirrorStatus>, Cause> {
    match tokio::time::timeout(admin.time_left() / 2, MirrorAdmin::list(admin)).await.map_err(|_| Cause::TimedOut)? {
        Err(failure) if failure == crate::mirrors::messages::MIRRORS.unsupported() => Ok(vec![]),
        listed => listed.map_err(|failure| Cause::Failed(failure.message)),
    }
}

/// The request needs what the quorum's check needs: a controller, and Describe on the cluster. That check reports their lack.
async fn balancer(admin: Admin, is_quorum_checked: bool) -> Result<Option<balancer::messages::Status>, Cause> {
    if !is_quorum_checked {
        return Ok(None);
    }
    let limit = admin.time_left() / 2;
    let mut client = balancer::Client::new(admin);
    let status = tokio::time::timeout(limit, client.ask(&balancer::messages::Request::Describe)).await;
    match status.map_err(|_| Cause::TimedOut)? {
        Err(failure) if failure == BALANCER.unsupported() => Ok(None),
        status => status.map(Some).map_err(|failure| Cause::Failed(failure.message)),
    }
}

async fn schemas(admin: &mut Admin, facts: &mut Facts) {
    let partition = (crate::schemas::TOPIC.to_owned(), 0);
    if facts.partitions.get(&partition).is_none_or(|state| state.leader.is_none()) {
        return;
    }
    let limit = admin.time_left() / 4;
    let lookup = async {
        let mut listed = admin.list_offsets(&[(partition.clone(), EARLIEST)].into()).await?;
        Ok::<_, AdminError>(listed.remove(&partition).ok_or(ClientError::Incomplete)??)
    };
    match tokio::time::timeout(limit, lookup).await.unwrap_or(Err(ClientError::TimedOut.into())) {
        Ok(log_start) => facts.lost_schema_records = log_start,
        Err(error) => facts.add_gap(Check::Partitions, "the log start of _schemas", cause(error, DESCRIBE_TOPICS)),
    }
}

async fn tiering(admin: Admin) -> Result<Vec<Status>, Cause> {
    let statuses = tokio::time::timeout(admin.time_left() / 2, crate::tiering::status(admin, None));
    match statuses.await.map_err(|_| Cause::TimedOut)? {
        Err(failure) if failure == TIERED_STORAGE.unsupported() => Ok(vec![]),
        statuses => statuses.map_err(|failure| Cause::Failed(failure.message)),
    }
}

/// A broker that did not answer is a gap only if the cluster uses tiered storage.
fn add_tiering(statuses: Vec<Status>, facts: &mut Facts) {
    let is_used = statuses.iter().any(|status| status.is_enabled || status.store_problem.is_some());
    for (id, broker) in facts.brokers.iter().filter(|(_, broker)| is_used && !broker.is_fenced) {
        if statuses.iter().all(|status| status.broker_id != *id) {
            let cause = if broker.address_failure.is_some() {
                Cause::Outage("the broker is not reachable")
            } else {
                Cause::TimedOut
            };
            facts.gaps.push(Gap { check: Check::TieredStorage, subject: format!("broker {id}"), cause });
        }
    }
    facts.tiering = statuses;
}

async fn reassignments(admin: &mut Admin, facts: &mut Facts) {
    let topics = match admin.list_reassignments(None).await {
        Ok(topics) => topics,
        Err(error) => {
            let cause = cause(error, DESCRIBE_CLUSTER);
            facts.add_gap(Check::Throttles, "", cause.clone());
            return facts.add_gap(Check::Reassignments, "", cause);
        }
    };
    facts.knows_reassignments = true;
    for topic in topics {
        for moving in topic.partitions {
            if let Some(state) = facts.partitions.get_mut(&(topic.name.to_string(), moving.partition_index)) {
                (state.adding, state.is_reassigning) = (moving.adding_replicas, true);
            }
        }
    }
}

async fn configs(admin: &mut Admin, facts: &mut Facts) {
    match broker_configs(admin, None).await {
        Ok(configs) => facts.default_throttles = throttle_rates(&configs, DYNAMIC_DEFAULT_BROKER_CONFIG),
        Err(error) => facts.add_gap(Check::Throttles, "the brokers' defaults", cause(error, DESCRIBE_CLUSTER_CONFIGS)),
    }
    topic_configs(admin, facts).await;
}

async fn topic_configs(admin: &mut Admin, facts: &mut Facts) {
    let topics: BTreeSet<&String> = facts.partitions.keys().map(|(topic, _)| topic).collect();
    let topics: Vec<_> = topics.into_iter().map(|topic| (ConfigResourceType::Topic, topic.clone())).collect();
    let mut missed = vec![];
    for page in topics.chunks(TOPICS_PER_REQUEST) {
        match admin.describe_configs(None, page).await {
            Ok(results) => {
                for result in results {
                    let name = result.resource_name.to_string();
                    match ApiError::check(result.error_code, result.error_message.as_ref()) {
                        Ok(()) => _ = facts.topics.insert(name, topic_config(&result)),
                        Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
                        Err(error) => missed.push((name, cause(error, DESCRIBE_TOPIC_CONFIGS))),
                    }
                }
            }
            Err(error) => {
                let cause = cause(error, DESCRIBE_TOPIC_CONFIGS);
                missed.extend(page.iter().map(|(_, name)| (name.clone(), cause.clone())));
            }
        }
    }
    for (topic, cause) in missed {
        facts.add_gap(Check::Partitions, format!("min.insync.replicas of {topic}"), cause.clone());
        facts.add_gap(Check::Throttles, topic, cause);
    }
}

/// The configs of one broker, or the defaults for all.
async fn broker_configs(admin: &mut Admin, id: Option<i32>) -> Result<Vec<DescribeConfigsResourceResult>, AdminError> {
    let resource = (ConfigResourceType::Broker, id.map(|id| id.to_string()).unwrap_or_default());
    let result = admin.describe_configs(id, &[resource]).await?.pop().ok_or(ClientError::Incomplete)?;
    ApiError::check(result.error_code, result.error_message.as_ref())?;
    Ok(result.configs)
}

fn throttle_rates(configs: &[DescribeConfigsResourceResult], source: i8) -> Vec<String> {
    let set = configs.iter().filter(|config| config.config_source == source).map(|config| config.name.to_string());
    set.filter(|name| [LEADER_RATE, FOLLOWER_RATE, DIRECTORY_RATE].contains(&name.as_str())).collect()
}

fn value<'a>(configs: &'a [DescribeConfigsResourceResult], name: &str) -> &'a str {
    configs
        .iter()
        .find(|config| config.name.as_str() == name)
        .and_then(|config| config.value.as_deref())
        .unwrap_or_default()
}

fn topic_config(topic: &DescribeConfigsResult) -> TopicConfig {
    let value = |name: &str| value(&topic.configs, name);
    let throttles = [LEADER_REPLICAS, FOLLOWER_REPLICAS].into_iter().filter(|name| !value(name).is_empty());
    let lags = value("min.compaction.lag.ms").parse().ok().zip(value("max.compaction.lag.ms").parse().ok());
    let overrides = topic.configs.iter().filter(|config| config.config_source == DYNAMIC_TOPIC_CONFIG);
    let retention = Retention::of(&topic.configs);
    let is_unset_minimum = |config: &DescribeConfigsResourceResult| {
        config.name.as_str() == "min.insync.replicas" && config.config_source == ConfigSource::Default.code()
    };
    TopicConfig {
        compaction_lags_ms: lags.filter(|_| value("cleanup.policy").contains("compact")),
        overrides: overrides
            .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())))
            .collect(),
        min_insync_replicas: value("min.insync.replicas").parse().unwrap_or(1),
        is_min_insync_unset: topic.configs.iter().any(is_unset_minimum),
        deletable_segment_bytes: value("segment.bytes")
            .parse()
            .ok()
            .filter(|_| value("cleanup.policy").contains("delete")),
        is_tiered: retention.is_tiered,
        retention,
        throttles: throttles.map(str::to_owned).collect(),
    }
}

/// Metadata silently omits the topics that the user may not describe, but the log directories list them.
async fn hidden_topics(admin: &mut Admin, facts: &mut Facts) {
    let directories = facts.brokers.values().filter_map(|broker| broker.directories.as_ref());
    let is_denied = facts.gaps.iter().any(|gap| gap.cause == Cause::Denied(DESCRIBE_CLUSTER));
    let stored = directories.flatten().flat_map(|directory| directory.largest_replicas.keys());
    let unlisted: BTreeSet<&String> =
        stored.filter(|topic| !facts.partitions.contains_key(&((*topic).clone(), 0))).collect();
    let unlisted: Vec<String> = unlisted.into_iter().cloned().collect();
    let mut hidden = vec![];
    if is_denied {
        hidden.push(("topics that may be hidden".to_owned(), Cause::Denied(DESCRIBE_CLUSTER)));
    } else if !unlisted.is_empty() {
        match admin.topics(Some(&unlisted)).await {
            Ok(topics) => {
                let denied =
                    topics.iter().filter(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code());
                hidden.extend(denied.map(|topic| (topic_name(topic).to_owned(), Cause::Denied(DESCRIBE_TOPICS))));
            }
            Err(error) => hidden.push(("topics that may be hidden".to_owned(), cause(error, DESCRIBE_TOPICS))),
        }
    }
    for (subject, cause) in hidden {
        for check in [Check::Partitions, Check::Transactions, Check::Throttles] {
            facts.add_gap(check, &subject, cause.clone());
        }
    }
}

fn overdue(certificates: Vec<DatedCertificate>) -> Vec<CertificateInfo> {
    certificates.into_iter().filter(|it| it.is_overdue(clock::now())).map(|it| it.info).collect()
}
