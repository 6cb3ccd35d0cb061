//! `/connector-plugins`: the classes, their settings, and validation.

use axum::Json;
use axum::extract::{Path, Query, State};
use http::StatusCode;
use serde_json::{Value, json};
use vltava_connect_api::{Config, Presence, Properties, Setting};
use vltava_connect_converters::{self as converter};

use super::api::{App, VERSION, flag};
use super::error::{ApiError, Reply};
use crate::worker::definition::Definition;
use crate::worker::pipeline::{self};
use crate::worker::properties_from_json;
use crate::{Origin, WorkerError, transform};

const GROUP: &str = "Common";

pub(super) async fn list(State(api): App, Query(query): Query<Properties>) -> Json<Value> {
    let connectors = api.worker.shared().plugins.iter().map(|plugin| (plugin.class.to_owned(), plugin.type_name()));
    let mut plugins: Vec<_> = connectors.collect();
    if flag(&query, "connectorsOnly") == Some(false) {
        plugins.extend(other_plugins().map(|(class, kind, _)| (class, kind)));
    }
    Json(plugins.into_iter().map(|(class, kind)| json!({"class": class, "type": kind, "version": VERSION})).collect())
}

pub(super) async fn config(State(api): App, Path(class): Path<String>) -> Reply {
    let settings = api.worker.shared().plugins.find(&class).map(pipeline::settings).or_else(|error| {
        let found = other_plugins().find(|(name, ..)| *name == class || name.rsplit('.').next() == Some(&class));
        found.map(|(.., settings)| settings.to_vec()).ok_or(ApiError(StatusCode::NOT_FOUND, error.message))
    })?;
    Ok(Json(settings.iter().map(definition).collect()))
}

/// Each class with its type and its settings.
fn other_plugins() -> impl Iterator<Item = (String, &'static str, &'static [Setting])> {
    let converters = |kind| converter::CLASSES.iter().map(move |class| (class.name.to_owned(), kind, class.settings));
    transform::classes::all()
        .map(|class| (class.name, "transformation", class.settings))
        .chain(transform::predicate::classes().map(|(name, settings)| (name, "predicate", settings)))
        .chain(
            converter::REGISTRY_CLASSES.map(|(name, _)| (name.to_owned(), "converter", converter::REGISTRY_SETTINGS)),
        )
        .chain(converters("converter").filter(|(name, ..)| name != converter::SIMPLE_HEADER))
        .chain(converters("header_converter"))
}

/// Reports the first error, and every required setting that is missing.
pub(super) async fn validate(State(api): App, Path(class): Path<String>, Json(body): Json<Value>) -> Reply {
    let plugins = &api.worker.shared().plugins;
    let plugin = plugins.find(&class).map_err(WorkerError::from)?;
    let mut properties = properties_from_json(&body, None)?;
    let named = properties.entry("connector.class".to_owned()).or_insert(class);
    if plugins.find(named.trim()).map_err(WorkerError::from)?.class != plugin.class {
        return Err(ApiError(StatusCode::BAD_REQUEST, "connector.class differs from the class in the path".to_owned()));
    }
    let settings = pipeline::settings(plugin);
    let config = Config::new(properties.clone());
    let required = settings.iter().filter(|setting| setting.presence == Presence::Required);
    let mut errors: Vec<_> = required.filter_map(|setting| config.text(setting.name).err()).collect();
    let first = api.worker.validate(&properties, Origin::Rest).err().filter(|first| !errors.contains(first));
    errors.extend(first);
    let values = Definition { properties, origin: Origin::Rest }.masked(Some(plugin));
    let entry = |name: &str, definition: Value| {
        let errors: Vec<_> = errors.iter().filter(|error| error.name == name).map(|error| &error.message).collect();
        let value = json!({"name": name, "value": values.get(name), "recommended_values": [], "errors": errors, "visible": true});
        json!({"definition": definition, "value": value})
    };
    let mut configs: Vec<_> = settings.iter().map(|setting| entry(setting.name, definition(setting))).collect();
    let undeclared = errors.iter().filter(|error| settings.iter().all(|setting| setting.name != error.name));
    configs.extend(undeclared.map(|error| entry(&error.name, Value::Null)));
    Ok(Json(json!({"name": plugin.class, "error_count": errors.len(), "groups": [GROUP], "configs": configs})))
}

fn definition(setting: &Setting) -> Value {
    let is_required = setting.presence == Presence::Required;
    let default = if let Presence::Default(default) = setting.presence { Some(default) } else { None };
    let prefix = match setting.presence {
        Presence::Superseded => "No effect: ",
        Presence::Unsupported(_) => "Not supported: ",
        Presence::Required | Presence::Optional | Presence::Default(_) => "",
    };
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
        "order_in_group": -1,
    })
}
