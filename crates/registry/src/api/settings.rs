//! `/config` and `/mode`, of a subject, of a context or of the whole registry.

use std::collections::BTreeMap;

use axum::extract::Path;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_acl::Operation;
use vltava_schema::Level;

use super::{Call, Reply, input, reply};
use crate::contexts;
use crate::decide;
use crate::error::{Code, Result};
use crate::limits::MAX_SUBJECT_BYTES;
use crate::records::{Config, Mode, Scope};

type ScopePath = Option<Path<String>>;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct ConfigBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility: Option<String>,
    /// Some clients send back what they have read.
    #[serde(skip_serializing)]
    compatibility_level: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
    #[serde(skip_serializing_if = "is_blank")]
    alias: Option<String>,
    #[serde(skip_serializing_if = "is_blank")]
    compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "is_blank")]
    message_indexes: Option<String>,
    #[serde(flatten, skip_serializing)]
    others: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
struct ModeBody {
    mode: String,
}

pub async fn config(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::Describe)?;
    let state = &call.reader().current().await?.state;
    check_own(
        &call,
        &scope,
        state.own_config(scope.as_deref()).is_some(),
        Code::NoSubjectConfig,
        "compatibility level",
    )?;
    reply(&state.config(scope.as_deref()))
}

pub async fn set_config(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::AlterConfigs)?;
    let mut body: ConfigBody = input::json(&call.body, Code::Unprocessable)?;
    let is_unset = |value: &Value| matches!(value, Value::Null | Value::Bool(false)) || value == "";
    if let Some((name, _)) = body.others.iter().find(|(_, value)| !is_unset(value)) {
        return Err(
            Code::Unprocessable.error(format!("'{name}' is not supported. A config has compatibility, normalize, alias, compatibilityGroup and messageIndexes."))
        );
    }
    let invalid = || {
        Code::InvalidLevel
            .error(format!("Invalid compatibility level. Use one of {}.", Level::ALL.map(Level::name).join(", ")))
    };
    let level = body.compatibility.as_ref().or(body.compatibility_level.as_ref()).map(|name| name.parse::<Level>());
    if let Some(alias) = body.alias.as_deref().filter(|alias| !alias.is_empty()) {
        input::subject(contexts::of(scope.as_deref().unwrap_or_default()), alias)?;
    }
    if body.compatibility_group.as_ref().is_some_and(|property| property.len() > MAX_SUBJECT_BYTES) {
        return Err(Code::Unprocessable.error(format!("A compatibilityGroup has at most {MAX_SUBJECT_BYTES} bytes.")));
    }
    let removes_indexes = body.message_indexes.as_deref() == Some("");
    let indexes = body.message_indexes.as_deref().filter(|_| !removes_indexes);
    let indexes = indexes.map(|name| serde_json::from_value(name.into())).transpose().map_err(|_| {
        Code::Unprocessable.error("Invalid messageIndexes. Use COMPILED or DECLARED, or an empty string to remove it.")
    })?;
    let change = Config {
        compatibility_level: level.transpose().map_err(|_| invalid())?,
        normalize: body.normalize,
        alias: body.alias.clone(),
        compatibility_group: body.compatibility_group.clone(),
        message_indexes: indexes,
    };
    if change == Config::default() && !removes_indexes {
        return Err(invalid());
    }
    body.compatibility = change.compatibility_level.map(|level| level.to_string());
    call.change(move |state| decide::set_config(state, scope.as_deref(), &change, removes_indexes)).await?;
    reply(&body)
}

pub async fn delete_config(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::AlterConfigs)?;
    reply(&call.change(move |state| decide::delete_config(state, scope.as_deref())).await?)
}

pub async fn mode(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::Describe)?;
    let state = &call.reader().current().await?.state;
    check_own(&call, &scope, state.own_mode(scope.as_deref()).is_some(), Code::NoSubjectMode, "mode")?;
    reply(&json!({ "mode": state.mode(scope.as_deref()) }))
}

pub async fn set_mode(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::AlterConfigs)?;
    let is_forced = call.query.flag("force")?;
    let body: ModeBody = input::json(&call.body, Code::InvalidMode)?;
    let mode: Mode = serde_json::from_value(body.mode.to_ascii_uppercase().into()).map_err(|_| {
        Code::InvalidMode.error("Invalid mode. Use one of READWRITE, READONLY, READONLY_OVERRIDE, IMPORT.")
    })?;
    call.change(move |state| decide::set_mode(state, scope.as_deref(), mode, is_forced)).await?;
    reply(&json!({ "mode": mode }))
}

pub async fn delete_mode(call: Call, path: ScopePath) -> Reply {
    let scope = scope(&call, path, Operation::AlterConfigs)?;
    let mode = call.change(move |state| decide::delete_mode(state, scope.as_deref())).await?;
    reply(&json!({ "mode": mode }))
}

/// Every user may read the settings of the registry and of a context, which are the defaults of their own subjects.
fn scope(call: &Call, path: ScopePath, operation: Operation) -> Result<Scope> {
    let name = path.map(|Path(name)| name).unwrap_or_default();
    let scope = input::scope(&call.context, &name)?;
    if !contexts::is_context(&scope) {
        return call.subject(&name, operation).map(Some);
    }
    if operation != Operation::Describe {
        call.authorize(operation, None)?;
    }
    Ok(Some(scope).filter(|context| context != contexts::DEFAULT))
}

fn is_blank(text: &Option<String>) -> bool {
    text.as_ref().is_none_or(String::is_empty)
}

fn check_own(call: &Call, scope: &Scope, is_set: bool, code: Code, what: &str) -> Result<()> {
    match scope {
        Some(subject) if !is_set && !contexts::is_context(subject) && !call.query.flag("defaultToGlobal")? => {
            Err(code.error(format!("Subject '{subject}' has no {what} of its own.")))
        }
        _ => Ok(()),
    }
}
