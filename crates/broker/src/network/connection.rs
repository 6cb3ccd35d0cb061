//! Serves one client connection: reads request frames and writes responses in request order.
//!
//! Requests start strictly one after another, so a producer's batches reach the log in the order sent. Only a Produce
//! request's wait for replication overlaps with later requests.
//!
//! A connection's memory is bounded:
//! - `socket.request.max.bytes` limits a frame, and is checked before any allocation. A large frame waits for
//!   [`super::frame_pools`].
//! - Unread responses are limited to [`MAX_UNWRITTEN_BYTES`] plus one response.
//! - `vltava.connection.max.requests.in.flight` limits the requests in flight.
//! - [`admission`] limits what a request allocates.
//! - [`super::buffers`] limits what waits in all connections together.

mod abandoned;
mod closing;
mod discovery;
mod encrypted;
mod login;
mod reader;
mod writer;

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use prometheus_client::metrics::histogram::Histogram;
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, error, warn};
use vltava_host::task;
use vltava_peer::transport::Transport;
use vltava_protocol::frame::{self, Header, Incoming};
use vltava_protocol::messages::StrBytes;
use vltava_protocol::versions::ApiKey;
use vltava_security::{Principal, sasl};

use crate::Broker;
use crate::api::request::admission::{self, HANDOVER_TIMEOUT};
use crate::api::request::memory::{Budget, Share};
use crate::api::{Answer, Caller, CatchUpTimeout, ConnectionInfo, Grants, Refusal, RequestContext, api_versions};
use crate::metrics::ListenerCounters;
use crate::metrics::clients::{Closure, Kind, Tally, Trouble};
use crate::network::connection::discovery::Discovery;
use crate::network::connection::encrypted::EncryptedSink;
use crate::network::connection::login::{Channel, Session};
use crate::network::connection::reader::{Frame, FrameReader, ReadError};
use crate::network::connection::writer::{ResponseQueue, WriteError, response_queue};
use crate::network::limits::{IDLE_AFTER, Slot, TooMany};
use crate::network::stream::Stream;
use crate::network::turns::TurnTaker;
use crate::network::{is_stopped, stopped};
use crate::quotas::{ConnectionMeter, Meter};
use crate::shares::sessions::ConnectionGuard;
use crate::workarounds::ClientSoftware;

/// A connection starts no further request while more response bytes than this are unwritten or in memory.
const MAX_UNWRITTEN_BYTES: usize = 256 * 1024;

/// How long a closing connection may spend writing its outstanding responses.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(5);

/// A client id is cut to this length, because it goes to the log.
const MAX_CLIENT_NAME_CHARS: usize = 100;

/// A client's connection after its TLS handshake, if it has one.
pub(crate) struct Accepted {
    pub(crate) transport: Stream,
    /// Read from `transport` already.
    pub(crate) first_bytes: BytesMut,
    /// The certificate's principal on an SSL listener. Otherwise anonymous.
    pub(crate) principal: Principal,
    /// On a SASL listener, where the client must log in first.
    pub(crate) sasl: Option<sasl::ServerConfig>,
    /// `None` if the connection limits do not apply.
    pub(crate) slot: Option<Slot>,
}

/// Serves a connection until the client closes it, violates the protocol or stays idle too long, or until `stopping` is
/// set. A panic in a handler closes only this connection.
pub(crate) async fn serve(
    broker: Arc<Broker>,
    info: ConnectionInfo,
    accepted: Accepted,
    turns: TurnTaker,
    stopping: watch::Receiver<bool>,
) {
    let peer = info.peer;
    let listener = info.listener.clone();
    let counters = broker.counters.listeners().get(&listener);
    let _open = counters.map(ListenerCounters::on_opened);
    let mut client = Client { principal: accepted.principal.clone(), id: None };
    let exchange = exchange(Arc::clone(&broker), info, accepted, turns, &mut client, stopping);
    let ended = AssertUnwindSafe(exchange).catch_unwind().await;
    if let (Some(counters), Ok(Err(ended))) = (counters, &ended) {
        if ended.is_invalid_request() {
            counters.invalid_request.fetch_add(1, Ordering::Relaxed);
        } else if matches!(ended, Ended::OverLimit(_) | Ended::Replaced) {
            counters.over_limit.fetch_add(1, Ordering::Relaxed);
        }
    }
    let trouble = match &ended {
        Ok(Ok(())) => None,
        Ok(Err(ended)) => closing::trouble(ended, &listener),
        Err(_) => Some((Kind::Closed(Closure::BrokerFault), "a request handler panicked".to_owned())),
    };
    if let Some((kind, cause)) = trouble {
        let trouble = Trouble::new(kind, peer.ip()).of(&client.principal, client.id.as_deref());
        broker.counters.clients.on_trouble(trouble, &cause);
    }
    match ended {
        Ok(Ok(())) => debug!(%peer, listener, "connection ended"),
        Ok(Err(Ended::Read(error))) if error.is_ordinary() => debug!(%peer, listener, %error, "connection ended"),
        Ok(Err(Ended::Idle)) => debug!(%peer, listener, "closing a connection that was idle for too long"),
        Ok(Err(
            ended @ (Ended::Isolated
            | Ended::Refused { refusal: Refusal::UnconfirmedCoordinator, .. }
            | Ended::NotLoggedIn
            | Ended::SessionExpired
            | Ended::SessionRevoked
            | Ended::Evicted
            | Ended::OverBudget
            | Ended::OverLimit(_)
            | Ended::Replaced),
        )) => {
            debug!(%peer, listener, "closing connection: {ended}")
        }
        Ok(Err(ended)) => warn!(%peer, listener, "closing connection: {ended}"),
        Err(panic) => {
            error!(%peer, listener, panic = %panic_text(&panic), "closing connection: a request handler panicked")
        }
    }
}

/// Who uses a connection, as far as that is known.
struct Client {
    principal: Principal,
    /// That of its login, or else of its first frame.
    id: Option<String>,
}

/// What a connection must pass before its requests are served.
struct Gates<'a, 'q> {
    sasl: Option<sasl::ServerConfig>,
    slot: Option<&'a mut Slot>,
    connection_meter: &'a mut ConnectionMeter<'q>,
    turns: &'a TurnTaker,
}

/// Why a connection ended, other than by an orderly close.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("{refusal} (client id {client_id:?})")]
    Refused { refusal: Refusal, client_id: String },
    #[error("the connection was idle for too long")]
    Idle,
    #[error("this broker is isolated from the quorum, so the client should use another")]
    Isolated,
    /// The audit log has the reason.
    #[error("the client is not logged in")]
    NotLoggedIn,
    #[error("the SASL session expired, and the client did not log in again")]
    SessionExpired,
    #[error("the credential that the client logged in with was deleted")]
    SessionRevoked,
    /// [`super::buffers`] has logged it.
    #[error("the connection had stalled, and the broker needed the memory of its buffers")]
    Evicted,
    /// Admission has logged the reason.
    #[error("a request exceeded its memory budget and has no error response")]
    OverBudget,
    /// It is logged already, at a limited rate.
    #[error(transparent)]
    OverLimit(#[from] TooMany),
    #[error("the connection was idle, and a new one needs its slot")]
    Replaced,
}

impl Ended {
    const fn is_invalid_request(&self) -> bool {
        matches!(
            self,
            Self::Read(ReadError::NegativeLength(_) | ReadError::TooLarge { .. })
                | Self::Refused { refusal: Refusal::Frame(_) | Refusal::NotServed { .. }, .. }
        )
    }
}

/// Reads and handles requests. Writes the outstanding responses before it returns.
async fn exchange(
    broker: Arc<Broker>,
    info: ConnectionInfo,
    accepted: Accepted,
    turns: TurnTaker,
    client: &mut Client,
    mut stopping: watch::Receiver<bool>,
) -> Result<(), Ended> {
    let network = &broker.config.network;
    let idle = network.connections_max_idle;
    let Accepted { transport, first_bytes, sasl, mut slot, .. } = accepted;
    let (responses, queued) = response_queue(network.max_requests_in_flight);
    let socket = if let Stream::Socket(socket) = &transport { socket.buffers() } else { None };
    let is_tls = matches!(transport, Stream::Socket(Transport::Tls(_)));
    let mut connection_meter = ConnectionMeter::new(&broker.quotas);
    let work = connection_meter.work().clone();
    let writer_turns = turns.for_writer();
    let (read_half, mut writer): (Box<dyn AsyncRead + Send + Unpin>, _) = match transport {
        Stream::Socket(Transport::Plain(stream)) => {
            let (read_half, write_half) = stream.into_split();
            let writer = async move {
                let write = pin!(writer::write_responses(queued, write_half, idle));
                writer_turns.run(pin!(work.measure(write))).await
            };
            (Box::new(read_half), task::spawn(writer))
        }
        copied => {
            let (read_half, mut write_half) = tokio::io::split(copied);
            let usage = responses.usage();
            let writer = async move {
                let sink = EncryptedSink::new(&mut write_half, &usage);
                let written = {
                    let write = pin!(writer::write_responses(queued, sink, idle));
                    writer_turns.run(pin!(work.measure(write))).await
                };
                if !matches!(written, Err(WriteError::SlowReader)) {
                    // Sends close_notify. The client may be gone already.
                    let _ = write_half.shutdown().await;
                }
                written
            };
            (Box::new(read_half), task::spawn(writer))
        }
    };
    let mut frames = FrameReader::new(
        read_half,
        first_bytes,
        network.socket_request_max_bytes,
        broker.frames.clone(),
        responses.usage(),
    );
    // Declared after `frames`, which keeps the socket open, so that it is dropped first.
    let _registration = socket
        .map(|socket| broker.connection_buffers.register(socket, is_tls, responses.usage(), writer.abort_handle()));

    let gates = Gates { sasl, slot: slot.as_mut(), connection_meter: &mut connection_meter, turns: &turns };
    let ended = tokio::select! {
        biased;
        () = responses.closed() => Ok(()),
        ended = handle_requests(&broker, &info, client, gates, &mut frames, &responses, &mut stopping) => ended,
    };
    drop(responses);
    match tokio::time::timeout(CLOSING_TIMEOUT, &mut writer).await {
        Ok(Ok(written)) => written?,
        Ok(Err(failed)) if failed.is_panic() => std::panic::resume_unwind(failed.into_panic()),
        // Only an eviction has cancelled the writer by now.
        Ok(Err(_)) => return ended.and(Err(Ended::Evicted)),
        // The client is not reading. Free its file descriptor and memory.
        Err(_) => writer.abort(),
    }
    ended
}

async fn handle_requests<R: AsyncRead + Unpin>(
    broker: &Arc<Broker>,
    info: &ConnectionInfo,
    client: &mut Client,
    gates: Gates<'_, '_>,
    frames: &mut FrameReader<R>,
    responses: &ResponseQueue,
    stopping: &mut watch::Receiver<bool>,
) -> Result<(), Ended> {
    let Gates { sasl, mut slot, connection_meter, turns } = gates;
    let mut principal = client.principal.clone();
    let idle = broker.config.network.connections_max_idle;
    let catch_up_timeout = CatchUpTimeout::default();
    let grants = Grants::default();
    let clients = &broker.counters.clients;
    let tally = &Arc::<Tally>::default();
    let software = &ClientSoftware::default();
    let mut session = None;
    // The set polls its one future only when that was woken, so a request takes no lock that connections share.
    let mut revocation = FuturesUnordered::new();
    if let Some(config) = sasl {
        let logged_in = tokio::select! {
            biased;
            () = stopped(stopping) => return Ok(()),
            logged_in = Session::log_in(Channel { broker, info, frames, responses, tally, software }, &config) => logged_in?,
        };
        revocation.push(broker.revocations.clone().revoked(logged_in.login.clone(), info));
        principal = session.insert(logged_in).login.principal.clone();
        client.principal = principal.clone();
    }
    let login_client_id = tally.take_client_id();
    client.id = login_client_id.as_ref().map(|id| id.chars().take(MAX_CLIENT_NAME_CHARS).collect());
    let mut attached = login_client_id.map(|client_id| clients.attach(info, &principal, &client_id, tally));
    let mut discovery = Discovery::new(broker);
    let share_sessions = ConnectionGuard::new(broker);
    // Of the last request's API, which a busy connection repeats.
    let mut durations: Option<(ApiKey, Histogram)> = None;
    let mut is_first_request = true;
    // How long the last request has made the next one wait.
    let mut delay = Duration::ZERO;
    loop {
        responses.wait_until_below(MAX_UNWRITTEN_BYTES).await;
        let idle_since = (!delay.is_zero()).then(Instant::now);
        // The frame comes first, because waiting for the stop takes a lock that all connections share.
        let frame = {
            let next = pin!(next_frame(frames, responses, idle, slot.as_deref()));
            let next = pin!(connection_meter.work().measure(next));
            tokio::select! {
                biased;
                Some(()) = revocation.next() => return Err(Ended::SessionRevoked),
                frame = turns.run(next) => frame?,
                () = stopped(stopping) => None,
            }
        };
        let Some(frame) = frame.filter(|_| !is_stopped(stopping)) else { return Ok(()) };
        if idle_since.is_some_and(|since| since.elapsed() > delay) {
            delay = Duration::ZERO;
        }

        let Frame { bytes, mut share } = frame;
        let first_client_id = client.id.get_or_insert_with(|| client_name(frame::peek_client_id(&bytes).as_ref()));
        let incoming = frame::read_header(bytes);
        if let Some(session) = &mut session {
            if let Ok(Incoming::Request { header, body }) = &incoming
                && session.is_renewed_by(header)
            {
                tokio::select! {
                    biased;
                    () = stopped(stopping) => return Ok(()),
                    renewed = session.renew(Channel { broker, info, frames, responses, tally, software }, header, body) => renewed?,
                }
                continue;
            }
            session.check(broker, info)?;
        }
        let mut is_begun_early = false;
        if let Ok(Incoming::Request { header, body }) = &incoming {
            if std::mem::take(&mut is_first_request)
                && let Some(slot) = &mut slot
            {
                slot.identify(header.client_id.as_deref().unwrap_or_default()).inspect_err(|limit| {
                    let trouble = Trouble::new(Kind::Refused, info.peer.ip());
                    clients.on_trouble(trouble.of(&principal, header.client_id.as_deref()), &limit.to_string());
                    if slot.should_log_rejection(Instant::now()) {
                        warn!(peer = %info.peer, listener = info.listener, "connection refused: {limit}");
                    }
                })?;
            }
            // A share consumer is silent while it processes records, and would lose them with its connection.
            slot.take_if(|_| header.api == ApiKey::ShareFetch);
            if attached.is_none() && !info.is_schema_registry() {
                attached =
                    Some(clients.attach(info, &principal, header.client_id.as_deref().unwrap_or_default(), tally));
            }
            is_begun_early = abandoned::is_possible(header, body, delay) && !responses.has_unwritten();
            if is_begun_early {
                Box::pin(abandoned::rule_out(responses, delay)).await;
            }
        }
        let mut meter = Meter::default();
        let answer = match incoming {
            Ok(Incoming::Request { header, .. }) if !discovery.admit(broker, header.api).await => {
                return Err(Ended::Isolated);
            }
            Ok(Incoming::Request { header, body }) => {
                let image = broker.image();
                let client_id = header.client_id.as_deref();
                debug!(
                    target: crate::loggers::REQUESTS,
                    api = header.api.name(),
                    version = header.version,
                    correlation_id = header.correlation_id,
                    client_id = client_id.map(crate::loggers::abridged),
                    principal = principal.as_str(),
                    peer = %info.peer,
                    bytes = body.len(),
                    "request"
                );
                if !info.is_schema_registry() {
                    meter =
                        broker.quotas.meter(&image.client_quotas, &principal, client_id, header.api).counting_in(tally);
                    meter.is_answered_early = is_begun_early;
                }
                connection_meter.begin(&meter);
                let version = header.version;
                let context =
                    RequestContext { broker, image, version, client_id, connection: info, patience: &catch_up_timeout };
                let budget = Budget::new(&broker.request_memory);
                let caller = Caller {
                    principal: &principal,
                    grants: &grants,
                    meter: &meter,
                    budget: &budget,
                    share_connection: &share_sessions.connection,
                    software,
                };
                durations.take_if(|(api, _)| *api != header.api);
                let (_, durations) =
                    durations.get_or_insert_with(|| (header.api, broker.metrics.durations(header.api.name())));
                let answer = {
                    // `select!` would move this large future several times.
                    let begun = pin!(begin(&caller, &context, &header, body, durations));
                    let begun = pin!(connection_meter.work().measure(begun));
                    tokio::select! {
                        biased;
                        // Other requests are answered, such as the one by which a user deletes itself.
                        Some(()) = revocation.next(), if waits_for_others(header.api) => return Err(Ended::SessionRevoked),
                        never = report_disconnect(frames, &caller), if header.api == ApiKey::ShareFetch => match never {},
                        answer = turns.run(begun) => answer,
                        never = release_while_waiting(&mut share, header.api) => match never {},
                    }
                };
                connection_meter.end(&meter);
                tally.on_request(header.api, meter.delay());
                let refused = |refusal| Ended::Refused { refusal, client_id: client_name(header.client_id.as_ref()) };
                let answer = answer.map_err(refused)?;
                let (answer, lease) = budget.attach(answer.ok_or(Ended::OverBudget)?);
                if let Some(lease) = lease {
                    responses.add_lease(lease);
                }
                if is_begun_early { abandoned::rest_of(answer).map_err(refused)? } else { answer }
            }
            Ok(Incoming::NotBuilt { api_key, version, response }) => {
                debug!(peer = %info.peer, api_key, version, "rejecting a request for an unimplemented API");
                Answer::Frame(response)
            }
            Ok(Incoming::ApiVersionsTooNew { correlation_id }) => Answer::Frame(api_versions::too_new(correlation_id)),
            Err(error) => return Err(Ended::Refused { refusal: error.into(), client_id: first_client_id.clone() }),
        };
        frames.on_served();
        drop(share);
        responses.send(answer).await;
        delay = meter.delay();
        if !delay.is_zero() && tokio::time::timeout(delay, stopped(stopping)).await.is_ok() {
            return Ok(());
        }
    }
}

/// The next frame, or `None` if the client closed the connection. A connection is not idle while requests are in flight,
/// or while a frame is arriving or waits for memory. An idle one offers `slot` to new connections.
async fn next_frame<R: AsyncRead + Unpin>(
    frames: &mut FrameReader<R>,
    responses: &ResponseQueue,
    max_idle: Option<Duration>,
    slot: Option<&Slot>,
) -> Result<Option<Frame>, Ended> {
    let max_idle = max_idle.unwrap_or(Duration::MAX);
    let interval = max_idle.min(IDLE_AFTER);
    let mut idle = Duration::ZERO;
    loop {
        let received = frames.received_bytes();
        tokio::select! {
            biased;
            frame = frames.next() => return Ok(frame?),
            // A frame that has already arrived needs no timer.
            () = async { tokio::time::sleep(interval).await } => {}
        }
        if responses.has_unwritten() || frames.is_pushed_back() || frames.received_bytes() != received {
            idle = Duration::ZERO;
            continue;
        }
        idle += interval;
        if idle >= max_idle {
            return Err(Ended::Idle);
        }
        if received == 0 {
            // Boxed, so that it does not enlarge the future of every request.
            Box::pin(stay_idle(frames, max_idle - idle, slot)).await?;
            idle = Duration::ZERO;
        }
    }
}

/// Returns when the client sends again or disconnects.
async fn stay_idle<R: AsyncRead + Unpin>(
    frames: &mut FrameReader<R>,
    limit: Duration,
    slot: Option<&Slot>,
) -> Result<(), Ended> {
    let activity = tokio::time::timeout(limit, frames.activity());
    let outcome = match slot {
        Some(slot) => slot.offer().until(activity).await.ok_or(Ended::Replaced)?,
        None => activity.await,
    };
    Ok(outcome.map_err(|_| Ended::Idle)??)
}

const fn waits_for_others(api: ApiKey) -> bool {
    matches!(api, ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
}

/// A request that waits for other clients must not keep the memory that their frames need.
async fn release_while_waiting(share: &mut Option<Share>, api: ApiKey) -> Infallible {
    if share.is_some() && waits_for_others(api) {
        tokio::time::sleep(HANDOVER_TIMEOUT).await;
        *share = None;
    }
    std::future::pending().await
}

/// A ShareFetch must acquire nothing for a client that has gone, because that would count towards the delivery limit.
async fn report_disconnect<R: AsyncRead + Unpin>(frames: &mut FrameReader<R>, caller: &Caller<'_>) -> Infallible {
    frames.closed().await;
    // An earlier request may have set it.
    let _ = caller.share_connection.closed.set(());
    std::future::pending().await
}

/// Starts a request, and records its duration when the response is ready.
async fn begin(
    caller: &Caller<'_>,
    context: &RequestContext<'_>,
    header: &Header,
    body: Bytes,
    durations: &Histogram,
) -> Result<Option<Answer>, Refusal> {
    let begun = Instant::now();
    let answer = admission::serve(caller, context, header, body).await?;
    let observe = move |durations: &Histogram| durations.observe(begun.elapsed().as_secs_f64());
    let Some(Answer::Later(later)) = answer else {
        observe(durations);
        return Ok(answer);
    };
    let durations = durations.clone();
    Ok(Some(Answer::Later(Box::pin(async move {
        let answer = later.await;
        observe(&durations);
        answer
    }))))
}

fn client_name(client_id: Option<&StrBytes>) -> String {
    client_id.map_or("", |id| id.as_str()).chars().take(MAX_CLIENT_NAME_CHARS).collect()
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}
