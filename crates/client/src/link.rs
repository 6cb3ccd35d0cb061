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
use crate::{ClientError, Connection, Options, Security};

/// Limits the requests that are submitted but not yet sent. It is only a safeguard: callers keep fewer in flight.
const QUEUED_REQUESTS: usize = 64;

pub(crate) struct Link {
    requests: mpsc::Sender<Request>,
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

struct Request {
    frame: Bytes,
    deadline: Instant,
    reply: Reply,
}

/// The channel on which the submitter of a request waits.
enum Reply {
    Response(oneshot::Sender<Result<Bytes, ClientError>>),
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
    frame: oneshot::Receiver<Result<Bytes, ClientError>>,
    version: i16,
    correlation_id: CorrelationId,
    options: Options,
    throttle: Throttle,
    request: PhantomData<fn() -> R>,
}

impl<R: RequestResponsePair> PendingResponse<R> {
    pub(crate) async fn receive(self) -> Result<R::Response, ClientError> {
        let frame = self.frame.await.unwrap_or(Err(ClientError::Closed))?;
        decode_response::<R>(frame, self.version, self.correlation_id, &self.options)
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
        task::spawn(serve(address, options.clone(), security, throttle.clone(), queue));
        Self { requests, options, next_correlation_id: 0, throttle }
    }

    /// Whether the socket has failed.
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    pub(crate) fn submit<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<PendingResponse<R>, ClientError> {
        let correlation_id = self.take_correlation_id();
        let (sender, frame) = oneshot::channel();
        self.enqueue(
            encode_frame(request, version, correlation_id, &self.options)?,
            deadline,
            Reply::Response(sender),
        )?;
        let (options, throttle) = (self.options.clone(), self.throttle.clone());
        Ok(PendingResponse { frame, version, correlation_id, options, throttle, request: PhantomData })
    }

    /// Submits a request that has no response. The receiver completes when the request is sent or the socket fails.
    pub(crate) fn submit_one_way<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<oneshot::Receiver<Result<(), ClientError>>, ClientError> {
        let correlation_id = self.take_correlation_id();
        let (sent, receiver) = oneshot::channel();
        self.enqueue(encode_frame(request, version, correlation_id, &self.options)?, deadline, Reply::Sent(sent))?;
        Ok(receiver)
    }

    fn take_correlation_id(&mut self) -> CorrelationId {
        let taken = CorrelationId(self.next_correlation_id);
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        taken
    }

    fn enqueue(&self, frame: Bytes, deadline: Instant, reply: Reply) -> Result<(), ClientError> {
        self.requests.try_send(Request { frame, deadline, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ClientError::Busy,
            mpsc::error::TrySendError::Closed(_) => ClientError::Closed,
        })
    }
}

async fn serve(
    address: String,
    options: Options,
    security: Security,
    throttle: Throttle,
    mut requests: mpsc::Receiver<Request>,
) {
    let mut in_flight = VecDeque::new();
    let mut next = None;
    let timeout = options.timeout;
    let error = match Connection::connect_with_security(&address, options, &security).await {
        Ok(connection) => exchange(connection, &throttle, timeout, &mut requests, &mut next, &mut in_flight).await,
        Err(error) => error,
    };
    requests.close();
    in_flight.extend(next);
    while let Ok(request) = requests.try_recv() {
        in_flight.push_back(request);
    }
    for request in in_flight {
        request.reply.fail(&error);
    }
}

/// Sends and receives until the socket fails, a request times out, or the [`Link`] is dropped.
///
/// The `next` request waits while the link is throttled. If a login is due, it also waits for all earlier responses.
async fn exchange(
    mut connection: Connection,
    throttle: &Throttle,
    timeout: Duration,
    requests: &mut mpsc::Receiver<Request>,
    next: &mut Option<Request>,
    in_flight: &mut VecDeque<Request>,
) -> ClientError {
    loop {
        let paused_until = throttle.end().filter(|end| Instant::now() < *end);
        let may_send = paused_until.is_none() && (in_flight.is_empty() || !connection.is_login_due());
        if may_send && let Err(error) = send(&mut connection, next, in_flight).await {
            return error;
        }
        // Throttle time does not count against a request's timeout.
        let deadline =
            |request: &Request| throttle.end().map_or(request.deadline, |end| request.deadline.max(end + timeout));
        let oldest_deadline = in_flight.front().map(deadline);
        tokio::select! {
            biased;
            // Read even with no request in flight, to notice a closed socket before the next request.
            frame = connection.next_frame() => match (frame, in_flight.pop_front()) {
                (Ok(frame), Some(Request { reply: Reply::Response(sender), .. })) => { let _ = sender.send(Ok(frame)); }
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

/// Sends the `next` request, which stays in place if that fails.
async fn send(
    connection: &mut Connection,
    next: &mut Option<Request>,
    in_flight: &mut VecDeque<Request>,
) -> Result<(), ClientError> {
    let Some(request) = next else { return Ok(()) };
    if in_flight.is_empty() {
        connection.log_in_if_due().await?;
    }
    connection.send_bytes(&request.frame).await?;
    match next.take() {
        Some(Request { reply: Reply::Sent(sent), .. }) => drop(sent.send(Ok(()))),
        request => in_flight.extend(request),
    }
    Ok(())
}

/// Copies the error for each outstanding request, because [`ClientError`] is not `Clone`.
fn copy_error(error: &ClientError) -> ClientError {
    match error {
        ClientError::Io(error) => ClientError::Io(io::Error::new(error.kind(), error.to_string())),
        ClientError::TimedOut => ClientError::TimedOut,
        ClientError::Authentication(cause) => ClientError::Authentication(cause.clone()),
        ClientError::BadAddress(address) => ClientError::BadAddress(address.clone()),
        ClientError::AnswerTooLarge { length, limit } => ClientError::AnswerTooLarge { length: *length, limit: *limit },
        _ => ClientError::Closed,
    }
}
