//! Authenticates a connection: SASL login (KIP-43, KIP-152) and re-authentication (KIP-368).
//!
//! Until the login succeeds, only ApiVersions and the SASL requests are decoded. A frame is limited to
//! `sasl.server.max.receive.size`, all frames above 16 KiB share one budget, and the whole login has a deadline.

mod conversation;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncRead;
use tokio::time::Instant;
use tracing::info;
use vltava_protocol::frame::Header;
use vltava_protocol::versions::ApiKey;
use vltava_security::sasl::{Mechanism, ServerConfig};
use vltava_security::{AUDIT, Principal};

use crate::Broker;
use crate::api::{Answer, ConnectionInfo};
use crate::metrics::LoginOutcome;
use crate::network::connection::Ended;
use crate::network::connection::login::conversation::{Conversation, Failure};
use crate::network::connection::reader::FrameReader;
use crate::network::connection::writer::ResponseQueue;

/// Kafka's limit on how often a connection may log in again.
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// The parts of a connection that a login uses.
pub(super) struct Channel<'a, R> {
    pub broker: &'a Arc<Broker>,
    pub info: &'a ConnectionInfo,
    pub frames: &'a mut FrameReader<R>,
    pub responses: &'a ResponseQueue,
}

/// A successful login.
pub(super) struct Session {
    pub principal: Principal,
    config: ServerConfig,
    mechanism: Mechanism,
    expires_at: Option<Instant>,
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
            && self.expires_at.is_some()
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
        if self.expires_at.is_none_or(|at| Instant::now() < at) {
            return Ok(());
        }
        let (principal, mechanism) = (self.principal.as_str(), self.mechanism.name());
        info!(target: AUDIT, principal, peer = %info.peer, listener = info.listener, mechanism, "session expired");
        broker.logins.count(&info.listener, Some(self.mechanism), LoginOutcome::Expired);
        Err(Ended::NotLoggedIn)
    }
}

/// The session that a client wants to extend, and its SaslHandshake.
struct Renewal<'a> {
    session: &'a Session,
    header: &'a Header,
    body: &'a Bytes,
}

/// Runs one login within its size and time limits, and records it in the audit log and the metrics.
async fn attempt<R: AsyncRead + Unpin>(
    channel: &mut Channel<'_, R>,
    config: &ServerConfig,
    renewal: Option<Renewal<'_>>,
) -> Result<Session, Ended> {
    let (broker, info, previous) = (channel.broker, channel.info, renewal.as_ref().map(|renewal| renewal.session));
    let max_frame_bytes = broker.config.network.socket_request_max_bytes;
    channel.frames.set_limits(config.max_receive_size().min(max_frame_bytes), broker.login_frames.clone());
    let mut conversation = Conversation::new(channel, config, previous);
    let run = conversation.run(renewal.map(|renewal| (renewal.header.clone(), renewal.body.clone())));
    let outcome = tokio::time::timeout(config.login_timeout(), Box::pin(run)).await.unwrap_or_else(|_| {
        Err(Failure::new(format!("no login within vltava.sasl.login.timeout.ms ({:?})", config.login_timeout())))
    });
    let chosen = conversation.mechanism();
    let (peer, listener, reauthentication) = (info.peer, info.listener.as_str(), previous.is_some());
    let mechanism = chosen.map(Mechanism::name);
    match outcome {
        Ok(session) => {
            drop(conversation);
            channel.frames.set_limits(max_frame_bytes, broker.frames.clone());
            let principal = session.principal.as_str();
            info!(target: AUDIT, principal, %peer, listener, mechanism, reauthentication, "logged in");
            let outcome = if reauthentication { LoginOutcome::Reauthenticated } else { LoginOutcome::Success };
            broker.logins.count(listener, chosen, outcome);
            Ok(session)
        }
        // Health checks, and clients that only ask for the API versions.
        Err(Failure { is_disconnect: true, .. }) if chosen.is_none() => Err(Ended::NotLoggedIn),
        Err(Failure { reason, user, response, .. }) => {
            let principal = previous.map(|session| session.principal.as_str());
            info!(target: AUDIT, principal, user, %peer, listener, mechanism, reauthentication, reason, "login failed");
            broker.logins.count(listener, chosen, LoginOutcome::Failure);
            tokio::time::sleep(config.failure_delay()).await;
            drop(conversation);
            // A client that reads nothing must not hold the connection open.
            let response = channel.responses.send(response.map_or(Answer::Nothing, Answer::Frame));
            let _ = tokio::time::timeout(super::CLOSING_TIMEOUT, response).await;
            Err(Ended::NotLoggedIn)
        }
    }
}
