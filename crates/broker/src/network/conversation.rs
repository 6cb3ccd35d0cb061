//! The requests of one login, in Kafka's order: ApiVersions at most once, SaslHandshake, then the mechanism's messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use tokio::time::Instant;
use tracing::info;
use vltava_host::clock;
use vltava_metadata::ClusterImage;
use vltava_metadata::scram::ScramCredentials;
use vltava_protocol::frame::{self, FrameError, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::{
    ApiVersionsResponse, KafkaResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use vltava_protocol::versions::ApiKey;
use vltava_security::sasl::{AuthenticationError, Mechanism, ScramUsers, ServerConfig, ServerExchange, Step};
use vltava_security::{AUDIT, Principal};
use vltava_types::ErrorCode;

use crate::api::{ConnectionInfo, api_versions};
use crate::security::scram_credential;

/// What a login needs from its connection and its node.
pub(super) trait LoginChannel {
    async fn read_frame(&mut self) -> Result<Bytes, Failure>;

    async fn send(&mut self, frame: Bytes);

    /// Responds to an ApiVersions request. Returns `false` if the response is an error.
    async fn send_api_versions(&mut self, header: &Header, body: Bytes) -> Result<bool, Failure>;

    /// Waits until a step of the mechanism may begin, and returns the metadata with the SCRAM users.
    async fn admit_step(&mut self) -> Arc<ClusterImage>;
}

/// A successful login.
#[derive(Clone)]
pub(super) struct Login {
    pub principal: Principal,
    pub mechanism: Mechanism,
    pub expires_at: Option<Instant>,
    /// As of the mechanism's first step, in which SCRAM looks the user up.
    pub credentials: Arc<ScramCredentials>,
}

/// One login in progress.
pub(super) struct Conversation<'a, L> {
    channel: &'a mut L,
    config: &'a ServerConfig,
    /// Set during a re-authentication.
    previous: Option<&'a Login>,
    mechanism: Option<Mechanism>,
}

/// Why a login failed. The connection is closed after `response`.
#[derive(Default)]
pub(super) struct Failure {
    /// For the operator only.
    pub reason: String,
    /// The name that the client claimed.
    pub user: Option<String>,
    pub response: Option<Bytes>,
    is_disconnect: bool,
    is_timeout: bool,
}

/// How the mechanism's messages are framed.
enum Envelope {
    /// After SaslHandshake v0: a length and the bytes. There is no way to report an error.
    Raw,
    /// After v1: in this SaslAuthenticate request and its response.
    Request(Header),
}

impl<'a, L: LoginChannel> Conversation<'a, L> {
    pub(super) const fn new(channel: &'a mut L, config: &'a ServerConfig, previous: Option<&'a Login>) -> Self {
        Self { channel, config, previous, mechanism: None }
    }

    /// The enabled mechanism that the client chose, if it has chosen one.
    pub(super) const fn mechanism(&self) -> Option<Mechanism> {
        self.mechanism
    }

    /// Runs the login within its time limit, and records it in the audit log. `handshake` is the SaslHandshake request,
    /// if it was read already. The error is `None` for a client that has not tried to log in, such as a health check.
    pub(super) async fn run(
        &mut self,
        info: &ConnectionInfo,
        handshake: Option<(Header, Bytes)>,
    ) -> Result<Login, Option<Failure>> {
        let limit = self.config.login_timeout();
        let outcome = tokio::time::timeout(limit, Box::pin(self.exchange(handshake))).await.unwrap_or_else(|_| {
            Err(Failure {
                is_timeout: true,
                ..Failure::new(format!("no login within vltava.sasl.login.timeout.ms ({limit:?})"))
            })
        });
        let peer = info.peer;
        let listener = info.listener.as_str();
        let reauthentication = self.previous.is_some();
        let mechanism = self.mechanism.map(Mechanism::name);
        match &outcome {
            Ok(login) => {
                let principal = login.principal.as_str();
                info!(target: AUDIT, principal, %peer, listener, mechanism, reauthentication, "logged in");
            }
            Err(Failure { is_disconnect: true, .. }) if mechanism.is_none() => return Err(None),
            Err(Failure { reason, user, .. }) => {
                let principal = self.previous.map(|login| login.principal.as_str());
                info!(target: AUDIT, principal, user, %peer, listener, mechanism, reauthentication, reason, "login failed");
            }
        }
        outcome.map_err(Some)
    }

    async fn exchange(&mut self, handshake: Option<(Header, Bytes)>) -> Result<Login, Failure> {
        let (header, body) = match handshake {
            Some(handshake) => handshake,
            None => self.read_handshake().await?,
        };
        let (mechanism, mut exchange) = self.choose_mechanism(&header, body).await?;
        if self.previous.is_some_and(|previous| previous.mechanism != mechanism) {
            // Kafka accepts the handshake, and closes the connection at the next request.
            let _ = self.channel.read_frame().await;
            return Err(Failure::new("the mechanism differs from that of the first login"));
        }
        let mut first_credentials = None;
        loop {
            let (envelope, message) = match self.read_message(header.version).await {
                Ok(read) => read,
                Err(failure) => return Err(exchange.pending_failure().map_or(failure, Failure::from)),
            };
            let image = self.channel.admit_step().await;
            let credentials = Arc::clone(first_credentials.get_or_insert_with(|| Arc::clone(&image.scram_credentials)));
            let find = |mechanism, user: &str| scram_credential(&image, mechanism, user);
            match exchange.step(&message, ScramUsers { find: &find, decoy_seed: image.cluster_id.as_bytes() }).await {
                Ok(Step::Continue(challenge)) => self.channel.send(envelope.wrap(challenge, None)).await,
                Ok(Step::Done { response, login }) => {
                    self.check_same_principal(&login.principal, &envelope)?;
                    let lifetime = self.config.session_lifetime(mechanism, &login, clock::now());
                    let expires_at = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
                    self.channel.send(envelope.wrap(response, lifetime)).await;
                    return Ok(Login { principal: login.principal, mechanism, expires_at, credentials });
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
            match frame::read_header(self.channel.read_frame().await?)? {
                Incoming::Request { header, body } if header.api == ApiKey::SaslHandshake => return Ok((header, body)),
                Incoming::Request { header, body } if header.api == ApiKey::ApiVersions && !knows_versions => {
                    knows_versions = self.channel.send_api_versions(&header, body).await?;
                }
                Incoming::ApiVersionsTooNew { correlation_id } if !knows_versions => {
                    self.channel.send(api_versions::too_new(correlation_id)).await;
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
        self.channel.send(encode(header, &response)).await;
        Ok((mechanism, exchange))
    }

    async fn read_message(&mut self, handshake_version: i16) -> Result<(Envelope, Bytes), Failure> {
        let frame = self.channel.read_frame().await?;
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
        let old = previous.principal.name();
        let new = principal.name();
        Err(Failure {
            user: Some(new.to_owned()),
            response: envelope
                .reject(&format!("Cannot change principals during re-authentication from User.{old}: User.{new}")),
            ..Failure::new("the principal differs from that of the first login")
        })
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

    /// Whether the client has only kept silent or left, as a health check does.
    pub(super) const fn is_probe(&self) -> bool {
        self.user.is_none() && (self.is_timeout || self.is_disconnect)
    }

    pub(super) fn disconnect() -> Self {
        Self { is_disconnect: true, ..Self::new("the client disconnected") }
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

pub(super) fn encode<R: KafkaResponse + 'static>(header: &Header, response: &R) -> Bytes {
    frame::encode_response(header.api, header.version, header.correlation_id, response)
        .expect("these responses fit every version")
}
