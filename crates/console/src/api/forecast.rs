//! What a change would do. The pages ask before they send the change to its own route, which refuses a destructive one.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use vltava_admin::dry_run;
use vltava_admin::forecast::{self, Caller, Change, Forecast};
use vltava_client::Admin;
use vltava_client::admin::ConfigResourceType;
use vltava_security::sasl::ScramMechanism;

use super::security::{Acl, named};
use super::{Reply, configs};
use crate::Error;
use crate::cluster::CLIENT_ID;
use crate::sessions::User;

#[derive(Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum Wanted {
    /// A null value removes the override.
    TopicConfig {
        name: String,
        config: String,
        value: Option<String>,
    },
    /// A null id stands for all brokers.
    BrokerConfig {
        id: Option<i32>,
        config: String,
        value: Option<String>,
    },
    CreateTopic {
        name: String,
        configs: BTreeMap<String, String>,
    },
    DeleteTopic {
        name: String,
    },
    Partitions {
        name: String,
        count: i32,
    },
    DeleteGroup {
        name: String,
    },
    AddAcl(Acl),
    RemoveAcl(Acl),
    SetPassword {
        name: String,
        mechanism: String,
    },
    DeleteCredential {
        name: String,
        mechanism: String,
    },
}

pub async fn read(user: User, Json(wanted): Json<Wanted>) -> Reply {
    let change = wanted.try_into()?;
    let mut admin = user.cluster.admin().await?;
    Ok(Json(of(change, &mut admin, user.name).await))
}

pub async fn of(change: Change, admin: &mut Admin, user: Option<String>) -> Value {
    let forecast = ask(&change, admin, user).await;
    json!({
        "effects": forecast.warnings(),
        "undo": forecast.undo_lines(&[]),
        "gaps": forecast.gaps,
        "is_destructive": forecast.harm().is_some(),
    })
}

/// The error has a line for each effect, and a last one that names the choice which the request lacks.
pub async fn refuse_if_destructive(change: Change, admin: &mut Admin, user: Option<String>) -> Result<(), Error> {
    let forecast = ask(&change, admin, user).await;
    let Some(harm) = forecast.harm() else { return Ok(()) };
    // The choice would not help a change that the cluster rejects.
    Box::pin(dry_run::validate(admin, &change)).await?;
    let mut lines = forecast.warnings();
    lines.push(format!("that {harm}, which needs allow_destructive; nothing was changed"));
    Err(Error::new(StatusCode::PRECONDITION_REQUIRED, lines.join("\n")))
}

/// `user` is `None` on a console without login.
async fn ask(change: &Change, admin: &mut Admin, user: Option<String>) -> Forecast {
    let principal = format!("User:{}", user.as_deref().unwrap_or("ANONYMOUS"));
    let caller = Caller { principal: Some(principal), client_id: CLIENT_ID.to_owned() };
    Box::pin(forecast::ask(admin, std::slice::from_ref(change), caller)).await
}

impl TryFrom<Wanted> for Change {
    type Error = Error;

    fn try_from(wanted: Wanted) -> Result<Self, Error> {
        let scram = |name: &str| named(&ScramMechanism::ALL, ScramMechanism::name, name);
        Ok(match wanted {
            Wanted::TopicConfig { name, config, value } => {
                let changes = vec![configs::change(config, value.as_deref())?];
                Self::Configs { kind: ConfigResourceType::Topic, name, changes }
            }
            Wanted::BrokerConfig { id, config, value } => {
                let name = id.map(|id| id.to_string()).unwrap_or_default();
                let changes = vec![configs::change(config, value.as_deref())?];
                Self::Configs { kind: ConfigResourceType::Broker, name, changes }
            }
            Wanted::CreateTopic { name, configs } => {
                Self::CreateTopic { name, configs: configs::without_units(configs)? }
            }
            Wanted::DeleteTopic { name } => Self::DeleteTopic(name),
            Wanted::Partitions { name, count } => Self::Partitions { topic: name, count },
            Wanted::DeleteGroup { name } => Self::DeleteGroup(name),
            Wanted::AddAcl(acl) => Self::AddAcl(acl.try_into()?),
            Wanted::RemoveAcl(acl) => Self::RemoveAcl(acl.try_into()?),
            Wanted::SetPassword { name, mechanism } => Self::SetPassword { user: name, mechanism: scram(&mechanism)? },
            Wanted::DeleteCredential { name, mechanism } => {
                Self::DeleteCredential { user: name, mechanism: scram(&mechanism)? }
            }
        })
    }
}
