//! What lets the container image take the place of Confluent's and Debezium's: a role that the variables select, and
//! those images' commands. It also has the probes, and the steps of the Helm chart. A broker's variables are in
//! `vltava_server::settings`.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod commands;
pub mod health;
pub mod kubernetes;
pub mod redpanda;
mod role;
mod wait;
mod worker;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;

use anyhow::{Context as _, ensure};
use vltava_cli::bootstrap::probe;
use vltava_connect::WorkerConfig;
use vltava_types::HostPort;

use role::Role;
use vltava_server::schema_registry::separate;
use vltava_server::serve::{self, ServeArguments};
use vltava_server::{logging, settings};

/// A setting whose name has one of these parts is not printed.
const SECRET_NAMES: [&str; 10] = [
    "password",
    "secret",
    "jaas",
    "keystore.key",
    "user.info",
    "token",
    "registry.url",
    ".param.",
    "license",
    "access.key",
];

/// `vltava serve`: runs or checks a broker, or in a container the service that the variables configure.
pub fn serve(arguments: &ServeArguments) -> anyhow::Result<()> {
    let is_node = arguments.file.is_some() || !arguments.overrides.is_empty();
    let role = if is_node { Role::Broker } else { Role::of_container()? };
    ensure!(
        matches!(role, Role::Broker) || arguments.log_file.is_none(),
        "--log-file is only for brokers; this container's role is {}",
        role.name()
    );
    match role {
        Role::Broker if arguments.check => settings::check(arguments),
        Role::Broker => serve::run(arguments),
        Role::Worker(worker::Settings { properties, warnings }) => {
            warnings.iter().for_each(|warning| logging::print(format_args!("warning: {warning}")));
            if !arguments.check {
                return vltava_connect_commands::distributed::serve(properties);
            }
            logging::printing_warnings(|| WorkerConfig::distributed(&properties, vltava_properties::read_file))?;
            print("Connect worker", &properties)
        }
        Role::Registry(properties) if arguments.check => {
            separate::check(properties.clone())?;
            print("Schema registry", &properties)
        }
        Role::Registry(properties) => separate::run(properties),
    }
}

/// The state of this container's worker or registry, or `None` if it runs a broker. Fails if it is unhealthy.
fn role_health(is_liveness: bool) -> anyhow::Result<Option<&'static str>> {
    let (listeners, path) = match Role::of_container()? {
        Role::Broker => return Ok(None),
        Role::Worker(settings) => (settings.properties["listeners"].clone(), "/health"),
        Role::Registry(properties) => (separate::listeners(&properties), "/subjects?limit=1"),
    };
    let first = listeners.split(',').next().unwrap_or_default().trim().trim_end_matches('/');
    let (scheme, address) = HostPort::parse_listener(first).with_context(|| format!("{first} is not a listener"))?;
    let address = address.bind_address();
    // A probe has no certificate for a listener with TLS.
    if is_liveness || scheme != "HTTP" {
        ensure!(probe::accepts_connections(&address), "nothing listens at {address}");
        return Ok(Some("live"));
    }
    probe::get(&address, path).map(|_| Some("ready"))
}

fn print(service: &str, properties: &BTreeMap<String, String>) -> anyhow::Result<()> {
    let mut text = format!("# {service} settings\n");
    for (name, value) in properties {
        let is_secret = SECRET_NAMES.iter().any(|part| name.contains(part));
        writeln!(text, "{name}={}", if is_secret { "[hidden]" } else { value.trim() })?;
    }
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}
