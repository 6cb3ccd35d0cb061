//! The requests of one login, in Kafka's order: ApiVersions at most once, SaslHandshake, then the mechanism's messages.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use tokio::io::AsyncRead;
use tokio::time::Instant;
use vltava_host::clock;
use vltava_protocol::frame::{self, FrameError, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::{
    ApiVersionsResponse, KafkaResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use vltava_protocol::versions::ApiKey;
use vltava_security::Principal;
use vltava_security::sasl::{AuthenticationError, Mechanism, ScramUsers, ServerConfig, ServerExchange, Step};
use vltava_types::ErrorCode;

use crate::api::memory::{Budget, Share};
use crate::api::{Answer, Caller, CatchUpTimeout, Grants, RequestContext, api_versions};
use crate::network::connection::login::{Channel, Session};
use crate::network::connection::reader::ReadError;
use crate::network::connection::{MAX_UNWRITTEN_BYTES, begin};
use crate::quotas::Meter;
use crate::security::scram_credential;

/// One login in progress.
pub(super) struct Conversation<'a, 'c, R> {
    channel: &'a mut Channel<'c, R>,
    config: &'a ServerConfig,
    /// Set during a re-authentication.
    previous: Option<&'a Session>,
    mechanism: Option<Mechanism>,
    /// The reader keeps the memory of a large frame, so its share of the budget is held until the login ends.
    memory: Vec<Share>,
}

/// Why a login failed. The connection is closed after `response`.
#[derive(Default)]
pub(super) struct Failure {
    /// For the audit log only.
    pub reason: String,
    /// The name that the client claimed.
    pub user: Option<String>,
    pub response: Option<Bytes>,
    pub is_disconnect: bool,
}

/// How the mechanism's messages are framed.
enum Envelope {
    /// After SaslHandshake v0: a length and the bytes. There is no way to report an error.
    Raw,
    /// After v1: in this SaslAuthenticate request and its response.
    Request(Header),
}

impl<'a, 'c, R: AsyncRead + Unpin> Conversation<'a, 'c, R> {
    pub(super) fn new(
        channel: &'a mut Channel<'c, R>,
        config: &'a ServerConfig,
        previous: Option<&'a Session>,
    ) -> Self {
        Self { channel, config, previous, mechanism: None, memory: Vec::new() }
    }

    /// The enabled mechanism that the client chose, if it has chosen one.
    pub(super) const fn mechanism(&self) -> Option<Mechanism> {
        self.mechanism
    }

    /// `handshake` is the SaslHandshake request, if it was read already.
    pub(super) async fn run(&mut self, handshake: Option<(Header, Bytes)>) -> Result<Session, Failure> {
        let (header, body) = match handshake {
            Some(handshake) => handshake,
            None => self.read_handshake().await?,
        };
        let (mechanism, mut exchange) = self.choose_mechanism(&header, body).await?;
        if self.previous.is_some_and(|previous| previous.mechanism != mechanism) {
            // Kafka accepts the handshake, and closes the connection at the next request.
            let _ = self.read_frame().await;
            return Err(Failure::new("the mechanism differs from that of the first login"));
        }
        loop {
            let (envelope, message) = match self.read_message(header.version).await {
                Ok(read) => read,
                Err(failure) => return Err(exchange.pending_failure().map_or(failure, Failure::from)),
            };
            // A step may wait for an identity provider, so it only starts in turn and keeps no permit.
            drop(self.channel.broker.login_pacer.permit().await);
            let image = self.channel.broker.image();
            let find = |mechanism, user: &str| scram_credential(&image, mechanism, user);
            match exchange.step(&message, ScramUsers { find: &find, decoy_seed: image.cluster_id.as_bytes() }).await {
                Ok(Step::Continue(challenge)) => self.send(envelope.wrap(challenge, None)).await,
                Ok(Step::Done { response, login }) => {
                    self.check_same_principal(&login.principal, &envelope)?;
                    let lifetime = self.config.session_lifetime(mechanism, &login, clock::now());
                    let expires_at = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
                    self.send(envelope.wrap(response, lifetime)).await;
                    let (principal, config) = (login.principal, self.config.clone());
                    return Ok(Session { principal, config, mechanism, expires_at, reauthenticated_at: None });
                }
                Err(error) => {
                    let response = envelope.reject(&error.client_message(mechanism, self.previous.is_some()));
                    return Err(Failure { response, ..Failure::from(&error) });
                }
            }
        }
    }

    /// Responds to an ApiVersions request before the handshake. A client may repeat that request only after an error.
    async fn read_handshake(&mut self) -> Result<(Header, Bytes), Failure> {
        let mut knows_versions = false;
        loop {
            match frame::read_header(self.read_frame().await?)? {
                Incoming::Request { header, body } if header.api == ApiKey::SaslHandshake => return Ok((header, body)),
                Incoming::Request { header, body } if header.api == ApiKey::ApiVersions && !knows_versions => {
                    let Channel { broker, info, .. } = *self.channel;
                    let (anonymous, no_quotas) = (Principal::anonymous(), Meter::default());
                    let context = RequestContext {
                        broker,
                        image: broker.image(),
                        version: header.version,
                        client_id: header.client_id.as_deref(),
                        connection: info,
                        patience: &CatchUpTimeout::default(),
                    };
                    let (grants, budget) = (Grants::default(), Budget::new(&context.broker.request_memory));
                    let caller = Caller {
                        principal: &anonymous,
                        grants: &grants,
                        meter: &no_quotas,
                        budget: &budget,
                        share_connection: &Default::default(),
                    };
                    let durations = broker.metrics.durations(header.api.name());
                    let answer = begin(&caller, &context, &header, body, &durations).await;
                    let answer =
                        answer.map_err(Failure::new)?.ok_or_else(|| Failure::new("the request is too large"))?;
                    // The error code follows the length and the correlation id in every version.
                    knows_versions = matches!(&answer, Answer::Frame(frame) if frame[8..10] == [0, 0]);
                    self.channel.responses.send(answer).await;
                }
                Incoming::ApiVersionsTooNew { correlation_id } if !knows_versions => {
                    self.send(api_versions::too_new(correlation_id)).await;
                }
                other => {
                    let name =
                        if let Incoming::Request { header, .. } = &other { header.api.name() } else { "another" };
                    return Err(Failure::new(format!(
                        "{name} request instead of SaslHandshake; check the client's security.protocol"
                    )));
                }
            }
        }
    }

    async fn choose_mechanism(&mut self, header: &Header, body: Bytes) -> Result<(Mechanism, ServerExchange), Failure> {
        let request: SaslHandshakeRequest = frame::decode_body(header, body)?;
        let mechanisms = self.config.mechanisms().map(|mechanism| mechanism.name().into()).collect();
        let mut response = make!(SaslHandshakeResponse { mechanisms });
        let mechanism = Mechanism::from_name(&request.mechanism);
        let Some((mechanism, exchange)) = mechanism.and_then(|chosen| Some((chosen, self.config.begin(chosen)?)))
        else {
            response.error_code = ErrorCode::UnsupportedSaslMechanism.code();
            let name: String = request.mechanism.chars().take(20).collect();
            let failure = Failure::new(format!("the mechanism {name} is not in sasl.enabled.mechanisms"));
            return Err(Failure { response: Some(encode(header, &response)), ..failure });
        };
        self.mechanism = Some(mechanism);
        self.send(encode(header, &response)).await;
        Ok((mechanism, exchange))
    }

    async fn read_message(&mut self, handshake_version: i16) -> Result<(Envelope, Bytes), Failure> {
        let frame = self.read_frame().await?;
        if handshake_version == 0 {
            return Ok((Envelope::Raw, frame));
        }
        // A client that sends a raw message here would have parts of its password quoted by a header error.
        let Ok(Incoming::Request { header, body }) = frame::read_header(frame) else {
            return Err(Failure::new("expected SaslAuthenticate after SaslHandshake v1"));
        };
        let error_code = ErrorCode::IllegalSaslState.code();
        let response = match header.api {
            ApiKey::SaslAuthenticate => {
                let request: SaslAuthenticateRequest = frame::decode_body(&header, body)?;
                return Ok((Envelope::Request(header), request.auth_bytes));
            }
            ApiKey::SaslHandshake => Some(encode(&header, &make!(SaslHandshakeResponse { error_code }))),
            ApiKey::ApiVersions => Some(encode(&header, &make!(ApiVersionsResponse { error_code }))),
            // Kafka decodes any request to build its error response. That would expose every decoder before login.
            _ => None,
        };
        Err(Failure { response, ..Failure::new(format!("{} request instead of SaslAuthenticate", header.api.name())) })
    }

    fn check_same_principal(&self, principal: &Principal, envelope: &Envelope) -> Result<(), Failure> {
        let Some(previous) = self.previous.filter(|previous| previous.principal != *principal) else { return Ok(()) };
        let (old, new) = (previous.principal.name(), principal.name());
        Err(Failure {
            user: Some(new.to_owned()),
            response: envelope
                .reject(&format!("Cannot change principals during re-authentication from User.{old}: User.{new}")),
            ..Failure::new("the principal differs from that of the first login")
        })
    }

    async fn read_frame(&mut self) -> Result<Bytes, Failure> {
        self.channel.responses.wait_until_below(MAX_UNWRITTEN_BYTES).await;
        match self.channel.frames.next().await {
            Ok(Some(frame)) => {
                self.memory.extend(frame.share);
                Ok(frame.bytes)
            }
            Ok(None) | Err(ReadError::Io(_) | ReadError::Truncated) => {
                Err(Failure { is_disconnect: true, ..Failure::new("the client disconnected") })
            }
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
}

impl Envelope {
    /// The frame that carries a message to the client, with the lifetime of its session after the last one.
    fn wrap(&self, message: Vec<u8>, lifetime: Option<Duration>) -> Bytes {
        let Self::Request(header) = self else {
            let mut frame = Vec::with_capacity(4 + message.len());
            frame.put_u32(u32::try_from(message.len()).expect("SASL messages are small"));
            frame.extend(message);
            return frame.into();
        };
        let mut response =
            make!(SaslAuthenticateResponse { auth_bytes: message.into(), error_message: Some("".into()) });
        if let Some(lifetime) = lifetime.filter(|_| header.version >= 1) {
            response.session_lifetime_ms = lifetime.as_millis().try_into().unwrap_or(i64::MAX);
        }
        encode(header, &response)
    }

    fn reject(&self, message: &str) -> Option<Bytes> {
        let Self::Request(header) = self else { return None };
        let response = make!(SaslAuthenticateResponse {
            error_code: ErrorCode::SaslAuthenticationFailed.code(),
            // It may quote a name from a token, which could exceed the limit of a string.
            error_message: Some(message[..message.floor_char_boundary(1024)].into()),
        });
        Some(encode(header, &response))
    }
}

impl Failure {
    pub(super) fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), ..Self::default() }
    }
}

impl From<&AuthenticationError> for Failure {
    fn from(error: &AuthenticationError) -> Self {
        Self { user: error.user().map(str::to_owned), ..Self::new(error) }
    }
}

impl From<FrameError> for Failure {
    fn from(error: FrameError) -> Self {
        Self::new(error)
    }
}

fn encode<R: KafkaResponse + 'static>(header: &Header, response: &R) -> Bytes {
    frame::encode_response(header.api, header.version, header.correlation_id, response)
        .expect("the responses of a login fit every version")
}
