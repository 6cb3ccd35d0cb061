//! The default listeners in a container, where nothing outside can reach a loopback address.

use std::collections::BTreeMap;

use vltava_broker::config::Values;
use vltava_types::HostPort;

const DEFAULT_PORT: &str = "9092";

/// If `listeners` is unset, binds each advertised listener and this voter's port on all interfaces. May return a warning.
///
/// The images disagree where only `PLAINTEXT` is advertised: Confluent's binds the advertised port, while Apache's and
/// Bitnami's bind 9092.
pub fn fill_in(properties: &mut BTreeMap<String, String>, is_confluent_style: bool) -> Option<String> {
    if properties.contains_key("listeners") {
        return None;
    }
    let default_port = properties.remove("port").unwrap_or_else(|| DEFAULT_PORT.to_owned());
    let values = Values::new(properties);
    let advertised = values.list("advertised.listeners");
    let mut ports: Vec<(String, String)> = advertised.iter().filter_map(|listener| name_and_port(listener)).collect();
    let mut warning = None;
    match ports.as_mut_slice() {
        [] => ports.push(("PLAINTEXT".to_owned(), default_port.clone())),
        [(name, port)] if name == "PLAINTEXT" && *port != default_port && !is_confluent_style => {
            warning = Some(format!(
                "clients are told port {port}, but the broker listens on {default_port}: publish {port}:{default_port}, \
                 or set KAFKA_LISTENERS=PLAINTEXT://:{port}"
            ));
            port.clone_from(&default_port);
        }
        _ => {}
    }
    if let Some((name, port)) = controller_listener(properties)
        && ports.iter().all(|(other_name, other_port)| *other_name != name && *other_port != port)
    {
        ports.push((name, port));
    }
    let is_alone =
        values.list("controller.quorum.voters").len() + values.list("controller.quorum.bootstrap.servers").len() == 0;
    if is_alone
        && !crate::zookeeper::may_span_hosts(properties)
        && !properties.keys().any(|name| name.starts_with("advertised."))
    {
        properties.insert("advertised.listeners".to_owned(), format!("PLAINTEXT://localhost:{default_port}"));
    }
    let listeners: Vec<String> = ports.iter().map(|(name, port)| format!("{name}://:{port}")).collect();
    properties.insert("listeners".to_owned(), listeners.join(","));
    warning
}

pub(super) fn name_and_port(listener: &str) -> Option<(String, String)> {
    HostPort::parse_listener(listener).map(|(name, address)| (name, address.port.to_string()))
}

/// The first controller listener, on the port that `controller.quorum.voters` gives for this node.
fn controller_listener(properties: &BTreeMap<String, String>) -> Option<(String, String)> {
    let name = Values::new(properties).list("controller.listener.names").into_iter().next()?;
    Some((name.to_ascii_uppercase(), own_voter_port(properties)?))
}

pub(super) fn own_voter_port(properties: &BTreeMap<String, String>) -> Option<String> {
    let values = Values::new(properties);
    let is_broker_id = !properties.contains_key("node.id") && properties.contains_key("broker.id");
    let prefix = format!("{}@", values.int(if is_broker_id { "broker.id" } else { "node.id" }));
    let voters = values.list("controller.quorum.voters");
    Some(HostPort::parse(voters.iter().find_map(|voter| voter.strip_prefix(&prefix))?)?.port.to_string())
}

#[cfg(test)]
mod tests {
    use vltava_properties::parse;

    use super::fill_in;

    #[test]
    fn localhost_is_not_advertised_to_brokers_on_other_hosts() {
        for (connect, is_advertised) in [("", true), ("localhost:2181", true), ("zookeeper:2181", false)] {
            let mut properties = parse(&format!("zookeeper.connect={connect}")).unwrap();
            fill_in(&mut properties, true);
            assert_eq!(properties.contains_key("advertised.listeners"), is_advertised, "{connect}");
        }
    }

    #[test]
    fn unset_listeners_bind_all_interfaces() {
        for (given, is_confluent_style, expected) in [
            ("cluster.id=x", false, "PLAINTEXT://:9092"),
            ("listeners=A://localhost:1", false, "A://localhost:1"),
            ("advertised.listeners=PLAINTEXT://localhost:29092", false, "PLAINTEXT://:9092"),
            ("advertised.listeners=PLAINTEXT://localhost:29092", true, "PLAINTEXT://:29092"),
            ("advertised.listeners=a://kafka:1,B://[::1]:2", false, "A://:1,B://:2"),
            (
                "node.id=2\ncontroller.listener.names=C\ncontroller.quorum.voters=1@a:7,2@b:8",
                false,
                "PLAINTEXT://:9092,C://:8",
            ),
        ] {
            let mut properties = parse(given).unwrap();
            fill_in(&mut properties, is_confluent_style);
            assert_eq!(properties["listeners"], expected, "{given}");
        }
    }
}
