//! Connect's REST API, and Prometheus metrics at `/metrics`.

mod address;
mod api;
mod connectors;
mod error;
mod forwarding;
mod guard;
mod log_levels;
mod loggers;
mod metrics;
mod plugins;

use std::io;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::State;
use axum::routing::{get, post, put};
use axum::{Json, Router, middleware};
use http::{StatusCode, Uri};
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use vltava_host::net::slots::Slot;
use vltava_host::{net, task};
use vltava_security::http_server;

use crate::worker::distributed::Route;
use crate::worker::rest_config::{CREDENTIALS, RestConfig};
use crate::{TargetState, Worker};
use api::{Api, App, READ_TIMEOUT, VERSION};
use log_levels::Loggers;

pub use log_levels::SetLogFilter;

/// A further connection replaces the oldest one that has no request in progress.
const MAX_CONNECTIONS: usize = 128;

/// A bound listener for a worker.
pub struct Server {
    worker: Arc<Worker>,
    listener: net::TcpListener,
    set_log_filter: Option<SetLogFilter>,
}

impl Server {
    /// Binds the address in the worker's `listeners`.
    pub async fn bind(worker: Arc<Worker>) -> anyhow::Result<Self> {
        let RestConfig { host, port, users, .. } = &worker.shared().config.rest;
        let bound = net::bind(host, *port).await;
        let listener =
            bound.with_context(|| format!("cannot listen on {host}:{port}; set listeners to another address"))?;
        if users.is_none() && !listener.local_addr()?.ip().is_loopback() {
            tracing::warn!("other machines can control this worker without a login; set {CREDENTIALS}");
        }
        Ok(Self { worker, listener, set_log_filter: None })
    }

    /// Lets `/admin/loggers` change log levels.
    #[must_use]
    pub fn with_log_filter(self, set_log_filter: SetLogFilter) -> Self {
        Self { set_log_filter: Some(set_log_filter), ..self }
    }

    /// Serves until the future is dropped. A distributed worker joins its group, and fails if the group refuses it.
    pub async fn serve(self, cluster_id: Option<String>) -> io::Result<()> {
        let Self { worker, listener, set_log_filter } = self;
        let address = listener.local_addr()?;
        let worker_id = address::worker_id(&worker, address).await;
        let api = Arc::new(Api { worker, worker_id, cluster_id, loggers: Loggers::new(set_log_filter) });
        let Some(group) = api.worker.group() else { return accept(&listener, router(Arc::clone(&api))).await };
        let failed = |error: anyhow::Error| io::Error::other(format!("{error:#}"));
        let failure = group.start(api.worker_id.clone()).await.map_err(failed)?;
        tokio::select! {
            outcome = accept(&listener, router(Arc::clone(&api))) => outcome,
            Ok(error) = failure => Err(failed(error)),
            () = group.follow_log_levels(|logger, level| drop(api.loggers.set(logger, level))) => Ok(()),
        }
    }
}

async fn accept(listener: &net::TcpListener, router: Router) -> io::Result<()> {
    tracing::info!("the REST API listens on http://{}", listener.local_addr()?);
    let spawn = |stream: net::TcpStream, _, slot: Slot| {
        let local_address = stream.local_addr().ok();
        let routes = TowerToHyperService::new(router.clone());
        task::spawn(async move {
            let service = service_fn(|mut request: http::Request<hyper::body::Incoming>| {
                trim_path(request.uri_mut());
                request.extensions_mut().insert(local_address);
                let protection = slot.protect();
                let response = routes.call(request);
                async move {
                    let _protection = protection;
                    response.await
                }
            });
            let connection = http_server::builder(READ_TIMEOUT).serve_connection(TokioIo::new(stream), service);
            if let Some(Err(error)) = slot.unless_evicted(connection).await {
                tracing::debug!("a REST connection failed: {error}");
            }
        });
    };
    http_server::accept(listener, MAX_CONNECTIONS, spawn, drop).await
}

/// Kafka takes every path with a final slash too.
fn trim_path(uri: &mut Uri) {
    let path = uri.path().trim_end_matches('/');
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if !path.is_empty()
        && path != uri.path()
        && let Ok(trimmed) = format!("{path}{query}").parse()
    {
        *uri = trimmed;
    }
}

fn router(api: Arc<Api>) -> Router {
    use connectors as c;
    let set_state = |target| put(move |api, name| c::set_state(api, name, target));
    Router::new()
        .route("/connectors", get(c::list).post(c::create))
        .route("/connectors/{name}", get(c::info).delete(c::delete))
        .route("/connectors/{name}/config", get(c::config).put(c::put_config).patch(c::patch_config))
        .route("/connectors/{name}/status", get(c::status))
        .route("/connectors/{name}/restart", post(c::restart))
        .route("/connectors/{name}/pause", set_state(TargetState::Paused))
        .route("/connectors/{name}/resume", set_state(TargetState::Running))
        .route("/connectors/{name}/stop", set_state(TargetState::Stopped))
        .route("/connectors/{name}/tasks", get(c::tasks))
        .route("/connectors/{name}/tasks/{task}/status", get(c::task_status))
        .route("/connectors/{name}/tasks/{task}/restart", post(c::restart_task))
        .route("/connectors/{name}/topics", get(c::topics))
        .route("/connectors/{name}/topics/reset", put(c::reset_topics))
        .route("/connectors/{name}/offsets", get(c::offsets).patch(c::alter_offsets).delete(c::reset_offsets))
        .route_layer(middleware::from_fn_with_state(Arc::clone(&api), forwarding::forward))
        .route("/", get(root))
        .route("/health", get(health))
        .route("/metrics", get(metrics::scrape))
        .route("/connector-plugins", get(plugins::list))
        .route("/connector-plugins/{class}/config", get(plugins::config))
        .route("/connector-plugins/{class}/config/validate", put(plugins::validate))
        .route("/admin/loggers", get(loggers::list))
        .route("/admin/loggers/{name}", get(loggers::get).put(loggers::set))
        .layer(middleware::from_fn_with_state(Arc::clone(&api), guard::guard))
        .with_state(api)
}

async fn root(State(api): App) -> Json<Value> {
    Json(json!({"version": VERSION, "commit": "unknown", "kafka_cluster_id": api.cluster_id}))
}

async fn health(State(api): App) -> (StatusCode, Json<Value>) {
    let (code, status, message) = match api.worker.group().map(|group| group.route()) {
        Some(Route::Unknown) => (StatusCode::SERVICE_UNAVAILABLE, "starting", "Worker is not a member of its group."),
        _ => (StatusCode::OK, "healthy", "Worker has completed startup and is ready to handle requests."),
    };
    (code, Json(json!({"status": status, "message": message})))
}
