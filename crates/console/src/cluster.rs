//! One user's connections to the brokers.
//!
//! Pages read through pooled connections: from all brokers at once, without retries, and with gaps where a broker does
//! not answer, since they ask again soon. Changes go through a new [`Admin`], which retries.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::join_all;
use parking_lot::Mutex;
use vltava_acl::Operation;
use vltava_admin::health::{self, Verdict};
use vltava_admin::lag::RecordTimes;
use vltava_admin::offers::Rights;
use vltava_admin::queues::redrive::Clients;
use vltava_client::messages::{METADATA_VERSION, list_offsets_request, metadata_request};
use vltava_client::pool::Pool;
use vltava_client::{Admin, ClientError, Connection, Consumer, ConsumerConfig, GroupProtocol, Options, Security};
use vltava_protocol::make;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, RequestResponsePair};
use vltava_security::sasl::ClientConfig;
use vltava_types::HostPort;

use crate::Error;
use crate::findings::Findings;

const DESCRIBE_CLUSTER_VERSION: i16 = 2;
const LIST_OFFSETS_VERSION: i16 = 7;

pub const CLIENT_ID: &str = "vltava-console";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(10);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

const MAX_IDLE_CONNECTIONS_PER_BROKER: usize = 6;

/// An older connection is not reused, so that a changed password ends a session.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(5 * 60);

/// A value for each partition, by topic and index.
pub type ByPartition<T> = BTreeMap<String, BTreeMap<i32, T>>;

/// One user's pooled connections, cached record timestamps and findings.
pub struct Cluster {
    bootstrap: String,
    security: Security,
    /// Of the SCRAM credential with which the session began.
    first_salt: OnceLock<Option<Vec<u8>>>,
    /// By address.
    pool: Mutex<Pool<String>>,
    /// The broker that answered last, then the others.
    addresses: Mutex<Vec<String>>,
    pub record_times: Mutex<RecordTimes>,
    pub findings: Mutex<Findings>,
}

/// The live brokers and some topics, from one Metadata response.
pub struct Layout {
    /// Their addresses by id.
    pub brokers: BTreeMap<i32, String>,
    /// With their partitions in order.
    pub topics: BTreeMap<String, MetadataResponseTopic>,
}

impl Cluster {
    pub fn new(bootstrap: &str, security: Security) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            security,
            first_salt: OnceLock::new(),
            pool: Mutex::new(Pool::new(MAX_IDLE_CONNECTIONS_PER_BROKER, MAX_CONNECTION_AGE)),
            addresses: Mutex::default(),
            record_times: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub fn disconnect(&self) {
        self.pool.lock().clear();
        *self.record_times.lock() = RecordTimes::default();
    }

    /// Logs in, unless a connection is open. Brokers close those of a deleted user. Fails with status 401 also if the
    /// user has been created again with the same password.
    pub async fn check_login(&self) -> Result<(), Error> {
        self.describe().await?;
        let salt = self.security.sasl().and_then(ClientConfig::last_scram_salt);
        if *self.first_salt.get_or_init(|| salt.clone()) != salt {
            return Err(Error::new(StatusCode::UNAUTHORIZED, "the user's password was set again"));
        }
        Ok(())
    }

    pub async fn admin(&self) -> Result<Admin, Error> {
        self.admin_within(CHANGE_TIMEOUT).await
    }

    /// `limit` applies to each operation.
    pub async fn admin_within(&self, limit: Duration) -> Result<Admin, Error> {
        let mut admin = Admin::with_security(&self.bootstrap, options(limit), self.security.clone(), limit);
        admin.reach_within(READ_TIMEOUT).await.map_err(|error| unreachable(&self.bootstrap, error))?;
        Ok(admin)
    }

    /// Runs the doctor's checks.
    pub async fn examine(&self) -> Verdict {
        let target = health::Target {
            options: options(EXAMINATION_TIMEOUT),
            security: self.security.clone(),
            quorum_wait: READ_TIMEOUT,
            max_transaction_age: Duration::from_secs(health::MAX_TRANSACTION_AGE_SECONDS.into()),
        };
        let mut admin =
            Admin::with_security(&self.bootstrap, target.options.clone(), self.security.clone(), EXAMINATION_TIMEOUT);
        let reached =
            admin.reach_any(Duration::ZERO).await.map_err(|error| unreachable(&self.bootstrap, error).message);
        Verdict::of(&health::collect(reached.and(Ok(&mut admin)), &target).await)
    }

    pub fn clients(&self) -> Clients {
        let settings = [("bootstrap.servers", self.bootstrap.as_str()), ("client.id", CLIENT_ID)];
        Clients { settings: settings.into_iter().collect(), security: self.security.clone(), limit: CHANGE_TIMEOUT }
    }

    /// A consumer without a group, which creates no topics.
    pub fn consumer(&self, adjust: impl FnOnce(&mut ConsumerConfig)) -> Consumer {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.connection = options(READ_TIMEOUT);
        config.allow_auto_create_topics = false;
        adjust(&mut config);
        Consumer::with_security(config, GroupProtocol::Classic, self.security.clone())
    }

    /// All brokers, fenced ones too if the cluster lists them, and what the user may do on the cluster.
    pub async fn describe(&self) -> Result<DescribeClusterResponse, Error> {
        let mut request = make!(DescribeClusterRequest {
            endpoint_type: 1,
            include_fenced_brokers: true,
            include_cluster_authorized_operations: true,
        });
        let response = match if_supported(self.call_any(DESCRIBE_CLUSTER_VERSION, &request).await)? {
            Some(response) => response,
            None => {
                request.include_fenced_brokers = false;
                self.call_any(DESCRIBE_CLUSTER_VERSION, &request).await?
            }
        };
        Error::check(response.error_code)?;
        Ok(response)
    }

    /// The named topics, or all that the user may describe.
    pub async fn layout(&self, topics: Option<Vec<String>>) -> Result<Layout, Error> {
        let mut request = metadata_request(topics.as_deref(), false);
        request.include_topic_authorized_operations = topics.is_some_and(|names| names.len() == 1);
        let response = self.call_any(METADATA_VERSION, &request).await?;
        let brokers = response.brokers.iter().map(|broker| (broker.node_id, address(&broker.host, broker.port)));
        let brokers: BTreeMap<i32, String> = brokers.collect();
        let mut addresses = self.addresses.lock();
        addresses.truncate(1);
        addresses.extend(brokers.values().cloned());
        let topics = response.topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.as_ref()?.to_string(), topic))
        });
        Ok(Layout { brokers, topics: topics.collect() })
    }

    /// One topic, which must exist, with what the user may do with it.
    pub async fn layout_of(&self, topic: &str) -> Result<Layout, Error> {
        let layout = self.layout(Some(vec![topic.to_owned()])).await?;
        Error::check(layout.topics.get(topic).ok_or(ClientError::Incomplete)?.error_code)?;
        Ok(layout)
    }

    /// The offset for a timestamp, `EARLIEST` or `LATEST` in every partition of `layout` whose leader answers.
    pub async fn offsets(&self, layout: &Layout, timestamp: i64, read_committed: bool) -> ByPartition<i64> {
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for (name, topic) in &layout.topics {
            for partition in &topic.partitions {
                let wanted = (name.as_str(), partition.partition_index, timestamp);
                by_leader.entry(partition.leader_id).or_default().push(wanted);
            }
        }
        let mut requests = BTreeMap::new();
        for (leader, wanted) in by_leader {
            let mut request = list_offsets_request(wanted);
            request.isolation_level = read_committed.into();
            requests.insert(leader, request);
        }
        let responses = self.call_each(layout, LIST_OFFSETS_VERSION, requests).await;
        let mut offsets = ByPartition::new();
        for topic in responses.into_values().flatten().flat_map(|response| response.topics) {
            let found = topic.partitions.iter().filter(|partition| partition.error_code == 0);
            let found = found.map(|partition| (partition.partition_index, partition.offset));
            offsets.entry(topic.name.to_string()).or_default().extend(found);
        }
        offsets
    }

    /// Sends the same request to all live brokers at once.
    pub async fn call_all<R: RequestResponsePair + Clone>(
        &self,
        layout: &Layout,
        version: i16,
        request: R,
    ) -> BTreeMap<i32, Result<R::Response, Error>> {
        let requests = layout.brokers.keys().map(|broker| (*broker, request.clone())).collect();
        self.call_each(layout, version, requests).await
    }

    /// Sends each broker its request, all at once.
    pub async fn call_each<R: RequestResponsePair>(
        &self,
        layout: &Layout,
        version: i16,
        requests: BTreeMap<i32, R>,
    ) -> BTreeMap<i32, Result<R::Response, Error>> {
        let mut calls = Vec::new();
        for (broker, request) in requests {
            calls.push(async move {
                let response = match layout.brokers.get(&broker) {
                    Some(address) => self.call(address, version, &request).await,
                    None => Err(Error::unavailable(format!("broker {broker} is down"))),
                };
                (broker, response)
            });
        }
        join_all(calls).await.into_iter().collect()
    }

    pub async fn call_any<R: RequestResponsePair>(&self, version: i16, request: &R) -> Result<R::Response, Error> {
        let mut addresses = self.addresses.lock().clone();
        addresses.extend(HostPort::normalize_list(&self.bootstrap));
        let mut failed: Vec<(String, ClientError)> = Vec::new();
        for address in addresses {
            if failed.iter().any(|(tried, _)| *tried == address) {
                continue;
            }
            match self.exchange(&address, version, request).await {
                Ok(response) => {
                    let mut known = self.addresses.lock();
                    known.retain(|other| *other != address);
                    known.insert(0, address);
                    return Ok(response);
                }
                Err(error @ ClientError::Authentication(_)) => return Err(error.into()),
                Err(error) if error.is_unsupported() => return Err(error.into()),
                Err(error) => failed.push((address, error)),
            }
        }
        let (address, error) = failed.swap_remove(0);
        Err(unreachable(&address, error))
    }

    /// The request must be safe to repeat.
    pub async fn call<R: RequestResponsePair>(
        &self,
        address: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.exchange(address, version, request).await.map_err(|error| unreachable(address, error))
    }

    async fn exchange<R: RequestResponsePair>(
        &self,
        address: &str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        loop {
            let idle = self.pool.lock().take(&address.to_owned());
            let is_reused = idle.is_some();
            let mut connection = match idle {
                Some(connection) => connection,
                None => Connection::connect_with_security(address, options(READ_TIMEOUT), &self.security).await?,
            };
            match connection.call_negotiated(version, request).await {
                // The broker may have restarted while the connection was idle.
                Err(ClientError::Closed | ClientError::Io(_)) if is_reused => {}
                Err(error) if !error.is_unsupported() => return Err(error),
                outcome => {
                    self.pool.lock().put(address.to_owned(), connection);
                    return outcome;
                }
            }
        }
    }
}

impl Layout {
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        let partition = self.topics.get(topic)?.partitions.get(usize::try_from(partition).ok()?)?;
        Some(partition.leader_id).filter(|leader| *leader >= 0)
    }
}

/// Pages check this before they poll what needs it, so that they do not fill the audit log with denials.
pub fn may_describe(cluster: &DescribeClusterResponse) -> bool {
    may(cluster, Operation::Describe)
}

/// Whether the user's ACLs allow an operation on the cluster.
pub fn may(cluster: &DescribeClusterResponse, operation: Operation) -> bool {
    Rights(cluster.cluster_authorized_operations).allow(operation)
}

/// `None` if the broker is too old for the request.
pub fn if_supported<T>(outcome: Result<T, Error>) -> Result<Option<T>, Error> {
    match outcome {
        Err(error) if error.status == StatusCode::NOT_IMPLEMENTED => Ok(None),
        outcome => outcome.map(Some),
    }
}

pub fn lookup<T: Copy>(values: &ByPartition<T>, topic: &str, partition: i32) -> Option<T> {
    values.get(topic)?.get(&partition).copied()
}

pub fn address(host: &str, port: i32) -> String {
    HostPort::join(host, port)
}

fn options(timeout: Duration) -> Options {
    Options { client_id: CLIENT_ID.to_owned(), connect_timeout: CONNECT_TIMEOUT, timeout, ..Options::default() }
}

fn unreachable(address: &str, error: ClientError) -> Error {
    match error {
        ClientError::Authentication(_) => error.into(),
        _ if error.is_unsupported() => error.into(),
        other => Error::unavailable(format!("the broker at {address} does not answer ({other})")),
    }
}
