//! The variables that Debezium's broker image reads besides `KAFKA_*`. A `KAFKA_*` variable always wins.

use std::collections::BTreeMap;

use vltava_properties::formatted;
use vltava_types::HostPort;

use super::environment::{given, linked};

type Map = BTreeMap<String, String>;

const VOTERS: &str = "controller.quorum.voters";
const ZOOKEEPER_PORT: u16 = 2181;

/// Only a broker has these. Compose files give `ZOOKEEPER_CONNECT` to workers too.
const BROKER_VARIABLES: [&str; 3] = ["NODE_ID", "BROKER_ID", "NODE_ROLE"];

pub fn describes_broker(variables: &Map) -> bool {
    BROKER_VARIABLES.iter().any(|name| given(variables, name).is_some())
}

/// The properties that the variables stand for, without those that `written` has. These names are common and earlier
/// releases ignored them, so a value that cannot be meant for Debezium's image gives only a warning.
pub fn properties(variables: &Map, written: &Map, warnings: &mut Vec<String>) -> Map {
    let get = |name| given(variables, name);
    let has = |prefix: &str| written.keys().any(|name| name.starts_with(prefix));
    let mut properties = Map::new();
    let mut set = |name: &str, value: &str| properties.insert(name.to_owned(), value.to_owned());

    let mut usable = |name, is_usable: &dyn Fn(&str) -> bool, reason: &str| {
        let value = get(name)?;
        warnings.extend((!is_usable(value)).then(|| format!("{name}={value} has no effect: {reason}")));
        is_usable(value).then_some(value)
    };

    let has_own_id = has("node.id") || has("broker.id");
    let is_number = |id: &str| id.trim().parse::<u32>().is_ok();
    let ids = ["NODE_ID", "BROKER_ID"].map(|name| usable(name, &is_number, "it is not a number"));
    let id = ids.into_iter().flatten().next().filter(|_| !has_own_id);
    if let Some(id) = id {
        set("node.id", id);
    }
    let names_quorum = has(VOTERS) || has("controller.quorum.bootstrap.servers");
    let zookeeper = get("ZOOKEEPER_CONNECT").map(str::to_owned).or_else(|| linked(variables, ZOOKEEPER_PORT));
    let zookeeper = zookeeper.filter(|_| !names_quorum && !has("cluster.id"));
    if let Some(zookeeper) = &zookeeper {
        set("zookeeper.connect", zookeeper);
    }
    let is_role = |role: &str| role == "combined" || (names_quorum && ["broker", "controller"].contains(&role));
    let reason = "it must be combined, or broker or controller with KAFKA_CONTROLLER_QUORUM_VOTERS";
    let role = usable("NODE_ROLE", &is_role, reason).filter(|_| !has_own_id);
    let is_debezium =
        !has_own_id && (id.is_some() || role.is_some() || zookeeper.is_some() || get("CREATE_TOPICS").is_some());
    let has_controller_listener = written.get("listeners").is_some_and(|list| list.contains("CONTROLLER://"));
    if is_debezium && (names_quorum || has_controller_listener) {
        set("controller.listener.names", "CONTROLLER");
    }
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
        let listening = match written.get("listeners") {
            Some(list) => {
                let mut listeners = list.split(',').filter_map(HostPort::parse_listener);
                listeners.find(|(name, _)| name == "PLAINTEXT").map(|(_, address)| address.port.to_string())
            }
            None => Some(written.get("port").map(String::as_str).or(own("PORT")).unwrap_or("9092").to_owned()),
        };
        if let Some(listening) = listening
            && !has("advertised.")
            && (host.is_some() || own("ADVERTISED_PORT").is_some())
        {
            let port = get("ADVERTISED_PORT").unwrap_or(&listening);
            set("advertised.listeners", &format!("PLAINTEXT://{}", HostPort::join(host.unwrap_or_default(), port)));
        }
    }
    properties.retain(|name, _| !written.contains_key(name));
    properties
}

/// Earlier releases ignored `NODE_ID`, so a broker without other voters may have its data under another id. Returns a warning.
pub fn keep_stored_node_id(properties: &mut Map) -> Option<String> {
    let stored_id =
        |directory: &std::path::PathBuf| super::read_file(&directory.join("meta.properties")).ok()?.remove("node.id");
    let stored = formatted::directories(properties).iter().find_map(stored_id)?;
    if properties.keys().any(|name| name == VOTERS || name == "controller.quorum.bootstrap.servers") {
        return None;
    }
    let asked = properties.insert("node.id".to_owned(), stored.clone()).filter(|asked| asked.trim() != stored)?;
    Some(format!("the existing data belongs to node {stored}, so the id {asked} of NODE_ID or BROKER_ID has no effect"))
}
