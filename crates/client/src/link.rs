//! A connection to one broker that many callers share. Requests are pipelined in the order of submission.
//!
//! A link lives as long as its socket. When the socket fails, all outstanding requests fail, and the next request needs
//! a new link. A link never retries; its callers do.

use std::collections::VecDeque;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use vltava_host::task;
use vltava_protocol::messages::RequestResponsePair;

use crate::connection::{CorrelationId, decode_response, encode_frame};
use crate::versions::Versions;
use crate::{ClientError, Connection, Options, Security};

/// Limits the requests that are submitted but not yet sent. It is only a safeguard: callers keep fewer in flight.
const QUEUED_REQUESTS: usize = 64;

/// A request that a link can keep until it knows the broker's versions.
pub(crate) trait Queued: RequestResponsePair + Clone + Send + 'static {}

impl<R: RequestResponsePair + Clone + Send + 'static> Queued for R {}

pub(crate) struct Link {
    requests: mpsc::Sender<Request>,
    /// Dropping it ends the wait for the broker's versions.
    _open: oneshot::Sender<()>,
    options: Options,
    next_correlation_id: i32,
    throttle: Throttle,
}

/// The end of the latest throttle time. The broker reads nothing from the connection until then (KIP-219).
#[derive(Clone, Default)]
struct Throttle(Arc<Mutex<Option<Instant>>>);

impl Throttle {
    fn end(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn extend(&self, pause: Duration) {
        let mut end = self.0.lock();
        *end = (*end).max(Some(Instant::now() + pause));
    }
}

/// A frame and its version.
type Versioned = Result<(i16, Bytes), ClientError>;

type Encode = Box<dyn FnOnce(&Versions, &Options) -> Versioned + Send>;

struct Request {
    encode: Encode,
    deadline: Instant,
    reply: Reply,
}

struct InFlight {
    version: i16,
    deadline: Instant,
    reply: Reply,
}

/// The channel on which the submitter of a request waits.
enum Reply {
    Response(oneshot::Sender<Versioned>),
    /// The broker sends no response (Produce with acks=0), so the link reports only that it sent the request.
    Sent(oneshot::Sender<Result<(), ClientError>>),
}

impl Reply {
    fn fail(self, error: &ClientError) {
        match self {
            // The submitter may have stopped waiting.
            Self::Response(sender) => drop(sender.send(Err(copy_error(error)))),
            Self::Sent(sent) => drop(sent.send(Err(copy_error(error)))),
        }
    }
}

/// The future response to a submitted request.
pub(crate) struct PendingResponse<R> {
    frame: oneshot::Receiver<Versioned>,
    correlation_id: CorrelationId,
    options: Options,
    throttle: Throttle,
    request: PhantomData<fn() -> R>,
}

impl<R: RequestResponsePair> PendingResponse<R> {
    pub(crate) async fn receive(self) -> Result<R::Response, ClientError> {
        let (version, frame) = self.frame.await.unwrap_or(Err(ClientError::Closed))?;
        decode_response::<R>(frame, version, self.correlation_id, &self.options)
    }

    /// As [`PendingResponse::receive`]. The link then sends nothing for the response's `throttle_time_ms`.
    pub(crate) async fn receive_throttled(
        self,
        throttle_time_ms: fn(&R::Response) -> i32,
    ) -> Result<R::Response, ClientError> {
        let throttle = self.throttle.clone();
        let response = self.receive().await?;
        if let Ok(pause_ms @ 1..) = u64::try_from(throttle_time_ms(&response)) {
            throttle.extend(Duration::from_millis(pause_ms));
        }
        Ok(response)
    }
}

impl Link {
    /// Starts to connect. Requests are queued until the connection is ready.
    pub(crate) fn open(address: String, options: Options, security: Security) -> Self {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let throttle = Throttle::default();
        let (open, dropped) = oneshot::channel();
        task::spawn(serve(address, options.clone(), security, throttle.clone(), queue, dropped));
        Self { requests, _open: open, options, next_correlation_id: 0, throttle }
    }

    /// Whether the socket has failed.
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Queues a request that is written for version `newest`. See [`crate::versions`].
    pub(crate) fn submit<R: Queued>(
        &mut self,
        newest: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<PendingResponse<R>, ClientError> {
        let correlation_id = self.take_correlation_id();
        let (sender, frame) = oneshot::channel();
        self.enqueue(encoder(newest, request, correlation_id), deadline, Reply::Response(sender))?;
        let options = self.options.clone();
        let throttle = self.throttle.clone();
        Ok(PendingResponse { frame, correlation_id, options, throttle, request: PhantomData })
    }

    /// Submits a request that has no response. The receiver completes when the request is sent or the socket fails.
    pub(crate) fn submit_one_way<R: Queued>(
        &mut self,
        newest: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<oneshot::Receiver<Result<(), ClientError>>, ClientError> {
        let correlation_id = self.take_correlation_id();
        let (sent, receiver) = oneshot::channel();
        self.enqueue(encoder(newest, request, correlation_id), deadline, Reply::Sent(sent))?;
        Ok(receiver)
    }

    fn take_correlation_id(&mut self) -> CorrelationId {
        let taken = CorrelationId(self.next_correlation_id);
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        taken
    }

    fn enqueue(&self, encode: Encode, deadline: Instant, reply: Reply) -> Result<(), ClientError> {
        self.requests.try_send(Request { encode, deadline, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ClientError::Busy,
            mpsc::error::TrySendError::Closed(_) => ClientError::Closed,
        })
    }
}

fn encoder<R: Queued>(newest: i16, request: &R, correlation_id: CorrelationId) -> Encode {
    let request = request.clone();
    Box::new(move |versions: &Versions, options: &Options| {
        let version = versions.select(newest, &request)?;
        Ok((version, encode_frame(&request, version, correlation_id, options)?))
    })
}

async fn serve(
    address: String,
    options: Options,
    security: Security,
    throttle: Throttle,
    mut requests: mpsc::Receiver<Request>,
    dropped: oneshot::Receiver<()>,
) {
    let mut in_flight = VecDeque::new();
    let mut next = None;
    let error = match Connection::connect_with_security(&address, options.clone(), &security).await {
        Ok(mut connection) => match negotiate(&mut connection, &mut requests, &mut next, dropped).await {
            Ok(versions) => {
                exchange(connection, &versions, &options, &throttle, &mut requests, &mut next, &mut in_flight).await
            }
            Err(error) => error,
        },
        Err(error) => error,
    };
    requests.close();
    let queued = next.into_iter().chain(std::iter::from_fn(|| requests.try_recv().ok()));
    for reply in in_flight.into_iter().map(|sent| sent.reply).chain(queued.map(|request| request.reply)) {
        reply.fail(&error);
    }
}

/// Asks for the broker's versions, within the deadline of the first request, which becomes `next`.
async fn negotiate(
    connection: &mut Connection,
    requests: &mut mpsc::Receiver<Request>,
    next: &mut Option<Request>,
    dropped: oneshot::Receiver<()>,
) -> Result<Versions, ClientError> {
    *next = requests.recv().await;
    let deadline = next.as_ref().ok_or(ClientError::Closed)?.deadline;
    tokio::select! {
        biased;
        versions = connection.versions() => versions.cloned(),
        () = tokio::time::sleep_until(deadline) => Err(ClientError::TimedOut),
        _ = dropped => Err(ClientError::Closed),
    }
}

/// Sends and receives until the socket fails, a request times out, or the [`Link`] is dropped.
///
/// The `next` request waits while the link is throttled. If a login is due, it also waits for all earlier responses.
async fn exchange(
    mut connection: Connection,
    versions: &Versions,
    options: &Options,
    throttle: &Throttle,
    requests: &mut mpsc::Receiver<Request>,
    next: &mut Option<Request>,
    in_flight: &mut VecDeque<InFlight>,
) -> ClientError {
    loop {
        let paused_until = throttle.end().filter(|end| Instant::now() < *end);
        let may_send = paused_until.is_none() && (in_flight.is_empty() || !connection.is_login_due());
        if may_send && let Err(error) = send(&mut connection, versions, options, next, in_flight).await {
            return error;
        }
        // Throttle time does not count against a request's timeout.
        let deadline = |request: &InFlight| {
            throttle.end().map_or(request.deadline, |end| request.deadline.max(end + options.timeout))
        };
        let oldest_deadline = in_flight.front().map(deadline);
        tokio::select! {
            biased;
            // Read even with no request in flight, to notice a closed socket before the next request.
            frame = connection.next_frame() => match (frame, in_flight.pop_front()) {
                (Ok(frame), Some(InFlight { version, reply: Reply::Response(sender), .. })) => {
                    let _ = sender.send(Ok((version, frame)));
                }
                (Ok(_), _) => return ClientError::Incomplete,
                (Err(error), request) => {
                    if let Some(request) = request {
                        in_flight.push_front(request);
                    }
                    return error;
                }
            },
            () = tokio::time::sleep_until(oldest_deadline.unwrap_or_else(Instant::now)), if oldest_deadline.is_some() => {
                if in_flight.front().map(deadline) == oldest_deadline {
                    return ClientError::TimedOut;
                }
            }
            () = tokio::time::sleep_until(paused_until.unwrap_or_else(Instant::now)), if paused_until.is_some() => {}
            request = requests.recv(), if next.is_none() => {
                let Some(request) = request else { return ClientError::Closed };
                *next = Some(request);
            }
        }
    }
}

/// Sends the `next` request. One that cannot be encoded for this broker fails alone.
async fn send(
    connection: &mut Connection,
    versions: &Versions,
    options: &Options,
    next: &mut Option<Request>,
    in_flight: &mut VecDeque<InFlight>,
) -> Result<(), ClientError> {
    if next.is_some() && in_flight.is_empty() {
        connection.log_in_if_due().await?;
    }
    let Some(Request { encode, deadline, reply }) = next.take() else { return Ok(()) };
    let (version, frame) = match encode(versions, options) {
        Ok(encoded) => encoded,
        Err(error) => {
            reply.fail(&error);
            return Ok(());
        }
    };
    let written = connection.send_bytes(&frame).await;
    match reply {
        Reply::Sent(sent) if written.is_ok() => drop(sent.send(Ok(()))),
        reply => in_flight.push_back(InFlight { version, deadline, reply }),
    }
    written
}

/// Copies the error for each outstanding request, because [`ClientError`] is not `Clone`.
fn copy_error(error: &ClientError) -> ClientError {
    match error {
        ClientError::Io(error) => ClientError::Io(io::Error::new(error.kind(), error.to_string())),
        ClientError::TimedOut => ClientError::TimedOut,
        ClientError::Authentication(cause) => ClientError::Authentication(cause.clone()),
        ClientError::BadAddress(address) => ClientError::BadAddress(address.clone()),
        ClientError::AnswerTooLarge { length, limit } => ClientError::AnswerTooLarge { length: *length, limit: *limit },
        ClientError::Encode(error) => ClientError::Encode(error.clone()),
        _ => ClientError::Closed,
    }
}
