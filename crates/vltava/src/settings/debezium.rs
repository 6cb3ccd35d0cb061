//! The variables that Debezium's broker image reads besides `KAFKA_*`. A `KAFKA_*` variable always wins.

use std::collections::BTreeMap;

use vltava_cli::formatted;
use vltava_types::HostPort;

use super::environment::{given, linked};

type Map = BTreeMap<String, String>;

const VOTERS: &str = "controller.quorum.voters";
const ZOOKEEPER_PORT: u16 = 2181;

/// Debezium's worker image reads none of these.
const BROKER_VARIABLES: [&str; 5] = ["NODE_ID", "BROKER_ID", "NODE_ROLE", "ZOOKEEPER_CONNECT", "CREATE_TOPICS"];

pub fn describes_broker(variables: &Map) -> bool {
    BROKER_VARIABLES.iter().any(|name| given(variables, name).is_some())
}

/// The properties that the variables stand for, without those that `written` has.
pub fn properties(variables: &Map, written: &Map) -> Map {
    let get = |name| given(variables, name);
    let has = |prefix: &str| written.keys().any(|name| name.starts_with(prefix));
    let mut properties = Map::new();
    let mut set = |name: &str, value: &str| properties.insert(name.to_owned(), value.to_owned());

    if let Some(id) = get("NODE_ID").or(get("BROKER_ID")).filter(|_| !has("broker.id")) {
        set("node.id", id);
    }
    let names_quorum = has(VOTERS) || has("controller.quorum.bootstrap.servers");
    let zookeeper = get("ZOOKEEPER_CONNECT").map(str::to_owned).or_else(|| linked(variables, ZOOKEEPER_PORT));
    let zookeeper = zookeeper.filter(|_| !names_quorum && !has("cluster.id"));
    if let Some(zookeeper) = &zookeeper {
        set("zookeeper.connect", zookeeper);
    }
    let is_debezium = describes_broker(variables) || zookeeper.is_some();
    let has_controller_listener = written.get("listeners").is_some_and(|list| list.contains("CONTROLLER://"));
    if is_debezium && (names_quorum || has_controller_listener) {
        set("controller.listener.names", "CONTROLLER");
    }
    let role = get("NODE_ROLE");
    if let Some(role) = role {
        set("process.roles", if role == "combined" { "broker,controller" } else { role });
    }

    // `PORT` and `HOST_NAME` are common names, which mean something only beside Debezium's.
    let own = |name| get(name).filter(|_| is_debezium);
    if role == Some("controller") {
        set("listeners", &format!("CONTROLLER://:{}", get("CONTROLLER_PORT").unwrap_or("9093")));
    } else {
        if let Some(port) = own("PORT").filter(|_| !has("listeners")) {
            set("port", port);
        }
        let host = get("ADVERTISED_HOST_NAME").or(own("HOST_NAME").filter(|host| *host != "0.0.0.0"));
        if !has("advertised.") && (host.is_some() || own("ADVERTISED_PORT").is_some()) {
            let port = get("ADVERTISED_PORT").or(own("PORT")).unwrap_or("9092");
            set("advertised.listeners", &format!("PLAINTEXT://{}", HostPort::join(host.unwrap_or_default(), port)));
        }
    }
    properties.retain(|name, _| !written.contains_key(name));
    properties
}

/// Earlier releases ignored `NODE_ID`, so a broker without other voters may have its data as node 1. Returns a warning.
pub fn keep_stored_node_id(properties: &mut Map) -> Option<String> {
    let stored_id = |directory: &std::path::PathBuf| {
        super::read_properties(&directory.join("meta.properties")).ok()?.remove("node.id")
    };
    let stored = formatted::directories(properties).iter().find_map(stored_id)?;
    if stored != "1" || properties.keys().any(|name| name == VOTERS || name == "controller.quorum.bootstrap.servers") {
        return None;
    }
    let asked = properties.insert("node.id".to_owned(), stored).filter(|asked| asked.trim() != "1")?;
    Some(format!("the existing data belongs to node 1, so the id {asked} of NODE_ID or BROKER_ID has no effect"))
}
