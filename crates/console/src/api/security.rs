//! SCRAM users, ACLs and client quotas.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use vltava_acl::{AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType};
use vltava_admin::forecast::Change;
use vltava_admin::users::{self, NewPassword};
use vltava_client::ClientError;
use vltava_client::admin::ScramChange;
use vltava_security::sasl::ScramMechanism;

use super::{Reply, done, forecast};
use crate::Error;
use crate::sessions::User;

#[derive(Deserialize)]
pub struct NewAcl {
    #[serde(flatten)]
    acl: Acl,
    #[serde(default)]
    allow_destructive: bool,
}

/// An ACL under Kafka's names.
#[derive(Deserialize, Serialize)]
pub struct Acl {
    principal: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    resource_name: String,
    host: String,
}

#[derive(Deserialize)]
pub struct Credential {
    name: String,
    mechanism: String,
    /// Null deletes the credential.
    #[serde(deserialize_with = "Option::deserialize")]
    password: Option<String>,
    /// The page has asked whether to replace the password of an existing user.
    #[serde(default)]
    replace: bool,
}

/// One row for each credential.
pub async fn users(User { cluster, .. }: User) -> Reply {
    let mut users = Vec::new();
    for (name, credentials) in cluster.admin().await?.describe_scram_credentials(&[]).await? {
        for (mechanism, iterations) in credentials? {
            users.push(json!({ "name": name, "mechanism": mechanism.name(), "iterations": iterations }));
        }
    }
    Ok(Json(json!({ "users": users })))
}

/// A new password also replaces that of the user's other mechanism. Status 409 means that the user exists.
pub async fn change_user(User { cluster, .. }: User, Json(credential): Json<Credential>) -> Reply {
    let mechanism = named(&ScramMechanism::ALL, ScramMechanism::name, &credential.mechanism)?;
    let name = &credential.name;
    let mut admin = cluster.admin().await?;
    let Some(password) = &credential.password else {
        admin.alter_scram_credentials(name, &[ScramChange::Delete(mechanism)]).await?;
        return done();
    };
    let stored = users::stored(&mut admin, name).await?;
    if !stored.is_empty() && !credential.replace {
        return Err(Error::new(StatusCode::CONFLICT, format!("user {name} already exists")));
    }
    let mechanisms = BTreeSet::from_iter(stored.keys().copied().chain([mechanism]));
    NewPassword::new(name, password, mechanisms, &stored).set(&mut admin).await?;
    done()
}

/// All ACLs, and the operations of each resource type.
pub async fn acls(User { cluster, .. }: User) -> Reply {
    let acls = cluster.admin().await?.describe_acls(&AclFilter::default()).await?;
    let operations = ResourceType::ALL.iter().map(|resource_type| {
        let operations = resource_type.operations().iter().chain([&Operation::All]);
        (resource_type.name(), operations.map(|operation| operation.name()).collect::<Vec<_>>())
    });
    let acls: Vec<Acl> = acls.into_iter().map(Acl::from).collect();
    Ok(Json(json!({ "acls": acls, "operations": operations.collect::<Vec<_>>() })))
}

pub async fn create_acl(user: User, Json(new): Json<NewAcl>) -> Reply {
    let acl = AclBinding::try_from(new.acl)?;
    let mut admin = user.cluster.admin().await?;
    if !new.allow_destructive {
        forecast::refuse_if_destructive(Change::AddAcl(acl.clone()), &mut admin, user.name).await?;
    }
    admin.create_acls(&[acl]).await?.pop().ok_or(ClientError::Incomplete)??;
    done()
}

pub async fn delete_acl(User { cluster, .. }: User, Json(acl): Json<Acl>) -> Reply {
    let filters = [AclBinding::try_from(acl)?.into()];
    let deleted = cluster.admin().await?.delete_acls(&filters).await?.pop().ok_or(ClientError::Incomplete)??;
    if deleted.is_empty() {
        return Err(Error::invalid("no such ACL"));
    }
    done()
}

pub async fn quotas(User { cluster, .. }: User) -> Reply {
    let quotas = cluster.admin().await?.describe_client_quotas(&[], false).await?;
    let rows = quotas.iter().flat_map(|(entity, values)| {
        values.iter().map(move |(key, value)| json!({ "entity": entity, "key": key, "value": value.to_string() }))
    });
    Ok(Json(json!({ "quotas": rows.collect::<Vec<_>>() })))
}

impl From<AclBinding> for Acl {
    fn from(acl: AclBinding) -> Self {
        Self {
            principal: acl.principal,
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource_type: acl.resource_type.to_string(),
            pattern_type: acl.pattern_type.to_string(),
            resource_name: acl.resource_name,
            host: acl.host,
        }
    }
}

impl TryFrom<Acl> for AclBinding {
    type Error = Error;

    fn try_from(acl: Acl) -> Result<Self, Error> {
        Ok(Self {
            principal: acl.principal,
            permission: named(Permission::ALL, Permission::name, &acl.permission)?,
            operation: named(Operation::ALL, Operation::name, &acl.operation)?,
            resource_type: named(ResourceType::ALL, ResourceType::name, &acl.resource_type)?,
            pattern_type: named(PatternType::ALL, PatternType::name, &acl.pattern_type)?,
            resource_name: acl.resource_name,
            host: acl.host,
        })
    }
}

pub fn named<T: Copy>(all: &[T], name: fn(T) -> &'static str, wanted: &str) -> Result<T, Error> {
    all.iter().copied().find(|value| name(*value) == wanted).ok_or_else(|| {
        let names: Vec<_> = all.iter().copied().map(name).collect();
        Error::invalid(format!("{wanted:?} is not one of {}", names.join(", ")))
    })
}
