//! Connect's REST API, and Prometheus metrics at `/metrics`.

mod connectors;
mod guard;
mod loggers;
mod metrics;
mod plugins;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router, middleware};
use http::StatusCode;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use vltava_host::net::slots::Slots;
use vltava_host::{net, task};

use crate::worker::rest_config::{CREDENTIALS, RestConfig};
use crate::{TargetState, Worker, WorkerError};
use loggers::Loggers;

pub use loggers::SetLogFilter;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A further connection replaces the oldest one that has no request in progress.
const MAX_CONNECTIONS: usize = 128;

/// How long a client may take for the headers of a request, and again for its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A bound listener for a worker.
pub struct Server {
    worker: Arc<Worker>,
    listener: net::TcpListener,
    set_log_filter: Option<SetLogFilter>,
}

struct Api {
    worker: Arc<Worker>,
    worker_id: String,
    cluster_id: Option<String>,
    loggers: Loggers,
}

/// An error in Kafka's form.
struct ApiError(StatusCode, String);

type App = State<Arc<Api>>;
type Reply<T = Json<Value>> = Result<T, ApiError>;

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

    /// Serves until the future is dropped.
    pub async fn serve(self, cluster_id: Option<String>) -> io::Result<()> {
        let address = self.listener.local_addr()?;
        let worker_id = format!("{}:{}", self.worker.shared().config.rest.advertised_host, address.port());
        tracing::info!("the REST API listens on http://{address}");
        let router = router(Arc::new(Api {
            worker: self.worker,
            worker_id,
            cluster_id,
            loggers: Loggers::new(self.set_log_filter),
        }));
        let mut slots = Slots::new(MAX_CONNECTIONS);
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let slot = slots.take().await;
            let routes = TowerToHyperService::new(router.clone());
            task::spawn(async move {
                let service = service_fn(|request: http::Request<hyper::body::Incoming>| {
                    let (protection, response) = (slot.protect(), routes.call(request));
                    async move {
                        let _protection = protection;
                        response.await
                    }
                });
                let mut http = hyper::server::conn::http1::Builder::new();
                http.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
                let connection = http.serve_connection(TokioIo::new(stream), service);
                if let Some(Err(error)) = slot.unless_evicted(connection).await {
                    tracing::debug!("a REST connection failed: {error}");
                }
            });
        }
    }
}

fn router(api: Arc<Api>) -> Router {
    use connectors as c;
    let set_state = |target| put(move |api, name| c::set_state(api, name, target));
    Router::new()
        .route("/", get(root))
        .route("/health", get(health))
        .route("/metrics", get(metrics::scrape))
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
        .route("/connector-plugins", get(plugins::list))
        .route("/connector-plugins/{class}/config", get(plugins::config))
        .route("/connector-plugins/{class}/config/validate", put(plugins::validate))
        .route("/admin/loggers", get(loggers::list))
        .route("/admin/loggers/{name}", get(loggers::get).put(loggers::set))
        // Tutorials write both `/connectors` and `/connectors/`.
        .route("/connectors/", get(c::list).post(c::create))
        .route("/connector-plugins/", get(plugins::list))
        .layer(middleware::from_fn_with_state(Arc::clone(&api), guard::guard))
        .with_state(api)
}

async fn root(State(api): App) -> Json<Value> {
    Json(json!({"version": VERSION, "commit": "unknown", "kafka_cluster_id": api.cluster_id}))
}

async fn health() -> Json<Value> {
    Json(json!({"status": "healthy", "message": "Worker has completed startup and is ready to handle requests."}))
}

impl From<WorkerError> for ApiError {
    fn from(error: WorkerError) -> Self {
        let status = match error {
            WorkerError::NotFound(_) => StatusCode::NOT_FOUND,
            WorkerError::AlreadyExists(_) => StatusCode::CONFLICT,
            WorkerError::Config(_) | WorkerError::Invalid(_) => StatusCode::BAD_REQUEST,
            WorkerError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, format!("{error:#}"))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({"error_code": self.0.as_u16(), "message": self.1}))).into_response()
    }
}
