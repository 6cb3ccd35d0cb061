//! Authenticates a connection: SASL login (KIP-43, KIP-152) and re-authentication (KIP-368).
//!
//! Until the login succeeds, only ApiVersions and the SASL requests are decoded. A frame is limited to
//! `sasl.server.max.receive.size`, all frames above 16 KiB share one budget, and the whole login has a deadline.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncRead;
use tokio::time::Instant;
use tracing::info;
use vltava_metadata::ClusterImage;
use vltava_protocol::frame::Header;
use vltava_protocol::versions::ApiKey;
use vltava_security::sasl::ServerConfig;
use vltava_security::{AUDIT, Principal};

use crate::Broker;
use crate::api::request::memory::{Budget, Share};
use crate::api::{Answer, Caller, CatchUpTimeout, ConnectionInfo, Grants, RequestContext};
use crate::metrics::LoginOutcome;
use crate::metrics::clients::Tally;
use crate::network::connection::reader::{FrameReader, ReadError};
use crate::network::connection::writer::ResponseQueue;
use crate::network::connection::{Ended, MAX_UNWRITTEN_BYTES, begin};
use crate::network::conversation::{Conversation, Failure, Login, LoginChannel};
use crate::quotas::Meter;
use crate::workarounds::ClientSoftware;

/// Kafka's limit on how often a connection may log in again.
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a connection that a login uses.
pub(super) struct Channel<'a, R> {
    pub broker: &'a Arc<Broker>,
    pub info: &'a ConnectionInfo,
    pub frames: &'a mut FrameReader<R>,
    pub responses: &'a ResponseQueue,
    pub tally: &'a Arc<Tally>,
    pub software: &'a ClientSoftware,
}

/// A channel during one login.
struct BrokerLoginChannel<'a, 'c, R> {
    channel: &'a mut Channel<'c, R>,
    /// The reader keeps the memory of a large frame, so its share of the budget is held until the login ends.
    memory: Vec<Share>,
}

/// The latest login of a connection.
pub(super) struct Session {
    pub login: Login,
    config: ServerConfig,
    reauthenticated_at: Option<Instant>,
}

impl Session {
    /// Answers the first requests of a connection to a SASL listener, until its client has logged in.
    pub(super) async fn log_in<R: AsyncRead + Unpin>(
        mut channel: Channel<'_, R>,
        config: &ServerConfig,
    ) -> Result<Self, Ended> {
        attempt(&mut channel, config, None).await
    }

    /// Whether this request begins a re-authentication. As in Kafka, a session that never expires has none.
    pub(super) fn is_renewed_by(&self, header: &Header) -> bool {
        header.api == ApiKey::SaslHandshake
            && self.login.expires_at.is_some()
            && self.reauthenticated_at.is_none_or(|at| at.elapsed() >= MIN_REAUTHENTICATION_INTERVAL)
    }

    /// Runs the login that this SaslHandshake begins. The principal and the mechanism must stay the same.
    pub(super) async fn renew<R: AsyncRead + Unpin>(
        &mut self,
        mut channel: Channel<'_, R>,
        header: &Header,
        body: &Bytes,
    ) -> Result<(), Ended> {
        let reauthenticated_at = Some(Instant::now());
        let renewed = attempt(&mut channel, &self.config, Some(Renewal { session: self, header, body })).await?;
        *self = Self { reauthenticated_at, ..renewed };
        Ok(())
    }

    /// Fails once the session has expired. A client may stay idle beyond that, and then log in again.
    pub(super) fn check(&self, broker: &Broker, info: &ConnectionInfo) -> Result<(), Ended> {
        if self.login.expires_at.is_none_or(|at| Instant::now() < at) {
            return Ok(());
        }
        let principal = self.login.principal.as_str();
        let mechanism = self.login.mechanism.name();
        info!(target: AUDIT, principal, peer = %info.peer, listener = info.listener, mechanism, "session expired");
        broker.logins.count(&info.listener, Some(self.login.mechanism), LoginOutcome::Expired);
        Err(Ended::SessionExpired)
    }
}

/// The session that a client wants to extend, and its SaslHandshake.
struct Renewal<'a> {
    session: &'a Session,
    header: &'a Header,
    body: &'a Bytes,
}

/// Runs one login within its size and time limits, and counts it.
async fn attempt<R: AsyncRead + Unpin>(
    channel: &mut Channel<'_, R>,
    config: &ServerConfig,
    renewal: Option<Renewal<'_>>,
) -> Result<Session, Ended> {
    let broker = channel.broker;
    let info = channel.info;
    let previous = renewal.as_ref().map(|renewal| &renewal.session.login);
    let tally = channel.tally;
    let max_frame_bytes = broker.config.network.socket_request_max_bytes;
    channel.frames.set_limits(config.max_receive_size().min(max_frame_bytes), broker.login_frames.clone());
    let mut login_channel = BrokerLoginChannel { channel, memory: Vec::new() };
    let mut conversation = Conversation::new(&mut login_channel, config, previous);
    let outcome = conversation.run(info, renewal.map(|renewal| (renewal.header.clone(), renewal.body.clone()))).await;
    let mechanism = conversation.mechanism();
    match outcome {
        Ok(login) => {
            drop(login_channel);
            channel.frames.set_limits(max_frame_bytes, broker.frames.clone());
            let outcome = if previous.is_some() { LoginOutcome::Reauthenticated } else { LoginOutcome::Success };
            broker.logins.count(&info.listener, mechanism, outcome);
            Ok(Session { login, config: config.clone(), reauthenticated_at: None })
        }
        Err(None) => Err(Ended::NotLoggedIn),
        Err(Some(failure)) => {
            if !failure.is_probe() {
                broker.counters.clients.on_failed_login(info, tally, failure.user.as_deref(), &failure.reason);
            }
            broker.logins.count(&info.listener, mechanism, LoginOutcome::Failure);
            tokio::time::sleep(config.failure_delay()).await;
            drop(login_channel);
            // A client that reads nothing must not hold the connection open.
            let response = channel.responses.send(failure.response.map_or(Answer::Nothing, Answer::Frame));
            let _ = tokio::time::timeout(super::CLOSING_TIMEOUT, response).await;
            Err(Ended::NotLoggedIn)
        }
    }
}

impl<R: AsyncRead + Unpin> LoginChannel for BrokerLoginChannel<'_, '_, R> {
    async fn read_frame(&mut self) -> Result<Bytes, Failure> {
        self.channel.responses.wait_until_below(MAX_UNWRITTEN_BYTES).await;
        match self.channel.frames.next().await {
            Ok(Some(frame)) => {
                self.memory.extend(frame.share);
                Ok(frame.bytes)
            }
            Ok(None) | Err(ReadError::Io(_) | ReadError::Truncated) => Err(Failure::disconnect()),
            Err(ReadError::TooLarge { length, max }) => Err(Failure::new(format!(
                "a frame of {length} bytes exceeds sasl.server.max.receive.size ({max}); check the client's \
                 security.protocol"
            ))),
            Err(error) => Err(Failure::new(error)),
        }
    }

    async fn send(&mut self, frame: Bytes) {
        self.channel.responses.send(Answer::Frame(frame)).await;
    }

    async fn send_api_versions(&mut self, header: &Header, body: Bytes) -> Result<bool, Failure> {
        let Channel { broker, info, tally, software, .. } = *self.channel;
        let anonymous = Principal::anonymous();
        let no_quotas = Meter::default().counting_in(tally);
        let context = RequestContext {
            broker,
            image: broker.image(),
            version: header.version,
            client_id: header.client_id.as_deref(),
            connection: info,
            patience: &CatchUpTimeout::default(),
        };
        let grants = Grants::default();
        let budget = Budget::new(&context.broker.request_memory);
        let caller = Caller {
            principal: &anonymous,
            grants: &grants,
            meter: &no_quotas,
            budget: &budget,
            share_connection: &Default::default(),
            software,
        };
        let durations = broker.metrics.durations(header.api.name());
        let answer = begin(&caller, &context, header, body, &durations).await;
        let answer = answer.map_err(Failure::new)?.ok_or_else(|| Failure::new("the request is too large"))?;
        // The error code follows the length and the correlation id in every version.
        let is_success = matches!(&answer, Answer::Frame(frame) if frame[8..10] == [0, 0]);
        self.channel.responses.send(answer).await;
        Ok(is_success)
    }

    async fn admit_step(&mut self) -> Arc<ClusterImage> {
        // A step may wait for an identity provider, so it only starts in turn and keeps no permit.
        drop(self.channel.broker.login_pacer.permit().await);
        self.channel.broker.image()
    }
}
