//! kafka-configs for users, clients and IP addresses: quotas and SCRAM credentials.
//!
//! No message here quotes the command line or a credential's value, which hold passwords.

use std::collections::BTreeMap;

use vltava_client::admin::{ConfigChange, QuotaMatch, ScramChange};
use vltava_client::{Admin, AdminError};
use vltava_security::sasl::{ScramMechanism, scram};
use vltava_types::ErrorCode;

use super::entity::Entity;
use crate::console::Console;
use crate::error::Failure;
use crate::kafka::exceptions::java_text;

/// In the order in which Kafka's tool prints them.
const QUOTA_KEYS: &[&str] =
    &["consumer_byte_rate", "controller_mutation_rate", "producer_byte_rate", "request_percentage"];
const IP_QUOTA_KEY: &str = "connection_creation_rate";

/// Each entity type on the command line, in the protocol and in the output.
const TYPES: &[(&str, &str, &str)] =
    &[("users", "user", "user-principal"), ("clients", "client-id", "client-id"), ("ips", "ip", "ip")];

pub async fn alter(entity: &Entity, changes: &[ConfigChange], admin: &mut Admin) -> Result<(), Failure> {
    check_names(entity, changes)?;
    let credentials: Vec<_> = changes.iter().filter_map(credential_change).collect::<Result<_, _>>()?;
    if credentials.is_empty() {
        return alter_quotas(entity, changes, admin).await;
    }
    let Some(user) = entity.name.as_deref().filter(|name| !name.is_empty()) else {
        return refuse(
            "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
             --bootstrap-server.",
        );
    };
    if credentials.len() < changes.len() {
        return refuse(
            "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using --bootstrap-server.",
        );
    }
    admin.alter_scram_credentials(user, &credentials).await.map_err(failed)
}

pub async fn describe(entity: &Entity, admin: &mut Admin, console: &mut Console<'_>) -> Result<(), Failure> {
    for (parts, quotas) in admin.describe_client_quotas(&filter(entity), true).await.map_err(failed)? {
        let parts = TYPES.iter().filter_map(|(_, kind, shown)| {
            Some(parts.get(*kind)?.as_ref().map_or(format!("the default {shown}"), |name| format!("{shown} '{name}'")))
        });
        console.line(format_args!("Quota configs for {} are {}", join(parts), show_quotas(quotas)))?;
    }
    if !is_one_user(entity) || entity.name.as_deref() == Some("") {
        return Ok(());
    }
    for (user, credentials) in admin.describe_scram_credentials(entity.name.as_slice()).await.map_err(failed)? {
        match credentials {
            Ok(credentials) => {
                let each =
                    credentials.iter().map(|(mechanism, count)| format!("{}=iterations={count}", mechanism.name()));
                console
                    .line(format_args!("SCRAM credential configs for user-principal '{user}' are {}", join(each)))?;
            }
            Err(error) if error.code == ErrorCode::ResourceNotFound => {}
            Err(error) => return Err(failed(error.into())),
        }
    }
    Ok(())
}

fn check_names(entity: &Entity, changes: &[ConfigChange]) -> Result<(), Failure> {
    let (kind, allowed) = match entity.kind {
        "ips" => ("ips", "connection quota"),
        _ if is_one_user(entity) => ("users", "quota and SCRAM credential"),
        _ => ("clients", "quota"),
    };
    let is_known = |name: &str| match kind {
        "ips" => name == IP_QUOTA_KEY,
        _ => QUOTA_KEYS.contains(&name) || (kind == "users" && ScramMechanism::from_name(name).is_some()),
    };
    for (verb, is_added) in [("added", true), ("deleted", false)] {
        let unknown = changes.iter().filter(|change| change.value.is_some() == is_added && !is_known(&change.name));
        let unknown: Vec<_> = unknown.map(|change| change.name.as_str()).collect();
        if !unknown.is_empty() {
            return refuse(format!(
                "Only {allowed} configs can be {verb} for '{kind}' using --bootstrap-server. Unexpected config names: {}",
                unknown.join(",")
            ));
        }
    }
    Ok(())
}

/// `None` if the change is not about a SCRAM mechanism.
fn credential_change(change: &ConfigChange) -> Option<Result<ScramChange<'_>, Failure>> {
    let mechanism = ScramMechanism::from_name(&change.name)?;
    let Some(value) = &change.value else { return Some(Ok(ScramChange::Delete(mechanism))) };
    Some(match parse_credential(value) {
        Some((iterations, password)) => Ok(ScramChange::Set { mechanism, password, iterations }),
        None => refuse(format!("Invalid credential property {0}: write {0}=[iterations=N,password=P]", change.name)),
    })
}

/// `password=P` or `iterations=N,password=P`. A properties file may keep the brackets of the command line.
fn parse_credential(text: &str) -> Option<(u32, &str)> {
    let text = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let (iterations, rest) = match text.strip_prefix("iterations=") {
        Some(rest) => rest.split_once(',')?,
        None => ("-1", text),
    };
    let iterations = if iterations == "-1" { scram::DEFAULT_ITERATIONS } else { iterations.parse().ok()? };
    Some((iterations, rest.strip_prefix("password=")?))
}

async fn alter_quotas(entity: &Entity, changes: &[ConfigChange], admin: &mut Admin) -> Result<(), Failure> {
    let filter = filter(entity);
    let current = admin.describe_client_quotas(&filter, true).await.map_err(failed)?.into_values().next();
    let current = current.unwrap_or_default();
    let absent = changes.iter().filter(|change| change.value.is_none() && !current.contains_key(&change.name));
    let absent: Vec<_> = absent.map(|change| change.name.as_str()).collect();
    if !absent.is_empty() {
        return refuse(format!("Invalid config(s): {}", absent.join(",")));
    }
    let mut numbers = vec![];
    for ConfigChange { name, value } in changes {
        let Ok(number) = value.as_deref().map(|text| text.trim().parse()).transpose() else {
            let text = value.as_deref().unwrap_or_default();
            return refuse(format!("Cannot parse quota configuration value for {name}: {text}"));
        };
        numbers.push((name.clone(), number));
    }
    let parts = filter.into_iter().map(|(kind, wanted)| match wanted {
        QuotaMatch::Name(name) => (kind.to_owned(), Some(name)),
        QuotaMatch::Default | QuotaMatch::Any => (kind.to_owned(), None),
    });
    admin.alter_client_quotas(&parts.collect(), &numbers, false).await.map_err(failed)
}

fn is_one_user(entity: &Entity) -> bool {
    entity.kind == "users" && entity.second.is_none()
}

fn filter(entity: &Entity) -> Vec<(&'static str, QuotaMatch)> {
    let parts = [Some(entity), entity.second.as_deref()].into_iter().flatten().filter_map(|part| {
        let wanted = match part.name.as_deref() {
            None => QuotaMatch::Any,
            Some("") => QuotaMatch::Default,
            Some(name) => QuotaMatch::Name(name.to_owned()),
        };
        TYPES.iter().find(|(kind, ..)| *kind == part.kind).map(|(_, kind, _)| (*kind, wanted))
    });
    parts.collect()
}

fn show_quotas(quotas: BTreeMap<String, f64>) -> String {
    let mut quotas: Vec<_> = quotas.into_iter().collect();
    quotas.sort_by_key(|(key, _)| QUOTA_KEYS.iter().position(|known| known == key));
    join(quotas.iter().map(|(key, value)| format!("{key}={}", java_double(*value))))
}

/// As Java's `Double.toString`.
fn java_double(value: f64) -> String {
    if (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}

fn refuse<T>(message: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Message(message.into()))
}

fn failed(error: AdminError) -> Failure {
    Failure::Message(format!("Error while executing config command\n{}", java_text(&error)))
}
