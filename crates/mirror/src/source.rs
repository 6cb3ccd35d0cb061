//! A client of the source. It works with Kafka from 2.8 on, and sends each request once.

pub mod groups;
pub mod partitions;
pub mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_admin_messages::mirrors::Failure;
use vltava_client::messages::{METADATA_VERSION, broker_addresses, metadata_request};
use vltava_client::pool::Pool;
use vltava_client::{ClientError, Connection, Options, Security};
use vltava_host::task;
use vltava_metadata::mirrors::MirrorSettings;
use vltava_protocol::messages::RequestResponsePair;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::versions::ApiKey;
use vltava_types::{ErrorCode, HostPort};

use crate::schemas::Subjects;
use crate::schemas::hidden::Presence;

/// For the connection, the handshake and the login together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const DEFAULT_REQUEST_TIMEOUT_MS: u64 = 15_000;

/// The source's topics by name. Each has its own error code.
pub type Topics = BTreeMap<String, MetadataResponseTopic>;

pub struct Source {
    pub settings: Arc<MirrorSettings>,
    /// As of the last [`Source::metadata`].
    pub brokers: BTreeMap<i32, String>,
    pub cluster_id: String,
    pub subjects: Subjects,
    /// With the time of the last check.
    pub hidden_registry: Option<(Presence, Instant)>,
    /// Dropped when a connection fails, so that the next one reads renewed key stores.
    security: Option<(Options, Security)>,
    peers: Pool<String>,
    /// The address for requests that any broker can serve.
    preferred: String,
}

impl Source {
    pub fn new(settings: impl Into<Arc<MirrorSettings>>) -> Self {
        let (brokers, cluster_id, subjects, preferred) = Default::default();
        let peers = Pool::new(1, Duration::MAX);
        Self {
            settings: settings.into(),
            brokers,
            cluster_id,
            subjects,
            hidden_registry: None,
            security: None,
            peers,
            preferred,
        }
    }

    /// A client of the same brokers with connections of its own.
    pub fn fork(&self) -> Self {
        Self { brokers: self.brokers.clone(), security: self.security.clone(), ..Self::new(Arc::clone(&self.settings)) }
    }

    /// Describes these topics, or all, and learns the brokers' addresses. Must precede other requests.
    pub async fn metadata(&mut self, topics: Option<Vec<&str>>) -> Result<Topics, Failure> {
        let request = metadata_request(topics.as_deref(), false);
        let mut failures = BTreeMap::new();
        for address in self.addresses() {
            match self.call_at(&address, METADATA_VERSION, &request).await {
                Ok(response) => {
                    self.brokers = broker_addresses(&response);
                    self.peers.retain(|peer| *peer == address || self.brokers.values().any(|known| known == peer));
                    self.cluster_id = response.cluster_id.unwrap_or_default().to_string();
                    self.preferred = address;
                    let named = |topic: MetadataResponseTopic| Some((topic.name.as_ref()?.to_string(), topic));
                    return Ok(response.topics.into_iter().filter_map(named).collect());
                }
                Err(failure) => _ = failures.insert((failure.is_retriable, address), failure),
            }
        }
        // A refused login says more than a broker that is down.
        Err(failures.into_values().next().unwrap_or_else(|| Failure::new("the source has no address")))
    }

    pub fn disconnect(&mut self) {
        self.peers.clear();
    }

    /// Sends the next metadata request to another broker, because this one's answers may be stale.
    pub fn ask_another(&mut self) {
        self.preferred = self.addresses().into_iter().nth(1).unwrap_or_default();
    }

    /// Sends a request to this broker, or to any, in version `newest` or an equivalent older one.
    pub async fn call<R: RequestResponsePair>(
        &mut self,
        broker: Option<i32>,
        newest: i16,
        request: &R,
    ) -> Result<R::Response, Failure> {
        self.call_at(&self.address(broker)?, newest, request).await
    }

    /// Whether the broker supports this version of an API, or a newer one.
    pub async fn supports(&mut self, broker: Option<i32>, api: ApiKey, version: i16) -> Result<bool, Failure> {
        let address = self.address(broker)?;
        let mut peer = self.take_peer(&address).await?;
        let is_supported = peer.supports(api, version).await?;
        self.peers.put(address, peer);
        Ok(is_supported)
    }

    pub fn broker_ids(&self) -> Vec<i32> {
        self.brokers.keys().copied().collect()
    }

    fn address(&self, broker: Option<i32>) -> Result<String, Failure> {
        let address = broker.map_or(Some(&self.preferred), |broker| self.brokers.get(&broker));
        address.cloned().ok_or_else(|| Failure::retriable("a partition has no leader on the source"))
    }

    /// The known brokers and the bootstrap addresses, from the preferred one on.
    fn addresses(&self) -> Vec<String> {
        let bootstrap = HostPort::normalize_list(&self.settings.source);
        let stored = self.settings.source_brokers.iter().filter(|_| self.brokers.is_empty());
        let mut all: Vec<String> = self.brokers.values().chain(stored).cloned().chain(bootstrap).collect();
        all.sort();
        all.dedup();
        let first = all.partition_point(|address| *address < self.preferred);
        all.rotate_left(first);
        all
    }

    async fn call_at<R: RequestResponsePair>(
        &mut self,
        address: &str,
        newest: i16,
        request: &R,
    ) -> Result<R::Response, Failure> {
        let mut peer = self.take_peer(address).await?;
        let response = peer.call_negotiated(newest, request).await;
        let response = response.map_err(|error| Failure::from(error).context(format!("source {address}")))?;
        self.peers.put(address.to_owned(), peer);
        Ok(response)
    }

    async fn take_peer(&mut self, address: &str) -> Result<Connection, Failure> {
        if let Some(peer) = self.peers.take(&address.to_owned()) {
            return Ok(peer);
        }
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(self.connect(address))).await;
        let peer = connected.unwrap_or_else(|_| Err(ClientError::TimedOut.into()));
        peer.map_err(|failure| failure.context(format!("source {address}")))
    }

    async fn connect(&mut self, address: &str) -> Result<Connection, Failure> {
        let settings = Arc::clone(&self.settings);
        let (options, security) = match self.security.take() {
            Some(loaded) => loaded,
            None => task::blocking(move || load(&settings)).await?,
        };
        let mut connection = Connection::connect_with_security(address, options.clone(), &security).await?;
        connection.wait_for_slow_responses();
        // A broker answers this before a login, so only the next request shows that one is missing.
        connection.supports(ApiKey::Metadata, METADATA_VERSION).await?;
        let no_topics: &[&str] = &[];
        let metadata = connection.call_negotiated(METADATA_VERSION, &metadata_request(Some(no_topics), false)).await;
        let metadata = metadata.map_err(|error| {
            let mut failure = Failure::from(error);
            if failure.is_retriable && !security.protocol().uses_sasl() {
                failure.message.push_str("; if it needs a SASL login, give the settings in --source-config");
            }
            failure
        })?;
        let found = metadata.cluster_id.unwrap_or_default();
        let expected = &self.settings.source_cluster_id;
        if !expected.is_empty() && found.as_str() != expected {
            return Err(Failure::new(format!("this is cluster {found}, but the mirror copies cluster {expected}")));
        }
        self.security = Some((options, security));
        Ok(connection)
    }
}

/// Converts an error code of the source. `permission` is what the request needs there.
pub fn check(error_code: i16, permission: &str) -> Result<(), Failure> {
    use ErrorCode::{ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed};
    match ErrorCode::from_code(error_code) {
        Some(ErrorCode::None) => Ok(()),
        Some(TopicAuthorizationFailed | GroupAuthorizationFailed | ClusterAuthorizationFailed) => {
            Err(Failure::new(format!("the mirror's user on the source needs {permission}")))
        }
        Some(code) => Err(Failure::retriable(format!("the source answered {code}"))),
        None => Err(Failure::retriable(format!("the source answered with error {error_code}"))),
    }
}

/// Reads the client settings and the key stores that they name.
fn load(mirror: &MirrorSettings) -> Result<(Options, Security), Failure> {
    let mut settings: vltava_client::Settings = mirror.source_config.values.clone().into_iter().collect();
    let invalid = |error| Failure::new(format!("the broker cannot use --source-config: {error}"));
    let options = Options {
        client_id: settings.take("client.id").unwrap_or_else(|| "vltava-mirror".to_owned()),
        timeout: settings.millis("request.timeout.ms", DEFAULT_REQUEST_TIMEOUT_MS).map_err(invalid)?,
        ..Options::default()
    };
    Ok((options, Security::from_settings(&mut settings).map_err(invalid)?))
}
