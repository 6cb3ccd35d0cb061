//! A node's TLS and SASL configuration: what each listener demands, and how the node authenticates to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use vltava_admin_messages::reports::Problem;
use vltava_metadata::record_access::{RecordAccess, needs_weak_listeners};
use vltava_metadata::{ClusterImage, Endpoint, scram};
use vltava_peer::gate::{FindHosts, FindScramUser, Gate, Nodes, RecordGate};
use vltava_peer::listener::SecuredListener;
use vltava_peer::records::{self, Keys, ListenerCredentials, Tolerated};
use vltava_peer::security::{Credentials, probe, refusals};
use vltava_peer::server::Acceptor;
use vltava_security::NodeKey;
use vltava_security::sasl::scram::{INITIAL_USERS, InitialUser};
use vltava_security::sasl::{self, JaasFile, ScramCredential};
use vltava_security::tls::{self, CertificateInfo, DatedCertificate};
use vltava_types::BrokerId;

use crate::config::{BrokerConfig, CONSOLE_LISTENER_NAME, NodeListener, SecurityProtocol};

/// How soon after a reload or a refusal this node tries a handshake with other nodes.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The loaded stores and JAAS entries of all listeners.
pub struct Security {
    config: BrokerConfig,
    node_listeners: Vec<NodeListener>,
    /// The listeners that this node binds, by name.
    listeners: BTreeMap<String, Arc<SecuredListener>>,
    /// In the order in which they are tried.
    credentials: Vec<Credentials>,
    /// For reports only: the console is served before this is loaded, with its own copy.
    console: Option<tls::Acceptor>,
    images: Arc<OnceLock<watch::Receiver<Arc<ClusterImage>>>>,
    /// Only a broker with a secured listener has one.
    key: Option<Arc<NodeKey>>,
    /// Whether the listeners that are too weak for records refuse them.
    refuses_records: watch::Sender<bool>,
    tolerated: Tolerated,
}

impl Security {
    /// Reads every store, and the JAAS file that `KAFKA_OPTS` names. Blocks on the disk, unless all is PLAINTEXT.
    pub fn load(config: &BrokerConfig) -> io::Result<Self> {
        let node_listeners = config.node_listeners();
        let of_clients = || config.listeners.iter().map(|listener| (&listener.name, listener.security_protocol));
        let of_nodes = || node_listeners.iter().map(|listener| (&listener.name, listener.security_protocol));
        let needs_jaas = of_clients().chain(of_nodes()).any(|(_, protocol)| protocol.uses_sasl());
        let jaas = if needs_jaas { JaasFile::of_server() } else { JaasFile::default() };
        let settings = |(name, protocol)| ListenerSettings { config, jaas: &jaas, name, protocol };

        let mut listeners = BTreeMap::new();
        let is_bound = |name: &str| node_listeners.iter().any(|node| node.name == name && node.bind.is_some());
        for (name, protocol) in of_clients().chain(of_nodes().filter(|(name, _)| is_bound(name))) {
            if !listeners.contains_key(name) {
                listeners.insert(name.clone(), Arc::new(settings((name.as_str(), protocol)).server()?));
            }
        }

        // Other brokers may serve nodes on the inter-broker listener, and during a migration on any listener.
        let mut others: Vec<_> = of_clients().collect();
        others.sort_by_key(|(name, _)| **name != config.inter_broker_listener);
        let mut credentials: Vec<Credentials> = Vec::new();
        for (name, protocol) in of_nodes().chain(others) {
            if protocol == SecurityProtocol::Plaintext || credentials.iter().any(|known| known.listener() == name) {
                continue;
            }
            let node = node_listeners.iter().find(|listener| listener.name == *name);
            match settings((name.as_str(), protocol)).client(node.is_some_and(|node| node.is_controller_listener)) {
                Ok(found) => credentials.push(found),
                Err(error) if node.is_some() && !config.is_alone() => return Err(error),
                Err(error) => tracing::debug!("{error}"),
            }
        }
        let console = console_tls(config)?.filter(|_| !listeners.contains_key(CONSOLE_LISTENER_NAME));
        let needs_key = config.listener(&config.inter_broker_listener).is_some()
            && listeners.values().any(|listener| !listener.is_plaintext());
        let security = Self {
            config: config.clone(),
            node_listeners,
            listeners,
            credentials,
            console,
            images: Arc::default(),
            key: needs_key.then(|| Arc::new(NodeKey::generate())),
            refuses_records: watch::Sender::new(true),
            tolerated: Tolerated::default(),
        };
        security.require_client_usage();
        Ok(security)
    }

    /// The settings that this was loaded from.
    #[must_use]
    pub const fn config(&self) -> &BrokerConfig {
        &self.config
    }

    /// Makes this the identity of the process towards other nodes. Call it before the first connection is opened.
    pub fn install(&self) {
        if !self.credentials.is_empty() {
            vltava_peer::security::install(self.credentials.clone());
        }
    }

    /// Lets nodes log in as the SCRAM users of the cluster, and brokers find each other's keys. Call it before any gate is made.
    pub fn follow_metadata(&self, images: watch::Receiver<Arc<ClusterImage>>) {
        self.images.get_or_init(|| images);
        let Some(keys) = self.keys() else { return };
        let mut listeners = Vec::from_iter(self.listeners.iter().map(|(name, listener)| ListenerCredentials {
            name: name.clone(),
            tls: listener.tls().cloned(),
            login: self.login(name),
        }));
        listeners.sort_by_key(|listener| listener.name != self.config.inter_broker_listener);
        records::install(keys, listeners);
    }

    /// What this broker adds to its registration.
    #[must_use]
    pub fn record_access(&self) -> Option<RecordAccess<'_>> {
        Some(RecordAccess {
            listener: &self.config.inter_broker_listener,
            public_key: self.key.as_ref()?.public(),
            protocol: self.config.record_protocol(),
        })
    }

    /// Whether any listener that this node binds uses TLS or SASL.
    #[must_use]
    pub fn has_secured_listener(&self) -> bool {
        self.listeners.values().any(|listener| !listener.is_plaintext())
    }

    /// Whether [`Self::watch`] has anything to do.
    #[must_use]
    pub fn needs_watching(&self) -> bool {
        self.has_secured_listener() || !self.credentials.is_empty() || self.console.is_some()
    }

    /// Fetches the keys of OAUTHBEARER issuers, then reloads certificates whenever their files change.
    pub async fn watch(self: Arc<Self>) {
        let watch = |listener: &Arc<SecuredListener>| {
            let tls = listener.tls().cloned();
            let sasl = listener.sasl().cloned();
            async move {
                if let Some(sasl) = sasl {
                    sasl.prefetch_keys().await;
                }
                if let Some(tls) = tls {
                    tls.watch().await;
                }
            }
        };
        let connectors = self.credentials.iter().filter_map(Credentials::tls).cloned();
        tokio::join!(
            futures::future::join_all(self.listeners.values().map(watch)),
            futures::future::join_all(connectors.map(tls::Connector::watch)),
            futures::future::join_all(self.console.clone().map(tls::Acceptor::watch)),
            self.probe_nodes(),
            self.guard_weak_listeners(),
        );
    }

    /// Lets the listeners that are too weak for records serve them only while another broker needs that.
    async fn guard_weak_listeners(&self) {
        let is_weak = |it: &NodeListener| {
            it.bind.is_some() && self.config.is_too_weak_for_records(&it.name, it.security_protocol)
        };
        let Some(listener) = self.node_listeners.iter().find(|it| is_weak(it)) else { return };
        let Some(mut images) = self.images.get().cloned() else { return };
        loop {
            let refuses = !needs_weak_listeners(&images.borrow_and_update(), self.config.node_id);
            if self.refuses_records.send_if_modified(|flag| std::mem::replace(flag, refuses) != refuses) {
                let state =
                    if refuses { "no longer serves records" } else { "serves records to brokers of an older release" };
                tracing::info!("listener {} {state}", listener.name);
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// Tries a handshake with every node after a reload, and with a refused one until it succeeds.
    async fn probe_nodes(&self) {
        let mut probed_reloads = 0;
        loop {
            self.require_client_usage();
            tokio::time::sleep(PROBE_INTERVAL).await;
            let reloads: u64 = self.credentials.iter().filter_map(Credentials::tls).map(tls::Connector::reloads).sum();
            let refused = refusals();
            let mut nodes = self.registered_nodes();
            nodes.retain(|node| reloads != probed_reloads || refused.iter().any(|(endpoint, _)| endpoint == node));
            probed_reloads = reloads;
            futures::future::join_all(nodes.iter().map(probe)).await;
        }
    }

    /// Keeps a renewal without the usage `clientAuth` from replacing a certificate that this node presents to others.
    /// The listener keeps it too, because its names decide who is a node.
    fn require_client_usage(&self) {
        let image = self.images.get().map(|images| Arc::clone(&images.borrow()));
        let brokers = image.iter().flat_map(|image| image.brokers.values());
        let others = Vec::from_iter(brokers.filter(|node| node.broker_id != self.config.node_id));
        if self.config.is_alone() && others.is_empty() {
            return;
        }
        for credentials in &self.credentials {
            let name = credentials.listener();
            let is_for_nodes = self.node_listeners.iter().any(|listener| listener.name == name)
                || others.iter().any(|node| node.listeners.get(name) == Some(&node.peer));
            let Some(connector) = credentials.tls().filter(|_| is_for_nodes) else { continue };
            let acceptor = self.listener(name).and_then(|listener| listener.tls());
            let is_presented = match acceptor {
                Some(acceptor) => acceptor.client_auth() != tls::ClientAuth::None,
                // Only the controllers may have the setting.
                None => {
                    credentials.login().is_none() || self.config.prefixed_setting(name, "ssl.client.auth").is_some()
                }
            };
            if is_presented {
                connector.require_client_usage();
                acceptor.into_iter().for_each(tls::Acceptor::require_client_usage);
            }
        }
    }

    fn registered_nodes(&self) -> Vec<Endpoint> {
        let Some(image) = self.images.get().map(|images| Arc::clone(&images.borrow())) else { return Vec::new() };
        let others = image.brokers.iter().filter(|(id, _)| **id != self.config.node_id);
        others.map(|(_, broker)| broker.peer.clone()).collect()
    }

    /// Stores that cannot be reloaded, and nodes with which this one cannot establish trust.
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        let bound = self.listeners.values().filter_map(|listener| listener.tls()).chain(&self.console);
        let outgoing = self.credentials.iter().filter_map(Credentials::tls).filter_map(tls::Connector::reload_failure);
        let failures = bound.filter_map(tls::Acceptor::reload_failure).chain(outgoing).map(|error| error.to_string());
        let stale = BTreeSet::from_iter(failures).into_iter().map(|failure| {
            Problem::warning(
                format!("keeps its previous TLS certificates, because it cannot load the new ones: {failure}"),
                "Correct the files, which are then loaded without a restart. A new password needs a restart.",
            )
        });
        let refused = refusals().into_iter().map(|(endpoint, reason)| {
            Problem::warning(
                format!("cannot open a trusted connection to the node at {}:{} {reason}", endpoint.host, endpoint.port),
                "Give both nodes certificates or logins that the other accepts, and restart no node until then unless a \
                 setting must change. See docs/operate/security/nodes.md.",
            )
        });
        let listener = &self.config.inter_broker_listener;
        let tolerated = self.tolerated_brokers().into_iter().map(|id| {
            let problem = Problem::warning(
                format!("serves records to broker {id}, which fails the authentication of listener {listener}"),
                "Give that broker a certificate and a login that the others accept, and restart it. With security.version 2 \
                 they refuse it. See docs/operate/security/nodes.md#records.",
            );
            Problem { blocks_finalizing: true, ..problem }
        });
        let unchecked = self.why_brokers_go_unchecked().map(|cause| {
            Problem::warning(
                format!("serves records to other brokers without the authentication of listener {listener}: {cause}"),
                "Correct that in each broker's settings, and restart the brokers. See docs/operate/security/nodes.md#records.",
            )
        });
        stale.chain(refused).chain(tolerated).chain(unchecked).collect()
    }

    /// What the settings lack for the inter-broker listener to authenticate other brokers, if there are any.
    fn why_brokers_go_unchecked(&self) -> Option<&'static str> {
        self.config.record_protocol()?;
        let brokers = self.images.get()?.borrow().live_brokers().count();
        let name = &self.config.inter_broker_listener;
        let listener = self.listener(name)?;
        let authenticates = self.config.authenticates(name, self.config.listener(name)?.security_protocol);
        if brokers < 2 || !authenticates {
            return None;
        }
        if listener.tls().is_some_and(|tls| !tls.trusts_itself()) {
            return Some("its trust store does not accept its own certificate");
        }
        (listener.sasl().is_some() && self.login(name).is_none()).then_some("it has no JAAS entry with a login")
    }

    /// Leaves out those that have restarted since.
    fn tolerated_brokers(&self) -> Vec<BrokerId> {
        let Some(image) = self.images.get().map(|images| Arc::clone(&images.borrow())) else { return Vec::new() };
        let key_of = |id| Some(RecordAccess::of(image.broker(id)?)?.public_key);
        let mut tolerated = self.tolerated.lock();
        tolerated.retain(|id, key| key_of(*id) == Some(key.as_str()));
        tolerated.keys().copied().collect()
    }

    /// Advertised host names that the certificates lack, one line each.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let peer = Some(&self.config.peer).filter(|_| !self.config.peer_shares_client_port());
        let warning = |listener: &crate::config::Listener| {
            let warning = self.listener(&listener.name)?.tls()?.missing_name_warning(&listener.advertised.host)?;
            Some(format!("listener {}: {warning}", listener.name))
        };
        self.config.listeners.iter().chain(peer).filter_map(warning).collect()
    }

    /// The certificates in use, each with the name of its listener.
    #[must_use]
    pub fn certificates(&self) -> Vec<(&str, CertificateInfo)> {
        self.dated_certificates().into_iter().map(|(listener, dated)| (listener, dated.info)).collect()
    }

    /// As [`Self::certificates`], with their lifetimes.
    #[must_use]
    pub fn dated_certificates(&self) -> Vec<(&str, DatedCertificate)> {
        let bound = self
            .listeners
            .values()
            .filter_map(|listener| Some((listener.name(), listener.tls()?.dated_certificates())));
        let outgoing = self.credentials.iter().filter(|credentials| self.listener(credentials.listener()).is_none());
        let outgoing =
            outgoing.filter_map(|credentials| Some((credentials.listener(), credentials.tls()?.dated_certificates())));
        let console = self.console.iter().map(|tls| (CONSOLE_LISTENER_NAME, tls.dated_certificates()));
        bound
            .chain(outgoing)
            .chain(console)
            .flat_map(|(name, all)| all.into_iter().map(move |one| (name, one)))
            .collect()
    }

    /// A listener that this node binds.
    #[must_use]
    pub fn listener(&self, name: &str) -> Option<&Arc<SecuredListener>> {
        self.listeners.get(name)
    }

    /// The gate that admits other nodes on a listener, or `None` if the listener is for clients only.
    #[must_use]
    pub fn gate(&self, name: &str, acceptor: Acceptor) -> Option<Gate> {
        let node = self.node_listeners.iter().find(|listener| listener.name == name)?;
        let listener = Arc::clone(self.listener(name)?);
        let records = self.record_gate(name, acceptor.clone());
        let acceptor = if self.config.is_too_weak_for_records(name, node.security_protocol) {
            acceptor.refusing_records(self.refuses_records.subscribe())
        } else {
            acceptor
        };
        let is_unauthenticated = !self.config.authenticates(name, node.security_protocol);
        // If clients need no certificates, every peer is anonymous, so the gate admits none.
        if listener.is_plaintext() || (is_unauthenticated && node.is_controller_listener) {
            return Some(Gate::open(acceptor, listener).with_records(records));
        }
        let listed = self.config.node_principals().into_iter().collect();
        let nodes = Nodes::new(listed, self.login(name), self.scram_users());
        Some(Gate::new(acceptor, listener, nodes.with_hosts(self.node_hosts())).with_records(records))
    }

    /// The gate for other brokers' records on a listener's port. `None` if the peer listener itself serves records.
    #[must_use]
    pub fn record_gate(&self, name: &str, acceptor: Acceptor) -> Option<Arc<RecordGate>> {
        let inter_broker = &self.config.inter_broker_listener;
        if self.config.record_protocol().is_none() || (name != inter_broker && name != self.config.peer.name) {
            return None;
        }
        let listener = self.listener(inter_broker)?;
        // Records keep the encryption that only the peer listener has.
        let tls = listener.tls().or(self.listener(&self.config.peer.name)?.tls());
        let protection = SecuredListener::new(inter_broker.clone(), tls.cloned(), listener.sasl().cloned());
        let logins = Nodes::new(BTreeSet::new(), self.login(inter_broker), self.scram_users());
        Some(Arc::new(RecordGate::new(acceptor, protection, logins, self.keys()?, Arc::clone(&self.tolerated))))
    }

    fn keys(&self) -> Option<Keys> {
        Some(Keys { own: self.key.clone()?, images: self.images.get()?.clone() })
    }

    /// How this node logs in to that listener of other nodes.
    fn login(&self, listener: &str) -> Option<sasl::ClientConfig> {
        self.credentials.iter().find(|credentials| credentials.listener() == listener)?.login().cloned()
    }

    fn node_hosts(&self) -> FindHosts {
        let images = Arc::clone(&self.images);
        let quorum = &self.config.quorum;
        let own_id = self.config.node_id;
        let voters = quorum.voters.iter().filter(|(id, _)| **id != own_id).map(|(_, address)| address);
        let servers = quorum.bootstrap_servers.iter().filter(|address| **address != self.config.peer.advertised);
        let configured: Vec<_> = voters.chain(servers).map(|address| address.host.clone()).collect();
        Arc::new(move || {
            let image = images.get().map(|images| Arc::clone(&images.borrow()));
            let others = image.iter().flat_map(|image| image.brokers.values()).filter(|node| node.broker_id != own_id);
            configured.iter().chain(others.map(|node| &node.peer.host)).cloned().collect()
        })
    }

    fn scram_users(&self) -> FindScramUser {
        let images = Arc::clone(&self.images);
        // A malformed list is rejected elsewhere during start-up.
        let initial_users =
            self.config.properties.get(INITIAL_USERS).and_then(|list| InitialUser::parse_list(list).ok());
        let initial_users: Vec<_> = initial_users.into_iter().flatten().map(|user| (user.credential(), user)).collect();
        Arc::new(move |mechanism, user| {
            let image = Arc::clone(&images.get()?.borrow());
            if !image.scram_credentials.has_initial_users() {
                let found = initial_users.iter().find(|(_, known)| known.mechanism == mechanism && known.name == user);
                if let Some((credential, _)) = found {
                    return Some(credential.clone());
                }
            }
            scram_credential(&image, mechanism, user)
        })
    }
}

/// The TLS of `vltava.console.https.listener`, if that is set. Blocks on the disk.
pub fn console_tls(config: &BrokerConfig) -> io::Result<Option<tls::Acceptor>> {
    // Its users log in, so it asks for client certificates only as a SASL_SSL listener would.
    let jaas = JaasFile::default();
    let protocol = SecurityProtocol::SaslSsl;
    let settings = ListenerSettings { config, jaas: &jaas, name: CONSOLE_LISTENER_NAME, protocol };
    let tls = config.console_https_listener().map(|_| tls::Acceptor::new(&|name| settings.tls_setting(name)));
    tls.transpose().map_err(|error| {
        let problem = format!("vltava.console.https.listener uses listener.name.console.ssl.*, or else ssl.*: {error}");
        io::Error::new(io::ErrorKind::InvalidInput, problem)
    })
}

/// A user's credential in the metadata log.
#[must_use]
pub fn scram_credential(image: &ClusterImage, mechanism: sasl::ScramMechanism, user: &str) -> Option<ScramCredential> {
    let stored = image.scram_credentials.get(user, scram::ScramMechanism::from_code(mechanism.code())?)?;
    Some(ScramCredential {
        salt: stored.salt.clone(),
        stored_key: stored.stored_key.clone(),
        server_key: stored.server_key.clone(),
        iterations: stored.iterations.try_into().ok()?,
    })
}

/// The settings as one listener sees them.
struct ListenerSettings<'a> {
    config: &'a BrokerConfig,
    jaas: &'a JaasFile,
    name: &'a str,
    protocol: SecurityProtocol,
}

impl ListenerSettings<'_> {
    fn server(&self) -> io::Result<SecuredListener> {
        let tls = self.protocol.uses_tls().then(|| tls::Acceptor::new(&|name| self.tls_setting(name)));
        let sasl = self
            .protocol
            .uses_sasl()
            .then(|| sasl::ServerConfig::new(&|name| self.setting(name), self.name, self.jaas));
        let tls = tls.transpose().map_err(|error| self.error(error))?;
        Ok(SecuredListener::new(self.name.to_owned(), tls, sasl.transpose().map_err(|error| self.error(error))?))
    }

    fn client(&self, is_controller_listener: bool) -> io::Result<Credentials> {
        let mechanism_setting = if is_controller_listener {
            "sasl.mechanism.controller.protocol"
        } else {
            "sasl.mechanism.inter.broker.protocol"
        };
        // Kafka's default is Kerberos. The first enabled mechanism takes its place.
        let first_enabled = || {
            let enabled = self.config.listener_setting(self.name, "sasl.enabled.mechanisms")?;
            enabled.split(',').find(|name| sasl::Mechanism::from_setting("", name).is_ok()).map(str::to_owned)
        };
        let lookup = |name: &str| self.setting(name).or_else(|| first_enabled().filter(|_| name == mechanism_setting));
        let failed = |error: String| self.error(format!("this node cannot connect to other nodes: {error}"));
        let tls = self.protocol.uses_tls().then(|| tls::Connector::new(&|name| self.tls_setting(name)));
        let login = self
            .protocol
            .uses_sasl()
            .then(|| sasl::ClientConfig::for_listener(&lookup, self.name, mechanism_setting, self.jaas));
        Ok(Credentials::new(
            self.name.to_owned(),
            tls.transpose().map_err(|error| failed(error.to_string()))?,
            login.transpose().map_err(|error| failed(error.to_string()))?,
        ))
    }

    fn tls_setting(&self, name: &str) -> Option<String> {
        // As in Kafka, a SASL_SSL listener asks for client certificates only if the setting has its prefix (KIP-684).
        let value = if name == "ssl.client.auth" && self.protocol == SecurityProtocol::SaslSsl {
            self.config.prefixed_setting(self.name, name)
        } else {
            self.config.listener_setting(self.name, name)
        };
        value.map(str::to_owned)
    }

    /// A setting by its full name. Prefixes match in any case.
    fn setting(&self, name: &str) -> Option<String> {
        let is_prefixed = name.starts_with("listener.name.");
        let matches = |given: &str| given == name || (is_prefixed && given.eq_ignore_ascii_case(name));
        self.config.properties.iter().find(|(given, _)| matches(given)).map(|(_, value)| value.clone())
    }

    fn error(&self, error: impl std::fmt::Display) -> io::Error {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("listener {} ({}): {error}", self.name, self.protocol.name()),
        )
    }
}
