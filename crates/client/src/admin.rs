//! The admin client. It routes each request to the right broker and retries it within one time limit.
//!
//! If a response has a result for each item, the caller gets those results unchanged. A failure of the whole request is
//! an error. Each subject has its own file.

mod acls;
mod cluster;
mod features;
mod groups;
mod offsets;
mod quorum;
mod quotas;
mod share_groups;
mod topics;
mod transactions;
mod users;
mod voters;

pub use cluster::{ConfigChange, ConfigResourceType, ElectionType};
pub use features::{FeatureLevels, Features, UpgradeType};
pub use groups::{BrokerAddress, Committed};
pub use offsets::{
    ByPartition, EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
pub use quorum::{QuorumState, silent_voters};
pub use quotas::{QuotaEntity, QuotaMatch};
pub use share_groups::{ShareOffsets, SharePartition, ShareProblem};
pub use transactions::{ListedTransaction, TransactionFilter};
pub use users::{ScramChange, ScramIterations};
pub use vltava_protocol::share::ShareDetails;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use vltava_protocol::messages::{RequestResponsePair, StrBytes};
use vltava_types::{Backoff, ErrorCode};

use crate::{Client, ClientError, Options, Security, SettingError, Settings};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// No further attempt starts if less time than this remains.
const MIN_ATTEMPT: Duration = Duration::from_millis(100);

/// An error that a broker returned for a request or one of its items.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ApiError {
    pub code: ErrorCode,
    /// The broker's error message.
    pub message: Option<String>,
}

impl fmt::Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.message {
            Some(message) if !message.is_empty() => formatter.write_str(message),
            _ => write!(formatter, "the broker answered {}", self.code),
        }
    }
}

/// [`ApiError::check`] for a response, or a part of one, with the fields `error_code` and `error_message`.
macro_rules! check_error {
    ($response:ident) => {
        $crate::ApiError::check($response.error_code, $response.error_message.as_ref())
    };
}
use check_error;

impl ApiError {
    /// Converts a response's error code and message to a result. An undefined code becomes `UnknownServerError`.
    pub fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Self> {
        ErrorCode::check(code).map_err(|code| Self { code, message: message.map(ToString::to_string) })
    }

    /// Whether a retry, later or at another broker, is expected to succeed. An unknown topic is not transient, because
    /// an administrator wants to see that error immediately.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(
            self.code,
            ErrorCode::NotController
                | ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::ConcurrentTransactions
        )
    }
}

/// A failed administrative request.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Client(ClientError),
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl From<ClientError> for AdminError {
    /// A feature that the broker lacks is UNSUPPORTED_VERSION, like one that is turned off.
    fn from(error: ClientError) -> Self {
        if error.is_unsupported() {
            return Self::Api(ApiError { code: ErrorCode::UnsupportedVersion, message: Some(error.to_string()) });
        }
        Self::Client(error)
    }
}

impl AdminError {
    /// Whether the broker lacks the feature, or has it turned off.
    #[must_use]
    pub const fn is_unsupported(&self) -> bool {
        matches!(self, Self::Api(ApiError { code: ErrorCode::UnsupportedVersion, .. }))
    }

    const fn is_transient(&self) -> bool {
        match self {
            Self::Client(error) => error.is_retriable(),
            Self::Api(error) => error.is_transient(),
        }
    }
}

/// The destination of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum To {
    Any,
    Broker(i32),
}

/// An admin client. Its time limit starts at [`Admin::reach`] and covers all later requests, because each command
/// creates its own client.
pub struct Admin {
    client: Client,
    limit: Duration,
    deadline: Instant,
    backoff: Backoff,
}

impl Admin {
    /// Creates an admin client for the `bootstrap` servers. Its requests fail once `limit` has passed.
    #[must_use]
    pub fn new(bootstrap: &str, options: Options, limit: Duration) -> Self {
        Self::with_security(bootstrap, options, Security::default(), limit)
    }

    /// As [`Admin::new`], with TLS or SASL.
    #[must_use]
    pub fn with_security(bootstrap: &str, options: Options, security: Security, limit: Duration) -> Self {
        let client = Client::with_security(bootstrap, options, security);
        Self { client, limit, deadline: Instant::now() + limit, backoff: BACKOFF }
    }

    /// Takes the connection's settings, those of [`Security`] and `default.api.timeout.ms`, and leaves the others.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let security = Security::from_settings(settings)?;
        let (bootstrap, options) = settings.connection("vltava-admin")?;
        Ok(Self::with_security(&bootstrap, options, security, settings.millis("default.api.timeout.ms", 60_000)?))
    }

    /// Waits until a broker answers, and learns the addresses of all. Calls `on_wait` once if none answers at first.
    pub async fn reach(&mut self, on_wait: impl FnOnce(&ClientError)) -> Result<(), ClientError> {
        self.deadline = Instant::now() + self.limit;
        self.reach_before(self.deadline, on_wait).await
    }

    /// As [`Admin::reach`], but waits only for `wait`. Later requests can use the full time limit.
    pub async fn reach_within(&mut self, wait: Duration) -> Result<(), ClientError> {
        self.deadline = Instant::now() + self.limit;
        self.reach_before(Instant::now() + wait, |_| ()).await
    }

    /// As [`Admin::reach_within`], but `wait` applies only to brokers that refuse or close connections. A silent broker
    /// has the whole time limit, and the next one is asked meanwhile.
    pub async fn reach_any(&mut self, wait: Duration) -> Result<(), ClientError> {
        self.restart_time_limit();
        let give_up = self.deadline.min(Instant::now() + wait);
        self.backoff.reset();
        loop {
            match self.client.discover(self.deadline).await {
                Err(error) if error.is_retriable() && self.pause_before(give_up).await => {}
                outcome => return outcome,
            }
        }
    }

    /// Restarts the time limit, for work that takes many rounds of requests.
    pub fn restart_time_limit(&mut self) {
        self.deadline = Instant::now() + self.limit;
    }

    async fn reach_before(&mut self, deadline: Instant, on_wait: impl FnOnce(&ClientError)) -> Result<(), ClientError> {
        let mut on_wait = Some(on_wait);
        self.backoff.reset();
        let mut last_error = ClientError::TimedOut;
        loop {
            let attempt = timeout_at(deadline, self.client.metadata(Some(&[]), false)).await;
            // If the deadline interrupts an attempt, report the previous error, which is more informative.
            let error = match attempt.unwrap_or(Err(last_error)) {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            if !error.is_retriable() {
                return Err(error);
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait(&error);
            }
            if !self.pause_before(deadline).await {
                return Err(error);
            }
            last_error = error;
        }
    }

    /// A client of the same brokers with the same deadline, for requests in parallel. It opens its own connections.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self { client: self.client.fork(), backoff: BACKOFF, ..*self }
    }

    /// The client, for requests to leaders.
    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// The remaining time until the deadline.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// The remaining time, for a request's `timeout_ms` field.
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.time_left().as_millis()).unwrap_or(i32::MAX).max(1)
    }

    /// Retries a request until its response passes `check`, its error is not transient, or the deadline passes.
    async fn call<R: RequestResponsePair>(
        &mut self,
        to: To,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<(), ApiError>,
    ) -> Result<R::Response, AdminError> {
        loop {
            match self.call_once(to, version, request, &check).await {
                Err(error) if error.is_transient() => {
                    if !self.pause().await || !self.is_still_in_cluster(to).await {
                        return Err(error);
                    }
                }
                outcome => {
                    self.backoff.reset();
                    return outcome;
                }
            }
        }
    }

    async fn call_once<R: RequestResponsePair>(
        &mut self,
        to: To,
        version: i16,
        request: &R,
        check: impl Fn(&R::Response) -> Result<(), ApiError>,
    ) -> Result<R::Response, AdminError> {
        let attempt = async {
            match to {
                To::Any => self.client.call_any(version, request).await,
                To::Broker(broker) => self.client.call_broker(broker, version, request).await,
            }
        };
        let response = timeout_at(self.deadline, attempt).await.unwrap_or(Err(ClientError::TimedOut))?;
        check(&response)?;
        Ok(response)
    }

    /// Backs off before a retry, and rotates to another broker. Returns `false` if there is no time for a retry.
    async fn pause(&mut self) -> bool {
        self.pause_before(self.deadline).await
    }

    async fn pause_before(&mut self, deadline: Instant) -> bool {
        self.client.ask_another();
        let left = deadline.saturating_duration_since(Instant::now());
        // Leave enough time for an attempt after the backoff.
        let Some(longest) = left.checked_sub(MIN_ATTEMPT) else { return false };
        sleep(self.backoff.on_failure().min(longest)).await;
        true
    }

    /// Whether there is no time left for another attempt.
    fn is_late(&self) -> bool {
        Instant::now() + MIN_ATTEMPT >= self.deadline
    }

    /// Whether a retry can reach the destination. Refreshes the addresses to find a broker that has moved, and returns
    /// `false` for one that has left the cluster.
    async fn is_still_in_cluster(&mut self, to: To) -> bool {
        match to {
            To::Any => true,
            To::Broker(broker) => {
                self.refresh().await;
                self.client.knows(broker)
            }
        }
    }

    /// Refreshes the brokers' addresses, ignoring failures.
    async fn refresh(&mut self) {
        let _ = timeout_at(self.deadline, self.client.metadata(Some(&[]), false)).await;
    }
}

/// A partition by topic and index.
pub type Partition = (String, i32);

/// Groups per-partition values by topic, as requests list them.
fn by_topic<'a, T>(values: impl Iterator<Item = (&'a Partition, T)>) -> BTreeMap<&'a str, Vec<(i32, T)>> {
    let mut topics: BTreeMap<&str, Vec<(i32, T)>> = BTreeMap::new();
    for ((topic, partition), value) in values {
        topics.entry(topic.as_str()).or_default().push((*partition, value));
    }
    topics
}
