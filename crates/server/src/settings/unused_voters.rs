//! Settings for ZooKeeper that also contain a part of a KRaft setup, which Kafka ignores in that mode.

use std::collections::BTreeMap;

use vltava_broker::config::Values;

use super::image_listeners::{name_and_port, own_voter_port};

const CONTROLLER_NAMES: &str = "controller.listener.names";

/// If this voter's port belongs to a listener that is not advertised, makes that the controller listener.
pub fn name_controller_listener(properties: &mut BTreeMap<String, String>) {
    if !properties.contains_key("zookeeper.connect") || properties.contains_key(CONTROLLER_NAMES) {
        return;
    }
    let listeners = |setting| -> Vec<(String, String)> {
        Values::new(properties).list(setting).iter().filter_map(|listener| name_and_port(listener)).collect()
    };
    let advertised = listeners("advertised.listeners");
    let own_port = own_voter_port(properties);
    let is_hidden = |name: &str| !advertised.is_empty() && advertised.iter().all(|(other, _)| other != name);
    let inter_broker = Values::new(properties).text("inter.broker.listener.name");
    let inter_broker = inter_broker.unwrap_or_else(|| "PLAINTEXT".to_owned()).to_ascii_uppercase();
    let own = listeners("listeners").into_iter().find(|(_, port)| Some(port) == own_port.as_ref());
    if let Some((name, _)) = own.filter(|(name, _)| is_hidden(name) && *name != inter_broker) {
        properties.insert(CONTROLLER_NAMES.to_owned(), name);
    }
}

#[cfg(test)]
mod tests {
    use vltava_properties::parse;

    use super::{CONTROLLER_NAMES, name_controller_listener};

    #[test]
    fn only_an_unadvertised_listener_becomes_the_controller_listener() {
        for (port, expected) in [(1, None), (2, Some("C")), (3, None)] {
            let text = "zookeeper.connect=zk\nbroker.id=7\nlisteners=A://:1,C://:2\nadvertised.listeners=A://a:1";
            let mut properties = parse(&format!("{text}\ncontroller.quorum.voters=7@a:{port}")).unwrap();
            name_controller_listener(&mut properties);
            assert_eq!(properties.get(CONTROLLER_NAMES).map(String::as_str), expected);
        }
    }
}
