//! kafka-cluster: shows the cluster id and the brokers' endpoints, and unregisters brokers and controllers.

use std::fmt::Write as _;

use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_protocol::versions::ApiKey;

use super::broker_api_versions;
use super::connection::{CONTROLLERS, describe_nodes, reach_either};
use super::exceptions::java_text;
use super::subcommands::{Argument, Command, Grammar, Parsed, option, switch};
use crate::console::Console;
use crate::error::Failure;

pub(super) const CANNOT_UNREGISTER_CONTROLLERS: &str =
    "The target cluster does not support the controller unregistration API.";

const SERVER: Argument =
    option("--bootstrap-server", "-b", "The bootstrap brokers, as host:port, separated by commas.");
const CONTROLLER: Argument =
    option("--bootstrap-controller", "-C", "The controllers, as host:port, separated by commas. They only describe.");
const CONFIG: Argument = option("--config", "", "The old name of --command-config.");
const COMMAND_CONFIG: Argument = option("--command-config", "-c", "A properties file with settings of the client.");
const ID: Argument = option("--id", "-i", "The id.");

const GRAMMAR: Grammar = Grammar {
    tool: "kafka-cluster",
    purpose: "The Kafka cluster tool.",
    arguments: &[],
    commands: &[
        Command {
            name: "cluster-id",
            help: "Get information about the ID of a cluster.",
            arguments: &[SERVER, CONTROLLER, CONFIG, COMMAND_CONFIG],
        },
        Command {
            name: "unregister",
            help: "Unregister a broker.",
            arguments: &[SERVER, CONTROLLER, CONFIG, COMMAND_CONFIG, ID],
        },
        Command {
            name: "unregister-controller",
            help: "Unregister a controller.",
            arguments: &[SERVER, CONTROLLER, CONFIG, COMMAND_CONFIG, ID],
        },
        Command {
            name: "list-endpoints",
            help: "List endpoints",
            arguments: &[
                SERVER,
                CONTROLLER,
                CONFIG,
                COMMAND_CONFIG,
                switch("--include-fenced-brokers", "Include fenced brokers."),
            ],
        },
        Command {
            name: "api-versions",
            help: "Get information about the api versions of the brokers.",
            arguments: &[SERVER, CONTROLLER, CONFIG, COMMAND_CONFIG],
        },
    ],
};

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let Some(parsed) = GRAMMAR.read(arguments, console)? else { return Ok(0) };
    let id = parsed.number::<i32>("--id", &GRAMMAR)?;
    let mut admin = connect(&GRAMMAR, &parsed, console).await?;
    let failed = |error| Failure::Message(java_text(&error));
    match (parsed.command, id) {
        ("cluster-id", _) => {
            let cluster = describe_nodes(&mut admin, &parsed).await.map_err(failed)?;
            console.line(format_args!("Cluster ID: {}", cluster.cluster_id))?;
        }
        ("unregister", Some(id)) => {
            admin.unregister_broker(id).await.map_err(failed)?;
            console.line(format_args!("Broker {id} is no longer registered."))?;
        }
        ("unregister-controller", Some(_)) if !can_unregister_controllers(&mut admin).await.map_err(failed)? => {
            console.line(CANNOT_UNREGISTER_CONTROLLERS)?;
        }
        ("unregister-controller", Some(id)) => {
            if !admin.unregister_controller(id).await.map_err(failed)? {
                return Err(Failure::Message(format!(
                    "org.apache.kafka.common.errors.ControllerIdNotRegisteredException: Controller ID {id} is not \
                     currently registered."
                )));
            }
            console.line(format_args!("Controller {id} is no longer registered."))?;
        }
        ("list-endpoints", _) => {
            let cluster = describe_nodes(&mut admin, &parsed).await.map_err(failed)?;
            console.text(if parsed.has(CONTROLLERS) {
                controllers(&cluster.brokers)
            } else {
                endpoints(&cluster.brokers)
            })?;
        }
        ("api-versions", _) => broker_api_versions::print(&mut admin, console).await?,
        _ => return Err(GRAMMAR.refuse("argument --id/-i is required")),
    }
    Ok(0)
}

/// Asked in advance, so that a voter is not removed if it cannot be unregistered afterwards.
pub(super) async fn can_unregister_controllers(admin: &mut Admin) -> Result<bool, AdminError> {
    for broker in admin.describe_cluster(false).await?.brokers {
        let apis = admin.api_versions(broker.broker_id).await?.api_keys;
        if apis.iter().all(|api| api.api_key != ApiKey::UnregisterController.code()) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) async fn connect(grammar: &Grammar, parsed: &Parsed, console: &mut Console<'_>) -> Result<Admin, Failure> {
    grammar.require(parsed, &["--bootstrap-server", "--bootstrap-controller"])?;
    if parsed.has("--config") {
        if parsed.has("--command-config") {
            let message = "--config and --command-config cannot be specified together.";
            return Err(Failure::Message(message.to_owned()));
        }
        console.line(
            "Option --config has been deprecated and will be removed in a future version. Use --command-config instead.",
        )?;
    }
    let config = parsed.value("--config").or(parsed.value("--command-config"));
    reach_either(parsed, config, console).await
}

fn host_width(nodes: &[DescribeClusterBroker]) -> usize {
    nodes.iter().map(|node| node.host.len()).max().unwrap_or(100)
}

fn controllers(nodes: &[DescribeClusterBroker]) -> String {
    let host_width = host_width(nodes);
    let row = |id: &str, host: &str, port: &str, rack: &str, kind: &str| {
        format!("{id:<10} {host:<host_width$} {port:<10} {rack:<10} {kind:<15}\n")
    };
    let rows = nodes
        .iter()
        .map(|node| row(&node.broker_id.to_string(), &node.host, &node.port.to_string(), "null", "controller"));
    [row("ID", "HOST", "PORT", "RACK", "ENDPOINT_TYPE")].into_iter().chain(rows).collect()
}

fn endpoints(brokers: &[DescribeClusterBroker]) -> String {
    let host_width = host_width(brokers);
    let rack_width =
        brokers.iter().filter_map(|broker| broker.rack.as_ref()).map(|rack| rack.len()).max().unwrap_or(10);
    let mut text = String::new();
    let mut row = |id: &str, host: &str, port: &str, rack: &str, state: &str, kind: &str| {
        let _ = writeln!(text, "{id:<10} {host:<host_width$} {port:<10} {rack:<rack_width$} {state:<10} {kind:<15}");
    };
    row("ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE");
    for broker in brokers {
        let rack = broker.rack.as_ref().map_or("null", |rack| rack.as_str());
        let state = if broker.is_fenced { "fenced" } else { "unfenced" };
        row(&broker.broker_id.to_string(), &broker.host, &broker.port.to_string(), rack, state, "broker");
    }
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use vltava_protocol::make;

    use super::{DescribeClusterBroker, endpoints};

    #[test]
    fn endpoints_are_aligned() {
        let brokers = [
            make!(DescribeClusterBroker { broker_id: 1, host: "localhost".into(), port: 9092 }),
            make!(DescribeClusterBroker {
                broker_id: 2,
                host: "h".into(),
                port: 1,
                rack: Some("r".into()),
                is_fenced: true
            }),
        ];
        expect![[r#"
            ID         HOST      PORT       RACK STATE      ENDPOINT_TYPE  |
            1          localhost 9092       null unfenced   broker         |
            2          h         1          r fenced     broker         |
        "#]]
        .assert_eq(&endpoints(&brokers).replace('\n', "|\n"));
    }
}
