//! The web console: embedded pages, and the JSON API behind them.
//!
//! The console is an ordinary Kafka client. It has no access to the broker that serves it and no credentials of its
//! own, so the brokers authorize everything as the user who logged in. It starts a thread at the first API request, and
//! talks to brokers only for a request, or for a job or an examination that one has started.
//!
//! The API serves these pages only and may change with any release. Its 64-bit numbers are decimal strings, because
//! JavaScript would round them. An error is a status with a message in plain text.
//!
//! The pages are plain ES modules in `assets`, without a build step. Charts use uPlot, vendored with its MIT licence.

mod api;
mod assets;
mod cluster;
mod config;
mod error;
mod findings;
mod guard;
mod jobs;
mod nodes;
mod registry;
mod sessions;

use std::io;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use axum::Router;
pub use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tower::ServiceExt as _;
use vltava_host::net::TcpListener;

pub use config::{Access, Config, ConnectUrl, Hosts, Listener, RegistryAccess};
use error::Error;
use jobs::Jobs;
use sessions::Sessions;

/// API requests in progress. More are refused.
const MAX_REQUESTS: usize = 64;

/// Searches and tails in progress. More are refused.
const MAX_READS: usize = 8;

/// Examinations of the cluster in progress. Others wait, at most one for each session.
const MAX_EXAMINATIONS: usize = 4;

/// The time in which an API request must have its response's head.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

/// One console. Clones share its sessions.
#[derive(Clone)]
pub struct Console(Arc<Shared>);

struct Shared {
    config: Config,
    sessions: Sessions,
    jobs: Jobs,
    /// Starts the task that ends idle sessions, with the first session.
    sweeper: Once,
    requests: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    examinations: Semaphore,
}

impl Console {
    /// Opens nothing and starts nothing.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self(Arc::new(Shared {
            config,
            sessions: Sessions::default(),
            jobs: Jobs::default(),
            sweeper: Once::new(),
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
            reads: Arc::new(Semaphore::new(MAX_READS)),
            examinations: Semaphore::new(MAX_EXAMINATIONS),
        }))
    }

    /// Whether a path belongs to the console.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        path == "/" || path.starts_with("/assets/") || path.starts_with("/api/")
    }

    /// Answers one request. A response ends within 30 seconds if its receiver keeps reading.
    pub async fn answer(&self, request: Request<Body>) -> Response {
        let mut response = self.route(request).await.into_response();
        guard::protect(response.headers_mut());
        response
    }

    /// Serves a socket of its own until the future is dropped.
    pub async fn serve(self, socket: TcpListener) -> io::Result<()> {
        axum::serve(socket, Router::new().fallback(async move |request: Request<Body>| self.answer(request).await))
            .await
    }

    async fn route(&self, request: Request<Body>) -> Result<Response, Error> {
        guard::check_host(&self.0.config.hosts, request.headers())?;
        if !request.uri().path().starts_with("/api/") {
            return assets::get(request.method(), request.uri().path());
        }
        guard::check_origin(request.headers())?;
        if self.0.config.is_https {
            guard::check_secure_origin(request.headers())?;
        }
        if self.0.config.is_read_only && !api::only_reads(request.method(), request.uri().path()) {
            return Err(Error::new(StatusCode::FORBIDDEN, "this console is read-only (vltava.console.read.only)"));
        }
        let permit = Arc::clone(&self.0.requests).try_acquire_owned();
        let permit = permit.map_err(|_| Error::busy(format!("the console is answering {MAX_REQUESTS} requests")))?;
        let shared = Arc::clone(&self.0);
        // A change that has begun completes even if the browser goes away.
        let task = runtime()?.spawn(async move {
            let _permit = permit;
            tokio::time::timeout(REQUEST_TIMEOUT, api::routes().with_state(shared).oneshot(request)).await
        });
        match task.await {
            Ok(Ok(Ok(response))) => Ok(response),
            Ok(Err(_)) => Err(Error::new(StatusCode::GATEWAY_TIMEOUT, "the brokers did not answer in time")),
            Err(_) => Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, "the console failed; see the broker's log")),
        }
    }
}

/// One thread does all of the console's work, so that a search never occupies the broker's request threads.
fn runtime() -> Result<&'static Runtime, Error> {
    static RUNTIME: OnceLock<io::Result<Runtime>> = OnceLock::new();
    let start = || Builder::new_multi_thread().worker_threads(1).thread_name("console").enable_all().build();
    let runtime = RUNTIME.get_or_init(start).as_ref();
    runtime.map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot start the console: {error}")))
}
