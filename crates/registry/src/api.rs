//! Confluent's REST API. A handler authorizes a subject before it looks it up.

mod call;
mod compatibility;
mod input;
mod output;
mod schemas;
mod settings;
mod subjects;

use axum::Router;
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use axum::routing::{get, post};
use serde_json::json;
use subtle::ConstantTimeEq as _;
use vltava_schema::Format;

use crate::Registry;
pub use call::Call;
use output::{Reply, reply};
pub use output::{accepted_media_type, with_error_body};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CLUSTER_ID_PATH: &str = "/v1/metadata/id";

pub fn routes() -> Router {
    let config = get(settings::config).put(settings::set_config).delete(settings::delete_config);
    let mode = get(settings::mode).put(settings::set_mode).delete(settings::delete_mode);
    Router::new()
        .route("/", get(async || reply(&json!({}))))
        .route("/contexts", get(subjects::contexts))
        .route(CLUSTER_ID_PATH, get(cluster_id))
        .route("/v1/metadata/version", get(async || reply(&json!({ "version": VERSION, "commitId": "unknown" }))))
        .route("/v1/operations/{subject}", get(subjects::operations))
        .route("/v1/undelete", post(subjects::undelete))
        .route("/v1/restore/{subject}", post(subjects::restore))
        .route("/schemas", get(schemas::list))
        .route("/schemas/types", get(async || reply(&Format::ALL)))
        .route("/schemas/guids/{guid}", get(schemas::by_guid))
        .route("/schemas/guids/{guid}/ids", get(schemas::ids_of_guid))
        .route("/schemas/ids/{id}", get(schemas::by_id))
        .route("/schemas/ids/{id}/schema", get(schemas::text))
        .route("/schemas/ids/{id}/subjects", get(schemas::subjects))
        .route("/schemas/ids/{id}/versions", get(schemas::versions))
        .route("/subjects", get(subjects::list))
        .route("/subjects/{subject}", post(subjects::look_up).delete(subjects::delete))
        .route("/subjects/{subject}/metadata", get(subjects::with_metadata))
        .route("/subjects/{subject}/versions", get(subjects::versions).post(subjects::register))
        .route("/subjects/{subject}/versions/{version}", get(subjects::version).delete(subjects::delete_version))
        .route("/subjects/{subject}/versions/{version}/schema", get(subjects::text))
        .route("/subjects/{subject}/versions/{version}/referencedby", get(subjects::referenced_by))
        .route("/compatibility/subjects/{subject}/versions", post(compatibility::with_subject))
        .route("/compatibility/subjects/{subject}/versions/{version}", post(compatibility::with_version))
        .route("/config", config.clone())
        .route("/config/{subject}", config)
        .route("/mode", mode.clone())
        .route("/mode/{subject}", mode)
        // Builds the routes' services now, instead of for each request.
        .with_state(())
}

/// The routes are the same below `/contexts/{context}`. [`Call`] knows the context.
pub fn without_context(uri: Uri) -> Uri {
    let (Some(_), path) = input::split_path(uri.path()) else { return uri };
    format!("{path}?{}", uri.query().unwrap_or_default()).parse().unwrap_or(uri)
}

/// Such a request needs no login, so that a tool can tell its cluster's registry from another before it sends a password.
/// The id is not revealed to others, because it seeds the salts that hide which SCRAM users exist.
pub fn confirms_cluster_id(registry: &Registry, head: &Parts) -> bool {
    let is_ours = |id: &str| id.as_bytes().ct_eq(registry.0.host.cluster_id().as_bytes()).into();
    head.method == Method::GET
        && input::split_path(head.uri.path()).1 == CLUSTER_ID_PATH
        && input::Query::parse(head.uri.query().unwrap_or_default()).get("clusterId").is_some_and(is_ours)
}

async fn cluster_id(call: Call) -> Reply {
    let clusters =
        json!({ "kafka-cluster": call.registry.0.host.cluster_id(), "schema-registry-cluster": "schema-registry" });
    reply(&json!({ "scope": { "path": [], "clusters": clusters } }))
}
