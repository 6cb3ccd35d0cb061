//! The security settings of each listener, and which listeners carry the traffic between nodes.

use vltava_metadata::configs::{ConfigDef, near_miss};

use crate::listeners::{
    NODE_LISTENER_NAMES, controller_listener_names, parse_listeners, protocol_of, security_protocols, upper_case_list,
};
use crate::reader::Reader;
use crate::{BrokerConfig, HostPort, SecurityProtocol};

const LISTENER_PREFIX: &str = "listener.name.";

const CONSOLE_HTTPS_LISTENER: &str = "vltava.console.https.listener";

/// The name in the prefix of the console's own `ssl.*` settings.
pub const CONSOLE_LISTENER_NAME: &str = "CONSOLE";

/// The classes that `authorizer.class.name` may name. All of them select the one authorizer.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// A listener on which this node accepts other nodes, or whose settings it uses to connect to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeListener {
    pub name: String,
    pub security_protocol: SecurityProtocol,
    /// `None` if this node does not accept other nodes on it.
    pub bind: Option<HostPort>,
    /// Whether `controller.listener.names` names it. Otherwise clients use it too.
    pub is_controller_listener: bool,
}

impl BrokerConfig {
    /// `listener.name.<listener>.<name>`, or else `name`, as written. The listener's name matches in any case.
    #[must_use]
    pub fn listener_setting(&self, listener: &str, name: &str) -> Option<&str> {
        self.prefixed_setting(listener, name).or_else(|| self.properties.get(name).map(String::as_str))
    }

    /// `listener.name.<listener>.<name>` only.
    #[must_use]
    pub fn prefixed_setting(&self, listener: &str, name: &str) -> Option<&str> {
        let wanted = format!("{LISTENER_PREFIX}{listener}.{name}");
        self.properties.iter().find(|(name, _)| name.eq_ignore_ascii_case(&wanted)).map(|(_, value)| value.as_str())
    }

    /// The listeners for traffic between nodes. The first is the one that the voters' addresses belong to.
    #[must_use]
    pub fn node_listeners(&self) -> Vec<NodeListener> {
        let reader = &mut Reader::new(self.properties.clone());
        let protocols = security_protocols(reader);
        let bound = parse_listeners(reader, "listeners");
        let controller_names = controller_listener_names(reader);
        let mut names = upper_case_list(reader, NODE_LISTENER_NAMES);
        // Without a protocol for the controller listener, a broker connects to the voters with its own peer listener's
        // settings.
        names.extend(controller_names.iter().filter(|name| protocols.contains_key(*name)).cloned());
        names.push(self.peer.name.clone());
        let mut listeners: Vec<NodeListener> = Vec::new();
        for name in names {
            if listeners.iter().all(|listener| listener.name != name) {
                listeners.push(NodeListener {
                    security_protocol: protocol_of(&protocols, &name),
                    bind: bound.iter().find(|(other, _)| *other == name).map(|(_, address)| address.clone()),
                    is_controller_listener: controller_names.contains(&name),
                    name,
                });
            }
        }
        listeners
    }

    /// Whether a listener authenticates its clients, by SASL or by a client certificate.
    #[must_use]
    pub fn authenticates(&self, listener: &str, protocol: SecurityProtocol) -> bool {
        match protocol {
            SecurityProtocol::Plaintext => false,
            SecurityProtocol::Ssl => self.listener_setting(listener, "ssl.client.auth").is_some_and(|mode| {
                ["required", "requested"].iter().any(|asks| mode.trim().eq_ignore_ascii_case(asks))
            }),
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
        }
    }

    /// The principals that are nodes besides this node's own: `vltava.node.principals`, or else `super.users`.
    #[must_use]
    pub fn node_principals(&self) -> Vec<String> {
        let list = self.values().text("vltava.node.principals").or_else(|| self.values().text("super.users"));
        split_principals(&list.unwrap_or_default()).map(str::to_owned).collect()
    }

    /// Where the console is served over HTTPS, if it is.
    #[must_use]
    pub fn console_https_listener(&self) -> Option<HostPort> {
        let is_enabled = self.values().text("vltava.console.enable").as_deref() != Some("false");
        HostPort::parse(&self.values().text(CONSOLE_HTTPS_LISTENER).filter(|_| is_enabled)?)
    }

    /// Whether this node is the only voter and knows of no other node.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.is_voter() && self.quorum.voters.len() == 1
    }
}

/// Checks a security setting that is enforced. `name` may carry the prefix of a listener.
pub(super) fn check_setting(reader: &mut Reader, config: &ConfigDef, name: &str, value: &str) {
    // Kafka reads a listener's own value in any case.
    let is_any_case = config.name == "ssl.client.auth" && config.name != name;
    if let Err(error) = config.parse(&if is_any_case { value.to_ascii_lowercase() } else { value.to_owned() }) {
        // Any text is a valid password, so this shows no secret.
        return reader.problem(error.to_string().replacen(config.name, name, 1));
    }
    // Otherwise the rest of a key would be logged as names of unknown settings.
    if config.is_sensitive() && value.starts_with("-----BEGIN") && !value.contains("-----END") {
        return reader.problem(format!("{name} has no -----END line: end each line of PEM text with a backslash"));
    }
    if config.name != name {
        return check_prefix(reader, config, name);
    }
    match name {
        "authorizer.class.name" if !value.is_empty() && !AUTHORIZERS.contains(&value) => reader.problem(format!(
            "authorizer.class.name is a security setting that Vltava enforces only with {} or {}",
            AUTHORIZERS[0], AUTHORIZERS[1]
        )),
        "super.users" | "vltava.node.principals" => {
            if name == "super.users" && split_principals(value).any(|principal| principal == "User:") {
                reader.warning(
                    "super.users has \"User:\", which is every client whose certificate has no subject; nodes need no \
                     super user, so remove it"
                        .to_owned(),
                );
            }
            if let Some(principal) = split_principals(value).find(|principal| !principal.contains(':')) {
                let message = format!("{name} has {principal:?}; it is written User:name;User:name");
                // Kafka reads `super.users` only in its authorizer.
                let is_read = name != "super.users" || reader.values().text("authorizer.class.name").is_some();
                if is_read { reader.problem(message) } else { reader.warning(message) }
            }
        }
        _ => {}
    }
}

/// Reports listeners of nodes and of the console that cannot work, and those that leave a secured cluster open.
pub(super) fn check_node_listeners(reader: &mut Reader, config: &BrokerConfig) {
    if let Some(text) = config.values().text(CONSOLE_HTTPS_LISTENER).filter(|text| HostPort::parse(text).is_none()) {
        reader.problem(format!("{CONSOLE_HTTPS_LISTENER} is {text:?}; it is written host:port"));
    }
    let listeners = config.node_listeners();
    let has_authorizer = config.values().text("authorizer.class.name").is_some();
    let protocols = config.listeners.iter().map(|listener| listener.security_protocol);
    let mut protocols = protocols.chain(listeners.iter().map(|listener| listener.security_protocol));
    let is_secured = has_authorizer || protocols.any(|protocol| protocol != SecurityProtocol::Plaintext);
    for NodeListener { name, security_protocol, bind, is_controller_listener } in &listeners {
        let Some(bind) = bind.as_ref().filter(|_| is_secured && !config.authenticates(name, *security_protocol)) else {
            continue;
        };
        let client_auth = format!("{LISTENER_PREFIX}{}.ssl.client.auth=required", name.to_ascii_lowercase());
        let abilities = if config.is_too_weak_for_records(name, *security_protocol) {
            "delete topics, join as a broker"
        } else {
            "read and write all records"
        };
        let open = format!(
            "anyone who can connect to {} can act as a node: {abilities}, and change users and ACLs",
            bind.bind_address()
        );
        match security_protocol {
            SecurityProtocol::Plaintext => reader.warning(format!(
                "traffic between nodes is not secured: listener {name} is PLAINTEXT, so {open}. Make it SASL_SSL, or \
                 SSL with client certificates"
            )),
            _ if *is_controller_listener => reader.warning(format!(
                "traffic between nodes is not authenticated: listener {name} asks for no client certificate, so \
                 {open}. Set {client_auth}"
            )),
            _ if config.is_alone() => {}
            _ => reader.problem(format!(
                "other nodes would share listener {name} with clients, but it asks for no client certificate and \
                 cannot tell them apart: set {client_auth}, use SASL, or add a controller listener to listeners"
            )),
        }
    }
}

fn split_principals(list: &str) -> impl Iterator<Item = &str> {
    list.split(';').map(str::trim).filter(|principal| !principal.is_empty())
}

/// A setting under a prefix that nothing reads would look like protection.
fn check_prefix(reader: &mut Reader, config: &ConfigDef, name: &str) {
    let prefix = &name[LISTENER_PREFIX.len()..name.len() - config.name.len() - 1];
    let (listener, mechanism) = prefix.split_once('.').map_or((prefix, None), |(first, second)| (first, Some(second)));
    let is_sasl = (config.name.contains("sasl.") && !config.name.starts_with("sasl.mechanism."))
        || config.name == "connections.max.reauth.ms";
    let bound = parse_listeners(reader, "listeners").into_iter().map(|(name, _)| name);
    let console = reader.values().text(CONSOLE_HTTPS_LISTENER).map(|_| CONSOLE_LISTENER_NAME.to_owned());
    let known: Vec<String> = bound.chain(controller_listener_names(reader)).chain(console).collect();
    if !known.iter().any(|known| known.eq_ignore_ascii_case(listener)) {
        report_absent_listener(reader, config, name, &listener.to_ascii_uppercase(), &known);
    } else if !is_sasl && (mechanism.is_some() || !config.name.starts_with("ssl.")) {
        let restricts = ["authorizer.class.name", "allow.everyone.if.no.acl.found", "ssl.client.auth"];
        if restricts.contains(&config.name) || config.name.starts_with("vltava.") {
            reader.problem(format!("{name} is a security setting that Vltava does not enforce with that prefix"));
        } else {
            reader.warning(format!("{name} has no effect with that prefix, as in Kafka"));
        }
    }
}

/// Nodes may share a file, so a listener in the protocol map is another node's and no misspelling.
fn report_absent_listener(reader: &mut Reader, config: &ConfigDef, name: &str, listener: &str, known: &[String]) {
    let message = format!("{name} has no effect: this node has no listener {listener}");
    let is_declared = security_protocols(reader).contains_key(listener) || ["SSL", "SASL"].contains(&listener);
    match known.iter().find(|known| near_miss::is_for_listener(config.name, listener, known)) {
        Some(meant) if !is_declared => reader.problem(format!("{message}; did you mean {meant}?")),
        _ => reader.warning(message),
    }
}
