//! `vltava quotas`: limits on the traffic of users and client ids.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use vltava_admin::forecast::Change;
use vltava_admin::units::config_text;
use vltava_client::Admin;
use vltava_client::admin::QuotaEntity;

use super::report::Report;
use super::{Changing, Listing, Outcome, config};
use crate::console::Console;
use crate::failures::cannot;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all quotas.
    List(Listing),
    /// Set quotas of a user, a client id, or both together. Each broker enforces them separately.
    Set {
        /// producer_byte_rate, consumer_byte_rate (bytes per second, such as 10MB), request_percentage, or
        /// controller_mutation_rate (partitions per second).
        #[arg(required = true, value_name = "QUOTA=LIMIT", value_parser = quota_limit)]
        quotas: Vec<(String, f64)>,
        #[command(flatten)]
        entity: Entity,
        #[command(flatten)]
        common: Changing,
    },
    /// Remove quotas.
    Unset {
        /// The quotas to remove. The default is all of the entity's.
        #[arg(value_name = "QUOTA")]
        quotas: Vec<String>,
        #[command(flatten)]
        entity: Entity,
        #[command(flatten)]
        common: Changing,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("entity").required(true).multiple(true)))]
pub struct Entity {
    /// A user's name, without `User:`.
    #[arg(long, group = "entity", conflicts_with = "default_user")]
    user: Option<String>,
    /// Each user that has no quota of its own.
    #[arg(long, group = "entity")]
    default_user: bool,
    /// A `client.id`.
    #[arg(long, group = "entity", conflicts_with = "default_client_id")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own.
    #[arg(long, group = "entity")]
    default_client_id: bool,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List(common) => {
            let mut report = report();
            for (entity, quotas) in all(&mut common.admin(console).await?).await? {
                quotas.iter().for_each(|(key, limit)| report.push(row(&entity, key, Some(*limit))));
            }
            common.show(&report, console)
        }
        Command::Set { quotas, entity, common } => {
            let changes: Vec<_> = quotas.into_iter().map(|(key, limit)| (key, Some(limit))).collect();
            alter(&mut common.admin(console).await?, &entity.parts(), &changes, &common, console).await
        }
        Command::Unset { mut quotas, entity, common } => {
            let mut admin = common.admin(console).await?;
            let entity = entity.parts();
            let current = all(&mut admin).await?.remove(&entity).unwrap_or_default();
            ensure!(!current.is_empty(), "this entity has no quotas; see `vltava quotas list`");
            let unset: Vec<&str> =
                quotas.iter().map(String::as_str).filter(|key| !current.contains_key(*key)).collect();
            let verb = if unset.len() == 1 { "is" } else { "are" };
            ensure!(unset.is_empty(), "{} {verb} not set for this entity; nothing is changed", unset.join(", "));
            if quotas.is_empty() {
                quotas.extend(current.into_keys());
            }
            let changes: Vec<_> = quotas.into_iter().map(|key| (key, None)).collect();
            alter(&mut admin, &entity, &changes, &common, console).await
        }
    }
}

impl Entity {
    fn parts(self) -> QuotaEntity {
        let parts = [(USER, self.user, self.default_user), (CLIENT_ID, self.client_id, self.default_client_id)];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.map(|(kind, name, _)| (kind.to_owned(), name)).collect()
    }
}

async fn all(admin: &mut Admin) -> anyhow::Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>> {
    admin.describe_client_quotas(&[], false).await.map_err(cannot("list quotas"))
}

async fn alter(
    admin: &mut Admin,
    entity: &QuotaEntity,
    changes: &[(String, Option<f64>)],
    common: &Changing,
    console: &mut Console<'_>,
) -> Outcome {
    let change = Change::Quota { entity: entity.clone(), limits: changes.to_vec() };
    if !common.announce(&[change], admin, console).await? {
        return Ok(());
    }
    admin.alter_client_quotas(entity, changes, false).await.map_err(cannot("change quotas"))?;
    let mut report = report();
    changes.iter().for_each(|(key, limit)| report.push(row(entity, key, *limit)));
    common.show(&report, console)
}

fn report() -> Report {
    Report::new(&["user", "client_id", "quota", "limit"]).with_text(|column, row| {
        let limit = row[3].as_u64().filter(|_| column == "limit")?.to_string();
        config_text(row[2].as_str()?, &limit).map(|text| format!("{limit} ({text})"))
    })
}

fn row(entity: &QuotaEntity, key: &str, limit: Option<f64>) -> Vec<Value> {
    let name = |kind| json!(entity.get(kind).map(|name| name.as_deref().unwrap_or("<default>")));
    // Whole numbers are shown without a fraction.
    let limit = limit.map(|limit| limit.to_string().parse::<u64>().map_or(json!(limit), Value::from));
    let key = name("ip").as_str().map_or_else(|| key.to_owned(), |address| format!("{key} of {address}"));
    vec![name(USER), name(CLIENT_ID), json!(key), json!(limit)]
}

fn quota_limit(text: &str) -> Result<(String, f64), String> {
    let (key, limit) = config(text)?;
    Ok((key, limit.parse().map_err(|_| format!("{limit:?} is not a number"))?))
}
