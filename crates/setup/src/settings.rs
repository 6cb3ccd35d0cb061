//! The security settings of nodes and of their administrator.

use std::path::Path;

pub const ADMIN: &str = "admin";
pub const MECHANISM: &str = "SCRAM-SHA-512";

/// The nodes' certificates have this common name, or one that begins with it.
pub const NODE_NAME: &str = "vltava-node";

pub type Settings = Vec<(&'static str, String)>;

/// Nodes identify each other by certificates with the common name `node_name`. Clients log in, and need ACLs.
#[must_use]
pub fn of_node(key_store: &Path, trust_store: &Path, node_name: &str, admin_password: &str) -> Settings {
    vec![
        ("ssl.keystore.type", "PEM".to_owned()),
        ("ssl.keystore.location", key_store.display().to_string()),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", trust_store.display().to_string()),
        ("listener.name.controller.ssl.client.auth", "required".to_owned()),
        ("vltava.node.principals", format!("User:CN={node_name}")),
        ("sasl.enabled.mechanisms", format!("{MECHANISM},SCRAM-SHA-256")),
        ("vltava.scram.initial.users", format!("{MECHANISM}=[name={ADMIN},password={admin_password}]")),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
        ("super.users", format!("User:{ADMIN}")),
    ]
}

/// The client settings of the administrator, without addresses.
#[must_use]
pub fn of_admin(trust_store: &Path, mechanism: &str, password: &str) -> Settings {
    let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
    let login =
        format!("org.apache.kafka.common.security.{module} required username=\"{ADMIN}\" password=\"{password}\";");
    vec![
        ("security.protocol", "SASL_SSL".to_owned()),
        ("ssl.truststore.type", "PEM".to_owned()),
        ("ssl.truststore.location", trust_store.display().to_string()),
        ("sasl.mechanism", mechanism.to_owned()),
        ("sasl.jaas.config", login),
    ]
}

/// The lines of a properties file.
pub fn to_properties<Name: AsRef<str>>(settings: impl IntoIterator<Item = (Name, String)>) -> String {
    let lines = settings.into_iter().map(|(name, value)| format!("{}={}\n", name.as_ref(), escape_for_java(&value)));
    lines.collect()
}

/// Java reads properties files as Latin-1.
fn escape_for_java(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}
