//! One connection to one broker.

mod login;
mod older;

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use vltava_host::net;
use vltava_host::task::Boxed;
use vltava_protocol::messages::{
    ApiVersion, ApiVersionsRequest, DecodeError, DecodeLimits, Decoder, KafkaDecode as _, OutboundFrameLimits,
    RequestResponsePair, ResponseHeader, StrBytes, encode_request, response_header_version_for,
};
use vltava_protocol::versions::ApiKey;
use vltava_security::sasl;
use vltava_security::tls::CertificateInfo;
use vltava_types::HostPort;

use crate::error::check;
use crate::transport::Transport;
use crate::versions::{Versions, is_translated};
use crate::{ClientError, Options, Security};

/// Matches a response to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorrelationId(pub i32);

/// One socket to one broker.
pub struct Connection {
    transport: Transport,
    options: Options,
    /// When the attempt to connect began.
    opened_at: Instant,
    received: BytesMut,
    next_correlation_id: i32,
    /// When the next SASL login is due, and its configuration.
    next_login: Option<(Instant, sasl::ClientConfig)>,
    waits_for_slow_responses: bool,
    /// Requested on first use.
    versions: Option<Versions>,
}

const LENGTH_BYTES: usize = 4;

/// The share of a session's lifetime after which the client logs in again, as in Kafka.
const RENEWAL_FACTOR: f64 = 0.85;

impl Connection {
    /// Connects to an address that [`HostPort::parse`] reads.
    pub async fn connect(address: &str, options: Options) -> Result<Self, ClientError> {
        Self::connect_with_security(address, options, &Security::default()).await
    }

    /// As [`Connection::connect`], followed by the TLS handshake and the SASL login that `security` asks for.
    pub async fn connect_with_security(
        address: &str,
        options: Options,
        security: &Security,
    ) -> Result<Self, ClientError> {
        let opened_at = Instant::now();
        let HostPort { host, port } =
            HostPort::parse(address).ok_or_else(|| ClientError::BadAddress(address.to_owned()))?;
        let stream = tokio::time::timeout(options.connect_timeout, net::connect(&host, port))
            .await
            .map_err(|_| ClientError::TimedOut)??;
        stream.set_nodelay(true)?;
        let transport = tokio::time::timeout(options.timeout, Transport::new(stream, &host, security.tls.as_ref()))
            .await
            .map_err(|_| ClientError::TimedOut)??;
        let next_login = security.sasl.clone().map(|config| (Instant::now(), config));
        let mut connection = Self {
            transport,
            options,
            opened_at,
            received: BytesMut::new(),
            next_correlation_id: 0,
            next_login,
            waits_for_slow_responses: false,
            versions: None,
        };
        connection.log_in_if_due().await?;
        Ok(connection)
    }

    /// Uses a stream that is already connected to a broker and needs no login, such as a tunnel.
    pub fn from_stream(stream: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static, options: Options) -> Self {
        let transport = Transport::Given(Box::new(stream));
        Self {
            transport,
            options,
            opened_at: Instant::now(),
            received: BytesMut::new(),
            next_correlation_id: 0,
            next_login: None,
            waits_for_slow_responses: false,
            versions: None,
        }
    }

    /// Sends a request that is written for version `newest`, in an older version if the broker needs that and the
    /// meaning is the same. The response has defaults for the fields that the older version lacks.
    pub async fn call_negotiated<R: RequestResponsePair>(
        &mut self,
        newest: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let version = self.versions().await?.select(newest, request)?;
        if let Some(api) = ApiKey::from_code(R::API_KEY.value()).filter(|api| is_translated(*api, newest, version)) {
            let newest = ApiVersion::new(newest);
            let response = older::call(self, api, newest, request.encode_to_bytes(newest)?).await?;
            return Ok(R::Response::decode_from_bytes(response, newest, decode_limits(&self.options))?);
        }
        self.log_in_if_due().await?;
        self.exchange(version, request).await
    }

    /// Whether the broker has this version of an API, or a newer one.
    pub async fn supports(&mut self, api: ApiKey, version: i16) -> Result<bool, ClientError> {
        Ok(self.versions().await?.reach(api, version))
    }

    /// The caller must have no request in flight.
    pub(crate) fn versions(&mut self) -> Boxed<'_, Result<&Versions, ClientError>> {
        Box::pin(async move {
            let versions = match self.versions.take() {
                Some(known) => known,
                None => {
                    // Every broker answers version 0.
                    let response = self.call(0, &ApiVersionsRequest::default()).await?;
                    check(response.error_code)?;
                    Versions::new(&response)
                }
            };
            Ok(&*self.versions.insert(versions))
        })
    }

    /// `false` before the first negotiated request.
    pub(crate) fn has_zookeeper(&self) -> bool {
        self.versions.as_ref().is_some_and(Versions::has_zookeeper)
    }

    /// Sends a request in exactly `version` and waits for its response. Re-authenticates first if the session is about
    /// to expire.
    pub async fn call<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.log_in_if_due().await?;
        self.exchange(version, request).await
    }

    /// The certificates that the broker presented, its own first. Empty without TLS.
    #[must_use]
    pub fn peer_certificates(&self) -> Vec<CertificateInfo> {
        self.dated_peer_certificates().into_iter().map(|dated| dated.info).collect()
    }

    /// As [`Self::peer_certificates`], with their lifetimes.
    #[must_use]
    pub fn dated_peer_certificates(&self) -> Vec<vltava_security::tls::DatedCertificate> {
        self.transport.peer_certificates()
    }

    pub(crate) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    pub(crate) fn is_login_due(&self) -> bool {
        self.next_login.as_ref().is_some_and(|(due, _)| *due <= Instant::now())
    }

    /// The caller must have no request in flight.
    pub(crate) async fn log_in_if_due(&mut self) -> Result<(), ClientError> {
        let Some((_, config)) = self.next_login.take_if(|(due, _)| *due <= Instant::now()) else { return Ok(()) };
        // The broker starts the session later than this, so the client never overestimates the remaining lifetime.
        let started = Instant::now();
        let lifetime = tokio::time::timeout(self.options.timeout, login::log_in(self, &config))
            .await
            .map_err(|_| ClientError::TimedOut)??;
        let due = lifetime.and_then(|lifetime| started.checked_add(lifetime.mul_f64(RENEWAL_FACTOR)));
        self.next_login = due.map(|due| (due, config));
        Ok(())
    }

    pub(crate) async fn exchange<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let correlation_id = self.send(version, request).await?;
        self.receive::<R>(version, correlation_id).await
    }

    /// Sends a request without waiting for its response. Responses arrive in request order.
    pub async fn send<R: RequestResponsePair>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<CorrelationId, ClientError> {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = self.next_correlation_id.wrapping_add(1);
        let frame = encode_frame(request, version, CorrelationId(correlation_id), &self.options)?;
        self.send_bytes(&frame).await?;
        Ok(CorrelationId(correlation_id))
    }

    /// Waits for the response to the oldest request in flight.
    pub async fn receive<R: RequestResponsePair>(
        &mut self,
        version: i16,
        correlation_id: CorrelationId,
    ) -> Result<R::Response, ClientError> {
        let frame = self.receive_frame().await?;
        decode_response::<R>(frame, version, correlation_id, &self.options)
    }

    /// Sends raw bytes. Tests use this to send malformed requests.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        let write = self.transport.write(bytes);
        tokio::time::timeout(self.options.timeout, write).await.map_err(|_| ClientError::TimedOut)?
    }

    /// Reads the next response, still encoded and without its length prefix.
    pub async fn receive_frame(&mut self) -> Result<Bytes, ClientError> {
        loop {
            let received_before = self.received.len();
            match tokio::time::timeout(self.options.timeout, self.next_frame()).await {
                Ok(frame) => return frame,
                Err(_) if self.waits_for_slow_responses && received_before < self.received.len() => {}
                Err(_) => return Err(ClientError::TimedOut),
            }
        }
    }

    /// From now on, a response times out only when none of its bytes arrive for a whole timeout.
    pub const fn wait_for_slow_responses(&mut self) {
        self.waits_for_slow_responses = true;
    }

    /// As [`Connection::receive_frame`], without a timeout. Safe to cancel.
    pub(crate) async fn next_frame(&mut self) -> Result<Bytes, ClientError> {
        loop {
            if let Some(length) = self.received.first_chunk::<LENGTH_BYTES>() {
                // Treat a negative length as one that exceeds the limit.
                let length = usize::try_from(i32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                if length > self.options.max_frame_bytes || self.received.starts_with(b"HTTP/1.") {
                    if self.transport.is_tls_alert(&self.received) {
                        let cause = "the listener uses TLS; set security.protocol to SSL or SASL_SSL";
                        return Err(ClientError::Authentication(cause.to_owned()));
                    }
                    return Err(ClientError::AnswerTooLarge { length, limit: self.options.max_frame_bytes });
                }
                if self.received.len() >= LENGTH_BYTES + length {
                    self.received.advance(LENGTH_BYTES);
                    return Ok(self.received.split_to(length).freeze());
                }
            }
            self.transport.read(&mut self.received).await?;
        }
    }
}

/// Encodes a request with its length prefix and header.
pub(crate) fn encode_frame<R: RequestResponsePair>(
    request: &R,
    version: i16,
    correlation_id: CorrelationId,
    options: &Options,
) -> Result<Bytes, ClientError> {
    let mut frame = BytesMut::new();
    let limits = OutboundFrameLimits::new(options.max_frame_bytes);
    let client_id = StrBytes::from(options.client_id.as_str());
    encode_request(&mut frame, correlation_id.0, Some(client_id), request, ApiVersion::new(version), limits)?;
    Ok(frame.freeze())
}

/// Decodes a response. Fails if the correlation id differs or bytes remain after the response.
pub(crate) fn decode_response<R: RequestResponsePair>(
    frame: Bytes,
    version: i16,
    correlation_id: CorrelationId,
    options: &Options,
) -> Result<R::Response, ClientError> {
    let version = ApiVersion::new(version);
    let mut decoder = Decoder::new(frame, decode_limits(options))?;
    let header_version = ApiVersion::new(response_header_version_for::<R>(version)?);
    let found = ResponseHeader::decode(&mut decoder, header_version)?.correlation_id;
    if found != correlation_id.0 {
        return Err(ClientError::WrongCorrelation { expected: correlation_id.0, found });
    }
    let response = R::Response::decode(&mut decoder, version)?;
    match decoder.remaining() {
        0 => Ok(response),
        remaining => Err(DecodeError::TrailingBytes { remaining }.into()),
    }
}

fn decode_limits(options: &Options) -> DecodeLimits {
    let mut limits = DecodeLimits::default();
    limits.max_frame_bytes = options.max_frame_bytes;
    limits.max_bytes_bytes = options.max_frame_bytes;
    limits
}
