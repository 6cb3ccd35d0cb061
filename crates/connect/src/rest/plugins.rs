//! `/connector-plugins`: the classes, their settings, and validation.

use axum::Json;
use axum::extract::{Path, Query, State};
use http::StatusCode;
use serde_json::{Value, json};

use super::{ApiError, App, Reply, VERSION};
use crate::config::Presence;
use crate::worker::pipeline::{self, Definition};
use crate::worker::properties_from_json;
use crate::{Origin, Properties, Setting, WorkerError, converter};

const GROUP: &str = "Common";

pub(super) async fn list(State(api): App, Query(query): Query<Properties>) -> Json<Value> {
    let mut plugins: Vec<_> =
        api.worker.shared().plugins.iter().map(|plugin| (plugin.class, plugin.type_name())).collect();
    if query.get("connectorsOnly").is_some_and(|only| only == "false") {
        plugins.extend(converter::CLASSES.map(|class| (class, "converter")));
    }
    Json(plugins.into_iter().map(|(class, kind)| json!({"class": class, "type": kind, "version": VERSION})).collect())
}

pub(super) async fn config(State(api): App, Path(class): Path<String>) -> Reply {
    let settings = match api.worker.shared().plugins.find(&class) {
        Ok(plugin) => pipeline::settings(plugin),
        Err(_) if converter::CLASSES.contains(&class.as_str()) => converter::SETTINGS.to_vec(),
        Err(error) => return Err(ApiError(StatusCode::NOT_FOUND, error.message)),
    };
    Ok(Json(settings.iter().map(definition).collect()))
}

/// Reports the first error.
pub(super) async fn validate(State(api): App, Path(class): Path<String>, Json(body): Json<Value>) -> Reply {
    let plugins = &api.worker.shared().plugins;
    let plugin = plugins.find(&class).map_err(WorkerError::from)?;
    let mut properties = properties_from_json(&body, None)?;
    let named = properties.entry("connector.class".to_owned()).or_insert(class);
    if plugins.find(named.trim()).map_err(WorkerError::from)?.class != plugin.class {
        return Err(ApiError(StatusCode::BAD_REQUEST, "connector.class differs from the class in the path".to_owned()));
    }
    let error = api.worker.validate(&properties, Origin::Rest).err();
    let values = Definition { properties, origin: Origin::Rest }.masked(plugin);
    let entry = |name: &str, definition: Value| {
        let errors: Vec<_> = error.iter().filter(|error| error.name == name).map(|error| &error.message).collect();
        let value = json!({"name": name, "value": values.get(name), "recommended_values": [], "errors": errors, "visible": true});
        json!({"definition": definition, "value": value})
    };
    let settings = pipeline::settings(plugin);
    let mut configs: Vec<_> = settings.iter().map(|setting| entry(setting.name, definition(setting))).collect();
    let undeclared = error.iter().filter(|error| settings.iter().all(|setting| setting.name != error.name));
    configs.extend(undeclared.map(|error| entry(&error.name, Value::Null)));
    Ok(Json(json!({"name": plugin.class, "error_count": error.iter().count(), "groups": [GROUP], "configs": configs})))
}

fn definition(setting: &Setting) -> Value {
    let is_required = setting.presence == Presence::Required;
    let default = if let Presence::Default(default) = setting.presence { Some(default) } else { None };
    let prefix = if setting.presence == Presence::Superseded { "No effect: " } else { "" };
    json!({
        "name": setting.name,
        "type": format!("{:?}", setting.kind).to_uppercase(),
        "required": is_required,
        "default_value": default,
        "importance": if is_required { "HIGH" } else { "MEDIUM" },
        "documentation": format!("{prefix}{}", setting.documentation),
        "group": GROUP,
        "width": "NONE",
        "display_name": setting.name,
        "dependents": [],
        "order": -1,
    })
}
