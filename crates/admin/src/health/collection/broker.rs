//! The facts that only one broker has, asked for at its advertised address.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError, ApiError, ClientError, Connection};
use vltava_host::net;
use vltava_protocol::make;
use vltava_protocol::messages::DescribeClusterRequest;
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use vltava_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use vltava_protocol::messages::describe_producers_response::ProducerState;
use vltava_protocol::set_aside::decode_last_copies;
use vltava_types::{ErrorCode, HostPort};

use super::{
    DESCRIBE_CLUSTER, DESCRIBE_CLUSTER_CONFIGS, DYNAMIC_BROKER_CONFIG, broker_configs, cause, groups, throttle_rates,
    value,
};
use crate::health::Target;
use crate::health::facts::{Broker, Cause, Check, Defaults, Directory, Facts, Gap};
use crate::moves::name;

/// The checks that need every live broker to answer.
pub const CHECKS: [Check; 7] =
    [Check::Disks, Check::Groups, Check::Queues, Check::Streams, Check::Certificates, Check::Throttles, Check::Upgrade];

const DESCRIBE_CLUSTER_VERSION: i16 = 1;

/// How long the address of a fenced broker may take to accept a connection.
const FENCED_TIMEOUT: Duration = Duration::from_secs(1);

pub const DESCRIBE_GROUPS: &str = "Describe on all groups";
const READ_TOPICS: &str = "Read on all topics";

pub struct Visit {
    pub id: i32,
    pub broker: Broker,
    pub open_transactions: Vec<(Partition, ProducerState)>,
    pub gaps: Vec<Gap>,
}

/// `led` are the partitions that the broker leads.
pub async fn visit(
    mut admin: Admin,
    target: &Target,
    cluster_id: &str,
    id: i32,
    broker: Broker,
    led: Vec<Partition>,
) -> Visit {
    let mut visit = Visit { id, broker, open_transactions: vec![], gaps: vec![] };
    let wait = admin.time_left() / 2;
    if wait.is_zero() {
        visit.skip_all(&Cause::TimedOut);
        visit.add_gap(Check::Addresses, Cause::TimedOut);
        return visit;
    }
    let greeted = timeout(wait, visit.greet(target)).await.unwrap_or(Err(ClientError::TimedOut));
    visit.broker.is_silent = matches!(greeted, Err(ClientError::Io(_) | ClientError::TimedOut | ClientError::Closed));
    visit.broker.address_failure = match greeted {
        Ok(found) if found == cluster_id => None,
        Ok(found) => Some(format!("a broker of cluster {found} answers there")),
        Err(error) => Some(error.to_string()),
    };
    if visit.broker.address_failure.is_some() {
        visit.skip_all(&Cause::Outage("the broker is not reachable"));
        return visit;
    }
    match broker_configs(&mut admin, Some(id)).await {
        Ok(configs) => {
            visit.broker.reserve_bytes = value(&configs, "vltava.disk.reserve.bytes").parse().unwrap_or(0);
            visit.broker.defaults = defaults(&configs);
            let listeners = value(&configs, "advertised.listeners").split(',');
            visit.broker.advertised = listeners.filter_map(|it| Some(HostPort::parse_listener(it.trim())?.1)).collect();
            visit.broker.throttles = throttle_rates(&configs, DYNAMIC_BROKER_CONFIG);
        }
        // No response carries the id of its broker, but a broker refuses to describe another one.
        Err(AdminError::Api(error)) if error.code == ErrorCode::InvalidRequest => {
            visit.broker.address_failure = Some("another broker of the cluster answers there".to_owned());
            visit.skip_all(&Cause::Outage("the broker is not reachable"));
            return visit;
        }
        Err(error) => {
            let cause = cause(error, DESCRIBE_CLUSTER_CONFIGS);
            // Without its reserve, a disk that refuses writes seems to have space.
            visit.add_gap(Check::Disks, cause.clone());
            visit.add_gap(Check::Throttles, cause);
        }
    }
    match admin.describe_features(Some(id)).await {
        Ok(features) => visit.broker.features = Some(features.by_name),
        Err(error) => visit.add_gap(Check::Upgrade, cause(error, DESCRIBE_CLUSTER)),
    }
    match admin.describe_log_dirs(id).await {
        Ok(directories) => visit.broker.directories = Some(directories.iter().map(directory).collect()),
        Err(error) => visit.add_gap(Check::Disks, cause(error, DESCRIBE_CLUSTER)),
    }
    visit.find_open_transactions(&mut admin, &led).await;
    visit.find_queues(&mut admin).await;
    visit.find_unready_streams_groups(&mut admin).await;
    visit
}

/// The fenced brokers that still run. They may answer no request, for example with an expired certificate.
pub fn find_cut_off(facts: &Facts) -> impl Future<Output = Vec<i32>> + use<> {
    let live = |address: &String| facts.brokers.values().any(|other| !other.is_fenced && other.address == *address);
    let fenced = facts.brokers.iter().filter(|(_, broker)| broker.is_fenced && !live(&broker.address));
    let probes = fenced.map(|(&id, broker)| {
        let address = broker.address.clone();
        async move {
            let (host, port) = address.rsplit_once(':')?;
            timeout(FENCED_TIMEOUT, net::connect(host, port.parse().ok()?)).await.ok()?.ok().map(|_| id)
        }
    });
    let probes = join_all(Vec::from_iter(probes));
    async { probes.await.into_iter().flatten().collect() }
}

impl Visit {
    /// Connects as a client would. Returns the id of the cluster that answers.
    async fn greet(&mut self, target: &Target) -> Result<String, ClientError> {
        let options = target.options.clone();
        let mut connection = Connection::connect_with_security(&self.broker.address, options, &target.security).await?;
        self.broker.certificates = super::overdue(connection.dated_peer_certificates());
        cluster_id(&mut connection).await
    }

    async fn find_open_transactions(&mut self, admin: &mut Admin, led: &[Partition]) {
        let described = match admin.describe_producers_on(self.id, led).await {
            Ok(described) => described,
            Err(error) => return self.add_gap(Check::Transactions, cause(error, READ_TOPICS)),
        };
        for (partition, producers) in described {
            match producers {
                Ok(producers) => {
                    let open = producers.into_iter().filter(|producer| producer.current_txn_start_offset >= 0);
                    self.open_transactions.extend(open.map(|producer| (partition.clone(), producer)));
                }
                Err(error) if error.code == ErrorCode::UnknownTopicOrPartition => {}
                Err(error) => {
                    let cause = cause(error, READ_TOPICS);
                    self.gaps.push(Gap { check: Check::Transactions, subject: name(&partition), cause });
                }
            }
        }
    }

    async fn find_queues(&mut self, admin: &mut Admin) {
        let found = timeout(admin.time_left() / 2, groups::queues(admin, self.id)).await;
        let queues = match found.unwrap_or(Err(ClientError::TimedOut.into())) {
            Ok(queues) => queues,
            Err(error) => return self.add_gap(Check::Queues, cause(error, DESCRIBE_GROUPS)),
        };
        for (queue, offsets) in queues {
            let mut add_gap = |cause| self.gaps.push(Gap { check: Check::Queues, subject: queue.clone(), cause });
            match offsets {
                Ok(offsets) => {
                    if offsets.partitions.values().any(|it| it.start_offset.is_some() && it.lag.is_none()) {
                        add_gap(Cause::Outage("a leader does not answer"));
                    }
                    self.broker.queues.insert(queue, offsets);
                }
                Err(error) => add_gap(cause(error, DESCRIBE_GROUPS)),
            }
        }
    }

    async fn find_unready_streams_groups(&mut self, admin: &mut Admin) {
        let found = timeout(admin.time_left() / 2, groups::unready_streams_groups(admin, self.id)).await;
        match found.unwrap_or(Err(ClientError::TimedOut.into())) {
            Ok(groups) => self.broker.unready_streams_groups = groups,
            Err(error) => self.add_gap(Check::Streams, cause(error, DESCRIBE_GROUPS)),
        }
    }

    fn skip_all(&mut self, cause: &Cause) {
        for check in CHECKS.into_iter().chain([Check::Transactions]) {
            self.add_gap(check, cause.clone());
        }
    }

    fn add_gap(&mut self, check: Check, cause: Cause) {
        self.gaps.push(Gap { check, subject: format!("broker {}", self.id), cause });
    }
}

pub async fn cluster_id(connection: &mut Connection) -> Result<String, ClientError> {
    let request = make!(DescribeClusterRequest { endpoint_type: 1 });
    let response = connection.call_negotiated(DESCRIBE_CLUSTER_VERSION, &request).await?;
    // A controller listener refuses.
    ApiError::check(response.error_code, None).map_err(|error| ClientError::Refused(error.code))?;
    Ok(response.cluster_id.to_string())
}

fn defaults(configs: &[DescribeConfigsResourceResult]) -> Option<Defaults> {
    Some(Defaults {
        replication_factor: value(configs, "default.replication.factor").parse().ok()?,
        min_insync_replicas: value(configs, "min.insync.replicas").parse().ok()?,
        elects_unclean: value(configs, "unclean.leader.election.enable").eq_ignore_ascii_case("true"),
        uses_page_cache: value(configs, "vltava.durability") == "page-cache",
    })
}

pub fn directory(described: &DescribeLogDirsResult) -> Directory {
    let largest = described.topics.iter().map(|topic| {
        (topic.name.to_string(), topic.partitions.iter().map(|partition| partition.partition_size).max().unwrap_or(0))
    });
    let totals = described.topics.iter().map(|topic| {
        (topic.name.to_string(), topic.partitions.iter().map(|partition| partition.partition_size).sum::<i64>())
    });
    let mut replicas = described.topics.iter().flat_map(|topic| &topic.partitions);
    Directory {
        path: described.log_dir.to_string(),
        is_offline: described.error_code != 0,
        space: (described.usable_bytes >= 0 && described.total_bytes > 0)
            .then_some((described.usable_bytes, described.total_bytes)),
        largest_replicas: largest.collect(),
        topic_bytes: totals.collect(),
        last_copies: decode_last_copies(&described.unknown_tagged_fields),
        has_future_replica: replicas.any(|replica| replica.is_future_key),
    }
}
