//! `KAFKA_*` variables, mapped to properties as the official Kafka image maps them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::configs::broker_config;
use vltava_properties::{self as properties, text_file};

use super::bitnami;

/// Variables that configure Kafka's scripts and its JVM, and are not properties.
const NOT_PROPERTIES: [&str; 18] = [
    "KAFKA_CLUSTERS_DIR",
    "KAFKA_CREATE_TOPICS",
    "KAFKA_CREATE_TOPICS_SEPARATOR",
    "KAFKA_DEBUG",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// `KAFKA_A_B` is `a.b`, `__` stands for `_` and `___` for `-`; `CLUSTER_ID` is `cluster.id`.
///
/// Bitnami's `KAFKA_CFG_A_B` is `a.b` too and takes precedence; its `KAFKA_KRAFT_CLUSTER_ID` is `cluster.id`. In its
/// names, the listeners `SASL_SSL` and `SASL_PLAINTEXT` keep their single underscore.
pub fn properties(variables: impl Iterator<Item = (String, String)>) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::new();
    let mut prefixed = BTreeMap::new();
    for (variable, value) in variables {
        if variable == "CLUSTER_ID" {
            properties.insert("cluster.id".to_owned(), value);
        } else if variable == "KAFKA_KRAFT_CLUSTER_ID" {
            prefixed.insert("cluster.id".to_owned(), value);
        } else if let Some(name) = variable.strip_prefix("KAFKA_CFG_") {
            prefixed.insert(bitnami_property_name(name), property_value(value));
        } else if let Some(name) = variable.strip_prefix("KAFKA_")
            && !NOT_PROPERTIES.contains(&variable.as_str())
            && !bitnami::is_variable(&variable)
            && !is_service_link(name, &value)
        {
            properties.insert(property_name(name), property_value(value));
        }
    }
    properties.extend(prefixed);
    properties
}

/// The properties of another service, whose variables start with `prefix`. Those of its JVM and its log are left out.
pub fn with_prefix(prefix: &str, variables: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let property = |(variable, value): (&String, &String)| {
        let name = variable.strip_prefix(prefix)?;
        let is_for_java = name.starts_with("LOG4J") || name.starts_with("JMX_") || name.ends_with("OPTS");
        let is_link = if name == "PORT" { value.starts_with("tcp://") } else { is_service_link(name, value) };
        (!is_for_java && !is_link).then(|| (property_name(name), property_value(value.clone())))
    };
    variables.iter().filter_map(property).collect()
}

/// The value of a variable that is not blank.
pub fn given<'a>(variables: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    variables.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// The addresses of the containers with this port that `docker run --link` has announced, separated by commas.
pub fn linked(variables: &BTreeMap<String, String>, port: u16) -> Option<String> {
    let suffix = format!("_PORT_{port}_TCP");
    // Kubernetes announces every service in the same form, but without the link's name.
    let address = |(name, value): (&String, &String)| {
        variables.get(&format!("{}_NAME", name.strip_suffix(&suffix)?))?;
        value.strip_prefix("tcp://").map(str::to_owned)
    };
    let addresses: BTreeSet<String> = variables.iter().filter_map(address).collect();
    (!addresses.is_empty()).then(|| Vec::from_iter(addresses).join(","))
}

fn property_name(variable: &str) -> String {
    variable.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

fn bitnami_property_name(variable: &str) -> String {
    let name = property_name(variable);
    match name.strip_prefix("listener.name.sasl.") {
        // `ssl.client.auth` and the like belong to a listener called `SASL`.
        Some(rest) if broker_config(rest).is_none() && (rest.starts_with("ssl.") || rest.starts_with("plaintext.")) => {
            format!("listener.name.sasl_{rest}")
        }
        _ => name,
    }
}

/// The images write each variable into a properties file, so a backslash continues a line or begins an escape.
///
/// Two things that Java would lose are kept: the lines after a plain line break, as in PEM text, and a backslash before
/// a character that no properties file escapes, as in the pattern `\w+\.com` or the name `CN=Doe\, J`.
fn property_value(value: String) -> String {
    if !value.contains('\\') {
        return value;
    }
    let mut line = String::from("value=");
    let normalized = text_file::normalize_line_endings(&value);
    let mut characters = normalized.chars();
    while let Some(character) = characters.next() {
        match character {
            '\n' => line.push_str(r"\n"),
            '\\' => {
                let escaped = characters.next();
                let is_kept = |next: char| !next.is_whitespace() && !r#"fnrtu\"'=:;#!"#.contains(next);
                line.push_str(if escaped.is_some_and(is_kept) { r"\\" } else { r"\" });
                line.extend(escaped);
            }
            other => line.push(other),
        }
    }
    properties::parse(&line).ok().and_then(|mut parsed| parsed.remove("value")).unwrap_or(value)
}

/// Kubernetes announces a service called `kafka` or `kafka-*` to every pod with variables such as
/// `KAFKA_PORT=tcp://10.0.0.1:9092`. Read as properties, they would keep the broker from starting.
fn is_service_link(name: &str, value: &str) -> bool {
    name == "PORT"
        || (name.ends_with("_PORT") && value.starts_with("tcp://"))
        || name.ends_with("SERVICE_HOST")
        || name.contains("SERVICE_PORT")
        || (name.contains("PORT_") && name.contains("_TCP"))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::{properties, property_value};

    fn check(variables: &[(&str, &str)], expected: Expect) {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let read: Vec<String> =
            properties(variables).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        expected.assert_eq(&read.join("\n"));
    }

    #[test]
    fn single_underscores_become_dots_and_double_ones_stay() {
        check(
            &[
                ("KAFKA_NODE_ID", "1"),
                ("KAFKA_LISTENER_NAME_A__B_X", "2"),
                ("KAFKA_A___B", "3"),
                ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
                ("PATH", "/bin"),
            ],
            expect![[r#"
                a-b=3
                cluster.id=4L6g3nShT-eMCtK--X86sw
                listener.name.a_b.x=2
                node.id=1"#]],
        );
    }

    #[test]
    fn bitnami_variables_take_precedence() {
        check(
            &[("KAFKA_CFG_NODE_ID", "0"), ("KAFKA_NODE_ID", "1"), ("KAFKA_KRAFT_CLUSTER_ID", "abc")],
            expect!["cluster.id=abc\nnode.id=0"],
        );
    }

    #[test]
    fn bitnamis_names_tell_the_listeners_sasl_and_sasl_ssl_apart() {
        check(
            &[
                ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_CLIENT_AUTH", "a"),
                ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", "b"),
                ("KAFKA_TLS_CLIENT_AUTH", "no property"),
                ("KAFKA_TLS_UNKNOWN", "c"),
            ],
            expect!["listener.name.sasl.ssl.client.auth=a\nlistener.name.sasl_ssl.ssl.client.auth=b\ntls.unknown=c"],
        );
    }

    #[test]
    fn values_have_the_escapes_of_a_properties_file() {
        for (value, expected) in [
            ("a \\\n  b \\\r\n\tc;\n", "a b c;\n"),
            (r#"a \ b=\"c\" d\=\\w"#, r#"a  b="c" d=\w"#),
            ("BEGIN\\n\\\nkey\nEND\\u0021\\", "BEGIN\nkey\nEND!"),
            (r"^(\w+)\.com/\1", r"^(\w+)\.com/\1"),
            (r"C:\users", r"C:\users"),
            (r"CN=Doe\, J\+\|\/\(\$", r"CN=Doe\, J\+\|\/\(\$"),
        ] {
            assert_eq!(property_value(value.to_owned()), expected);
        }
    }

    #[test]
    fn script_variables_and_service_links_are_not_properties() {
        check(
            &[
                ("KAFKA_HEAP_OPTS", "-Xmx1g"),
                ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
                ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
                ("KAFKA_VLTAVA_PORT", "tcp://10.0.0.2:9092"),
                ("KAFKA_VLTAVA_SERVICE_HOST", "10.0.0.2"),
                ("KAFKA_SERVICE_HOST", "10.0.0.1"),
                ("KAFKA_SERVICE_PORT_CLIENT", "9092"),
            ],
            expect![""],
        );
    }
}
