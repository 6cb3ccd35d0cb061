//! add-controller and remove-controller: change the voters of the metadata quorum (KIP-853).

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::add_raft_voter_request::Listener;
use vltava_types::{DirectoryId, HostPort, Uuid};

use super::GRAMMAR;
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;
use crate::kafka::cluster::{CANNOT_UNREGISTER_CONTROLLERS, can_unregister_controllers};
use crate::kafka::connection::reach;
use crate::kafka::exceptions::java_text;
use crate::kafka::subcommands::Parsed;
use crate::settings_file::read_settings;

type Settings = BTreeMap<String, String>;

/// Runs on the new controller's host: `--command-config` is that node's properties file.
pub async fn add(parsed: &Parsed, connection: &Target, console: &mut Console<'_>) -> Result<u8, Failure> {
    let file = parsed.value("--command-config").ok_or_else(|| {
        refuse("You must supply the configuration file of the controller you are adding when using add-controller.")
    })?;
    let settings = read_settings(file)?;
    let node_id = node_id(&settings)?;
    let directory_id = directory_id(&settings)?;
    let listeners = controller_listeners(&settings)?;
    let endpoints: Vec<String> = listeners.iter().map(show).collect();
    let controller = format!("{node_id} with directory id {directory_id} and endpoints: {}", endpoints.join(", "));
    if parsed.has("--dry-run") {
        console.line(format_args!("DRY RUN of adding controller {controller}"))?;
        return Ok(0);
    }
    let mut admin = reach(connection, console).await?;
    admin.add_raft_voter(node_id, directory_id, listeners).await.map_err(|error| refuse(java_text(&error)))?;
    console.line(format_args!("Added controller {controller}"))?;
    Ok(0)
}

pub async fn remove(parsed: &Parsed, connection: &Target, console: &mut Console<'_>) -> Result<u8, Failure> {
    let missing = || GRAMMAR.refuse("argument --controller-id/-i is required");
    let node_id: i32 = parsed.number("--controller-id", &GRAMMAR)?.ok_or_else(missing)?;
    let directory_id = GRAMMAR.require(parsed, &["--controller-directory-id"])?;
    if node_id < 0 {
        return Err(refuse(format!("Invalid negative --controller-id: {node_id}")));
    }
    let directory_id: Uuid =
        directory_id.parse().map_err(|error| refuse(format!("Failed to parse --controller-directory-id: {error}")))?;
    let controller = format!("KRaft controller {node_id} with directory id {directory_id}");
    if parsed.has("--dry-run") {
        console.line(format_args!("DRY RUN of removing  {controller}"))?;
        return Ok(0);
    }
    let mut admin = reach(connection, console).await?;
    let unregisters = parsed.has("--unregister");
    if unregisters && !can_unregister_controllers(&mut admin).await.map_err(|error| refuse(java_text(&error)))? {
        return Err(refuse(CANNOT_UNREGISTER_CONTROLLERS));
    }
    admin.remove_raft_voter(node_id, DirectoryId(directory_id)).await.map_err(|error| refuse(java_text(&error)))?;
    // Kafka prints two spaces.
    console.line(format_args!("Removed  {controller}"))?;
    if unregisters {
        // The quorum may have dropped a stopped controller already.
        admin.unregister_controller(node_id).await.map_err(|error| refuse(java_text(&error)))?;
        let cluster = admin.describe_cluster(true).await.map_err(|error| refuse(java_text(&error)))?;
        if cluster.brokers.iter().any(|broker| broker.broker_id == node_id) {
            console
                .line(format_args!("Node {node_id} is still registered as a broker: use kafka-cluster unregister"))?;
        } else {
            console.line(format_args!("Unregistered KRaft controller {node_id}"))?;
        }
    }
    Ok(0)
}

fn refuse(message: impl Into<String>) -> Failure {
    Failure::Message(message.into())
}

fn required<'a>(settings: &'a Settings, name: &str) -> Result<&'a str, Failure> {
    let missing =
        || refuse(format!("{name} not found in configuration file. Is this a valid controller configuration file?"));
    settings.get(name).map(|value| value.trim()).ok_or_else(missing)
}

fn node_id(settings: &Settings) -> Result<i32, Failure> {
    let node_id = required(settings, "node.id")?.parse().ok().filter(|id: &i32| *id >= 0);
    let node_id = node_id.ok_or_else(|| refuse("node.id in the configuration file is not a node id."))?;
    // Unlike in Kafka, the roles may be left unset.
    if settings.get("process.roles").is_some_and(|roles| !roles.contains("controller")) {
        return Err(refuse(
            "process.roles did not contain 'controller' in configuration file. Is this a valid controller \
             configuration file?",
        ));
    }
    Ok(node_id)
}

fn directory_id(settings: &Settings) -> Result<DirectoryId, Failure> {
    let directory = match settings.get("metadata.log.dir") {
        Some(directory) => directory.as_str(),
        None => required(settings, "log.dirs")?.split(',').next().unwrap_or_default(),
    };
    let file = format!("{}/meta.properties", directory.trim());
    let id = read_settings(&file)?.get("directory.id").and_then(|id| id.parse::<Uuid>().ok());
    id.map(DirectoryId).ok_or_else(|| refuse(format!("No directory id found in {file}")))
}

/// The listeners of `controller.listener.names`, as they are advertised.
fn controller_listeners(settings: &Settings) -> Result<Vec<Listener>, Failure> {
    let advertised = settings.get("advertised.listeners").map_or("", String::as_str);
    let all: Vec<&str> = advertised.split(',').chain(required(settings, "listeners")?.split(',')).collect();
    let find = |name: &str| {
        all.iter().find_map(|listener| {
            let (name, address) =
                HostPort::parse_listener(listener).filter(|(found, _)| found.eq_ignore_ascii_case(name))?;
            let host = if address.host.is_empty() { "localhost" } else { address.host.as_str() };
            Some(make!(Listener { name: name.as_str().into(), host: host.into(), port: address.port }))
        })
    };
    let names = required(settings, "controller.listener.names")?.split(',').map(str::trim);
    let missing = |name| refuse(format!("Cannot find information about controller listener name: {name}"));
    names.map(|name| find(name).ok_or_else(|| missing(name))).collect()
}

fn show(listener: &Listener) -> String {
    format!("{}://{}", listener.name, HostPort::join(&listener.host, listener.port))
}

#[cfg(test)]
mod tests {
    use super::{controller_listeners, show};
    use crate::properties;

    fn endpoints(text: &str) -> Result<Vec<String>, String> {
        let listeners = controller_listeners(&properties::parse(text).unwrap()).map_err(|error| error.to_string())?;
        Ok(listeners.iter().map(show).collect())
    }

    #[test]
    fn an_advertised_listener_overrides_the_bound_one() {
        let bound = "controller.listener.names=c,D\nlisteners=A://:1,C://:2,D://[::1]:3\n";
        assert_eq!(endpoints(bound).unwrap(), ["C://localhost:2", "D://[::1]:3"]);
        assert_eq!(endpoints(&format!("{bound}advertised.listeners=C://c:4")).unwrap(), ["C://c:4", "D://[::1]:3"]);
        assert!(endpoints("controller.listener.names=C\nlisteners=A://:1").unwrap_err().ends_with("name: C"));
    }
}
