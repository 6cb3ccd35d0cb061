//! The SASL settings of a listener, and the server's side of an exchange.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;
use vltava_types::TimestampMs;

use crate::sasl::classes::{check_handler_class, check_login_classes};
use crate::sasl::jaas::{JaasContext, JaasFile};
use crate::sasl::oauthbearer::{self, Validator};
use crate::sasl::outcome::{AuthenticationError, Login, Step};
use crate::sasl::scram::server::Challenged;
use crate::sasl::scram::{self, ScramMechanism, ScramUsers};
use crate::sasl::settings::{self, ConfigError, Lookup, Settings};
use crate::sasl::{Mechanism, plain};

const MAX_INT: u64 = i32::MAX as u64;

/// The SASL settings of one listener. Cheap to clone. `Debug` shows no secret.
#[derive(Clone)]
pub struct ServerConfig {
    enabled: Arc<[Enabled]>,
    max_receive_size: usize,
    failure_delay: Duration,
    login_timeout: Duration,
}

/// The server's side of one login.
pub struct ServerExchange(State);

struct Enabled {
    mechanism: Mechanism,
    verifier: Verifier,
    max_session: Option<Duration>,
}

#[derive(Clone)]
enum Verifier {
    Plain(Arc<plain::Users>),
    Scram(ScramMechanism),
    OAuthBearer(Arc<Validator>),
}

enum State {
    Initial(Verifier),
    ScramChallenged(Box<Challenged>),
    /// RFC 7628 sends an error as a challenge, and fails after the client's next message.
    TokenRejected(AuthenticationError),
    Finished,
}

impl ServerConfig {
    /// Reads the settings of `listener`. Names with the prefix `listener.name.<listener>.<mechanism>.` win over those
    /// with `listener.name.<listener>.`, which win over plain ones. Prefixes are looked up in lower case.
    pub fn new(lookup: Lookup<'_>, listener: &str, jaas: &JaasFile) -> Result<Self, ConfigError> {
        let settings = Settings::of_listener(lookup, listener);
        let mut enabled: Vec<Enabled> = Vec::new();
        if let Some(list) = settings.get("sasl.enabled.mechanisms") {
            for name in settings::items(&list.value) {
                let mechanism = match Mechanism::from_setting(&list.name, name) {
                    Ok(mechanism) => mechanism,
                    Err(error)
                        if settings::items(&list.value).any(|other| Mechanism::from_setting("", other).is_ok()) =>
                    {
                        warn!("{error}. Listener {listener} offers only the other mechanisms");
                        continue;
                    }
                    Err(error) => return Err(error),
                };
                if enabled.iter().all(|other| other.mechanism != mechanism) {
                    enabled.push(Enabled::new(&settings.clone().with_mechanism(mechanism), mechanism, listener, jaas)?);
                }
            }
        }
        if enabled.is_empty() {
            let problem = format!(
                "listener {listener} uses SASL, and Kafka's default GSSAPI (Kerberos) is not supported; \
                 set this to any of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER"
            );
            return Err(ConfigError::new("sasl.enabled.mechanisms", problem));
        }
        if let Some(ignored) = settings.get("sasl.jaas.config") {
            warn!(
                "{} has no effect, as in Kafka: it needs the prefix listener.name.<listener>.<mechanism>.",
                ignored.name
            );
        }
        let max_receive_size = settings.number("sasl.server.max.receive.size", 512 * 1024, 1..=MAX_INT)?;
        let failure_delay_ms = settings.number("connection.failed.authentication.delay.ms", 100, 0..=MAX_INT)?;
        let login_timeout_ms = settings.number("vltava.sasl.login.timeout.ms", 30_000, 1..=MAX_INT)?;
        Ok(Self {
            enabled: enabled.into(),
            max_receive_size: usize::try_from(max_receive_size).unwrap_or(usize::MAX),
            failure_delay: Duration::from_millis(failure_delay_ms),
            login_timeout: Duration::from_millis(login_timeout_ms),
        })
    }

    /// Fetches the OAUTHBEARER issuer's keys, which the first login would do otherwise. A failure is logged.
    pub async fn prefetch_keys(&self) {
        for enabled in self.enabled.iter() {
            if let Verifier::OAuthBearer(validator) = &enabled.verifier {
                validator.prefetch_keys().await;
            }
        }
    }

    /// The enabled mechanisms, in the order of `sasl.enabled.mechanisms`.
    pub fn mechanisms(&self) -> impl Iterator<Item = Mechanism> + '_ {
        self.enabled.iter().map(|enabled| enabled.mechanism)
    }

    /// Begins a login, or returns `None` if the mechanism is not enabled.
    #[must_use]
    pub fn begin(&self, mechanism: Mechanism) -> Option<ServerExchange> {
        self.find(mechanism).map(|enabled| ServerExchange(State::Initial(enabled.verifier.clone())))
    }

    /// How long a login lasts from `now` (KIP-368): until its token expires, and at most `connections.max.reauth.ms`.
    #[must_use]
    pub fn session_lifetime(&self, mechanism: Mechanism, login: &Login, now: TimestampMs) -> Option<Duration> {
        let until_expiry =
            login.expires_at.map(|at| Duration::from_millis(at.0.saturating_sub(now.0).max(1).unsigned_abs()));
        until_expiry.into_iter().chain(self.find(mechanism).and_then(|enabled| enabled.max_session)).min()
    }

    /// The largest message in bytes before login: `sasl.server.max.receive.size`.
    #[must_use]
    pub fn max_receive_size(&self) -> usize {
        self.max_receive_size
    }

    /// How long to wait before reporting a failure: `connection.failed.authentication.delay.ms`.
    #[must_use]
    pub fn failure_delay(&self) -> Duration {
        self.failure_delay
    }

    /// How long a login may take: `vltava.sasl.login.timeout.ms`.
    #[must_use]
    pub fn login_timeout(&self) -> Duration {
        self.login_timeout
    }

    fn find(&self, mechanism: Mechanism) -> Option<&Enabled> {
        self.enabled.iter().find(|enabled| enabled.mechanism == mechanism)
    }
}

impl fmt::Debug for ServerConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mechanisms: Vec<_> = self.mechanisms().collect();
        formatter.debug_struct("ServerConfig").field("mechanisms", &mechanisms).finish_non_exhaustive()
    }
}

impl Enabled {
    fn new(
        settings: &Settings<'_>,
        mechanism: Mechanism,
        listener: &str,
        file: &JaasFile,
    ) -> Result<Self, ConfigError> {
        if let Err(error) = check_login_classes(settings) {
            warn!("{error}. It matters only if this node logs in to other nodes on listener {listener}");
        }
        let jaas = JaasContext::of_listener(settings, listener, file)?;
        let verifier = match mechanism {
            Mechanism::Plain => {
                check_handler_class(settings, &["plain.internals.PlainServerCallbackHandler"])?;
                let jaas = jaas.ok_or_else(|| {
                    let problem = "PLAIN is enabled, but its users are declared neither in this setting nor in a \
                                   section KafkaServer of the JAAS file that KAFKA_OPTS names";
                    ConfigError::new(settings.full_name("sasl.jaas.config"), problem)
                })?;
                let users = plain::Users::new(&jaas);
                if users.is_empty() {
                    warn!(
                        "{}",
                        jaas.error("no user can log in with PLAIN: no PlainLoginModule has an option user_<name>")
                    );
                }
                Verifier::Plain(Arc::new(users))
            }
            Mechanism::Scram(scram) => {
                check_handler_class(settings, &["scram.internals.ScramServerCallbackHandler"])?;
                Verifier::Scram(scram)
            }
            Mechanism::OAuthBearer => Verifier::OAuthBearer(Arc::new(Validator::new(settings, jaas.as_ref())?)),
        };
        let max_session = Some(settings.millis("connections.max.reauth.ms", 0)?).filter(|limit| !limit.is_zero());
        Ok(Self { mechanism, verifier, max_session })
    }
}

impl ServerExchange {
    /// Handles the client's next message. After an error or [`Step::Done`], every call fails.
    ///
    /// This waits only if an OAUTHBEARER issuer's keys must be fetched.
    pub async fn step(&mut self, message: &[u8], users: ScramUsers<'_>) -> Result<Step, AuthenticationError> {
        match std::mem::replace(&mut self.0, State::Finished) {
            State::Initial(Verifier::Plain(declared)) => declared.authenticate(message, users),
            State::Initial(Verifier::Scram(mechanism)) => {
                let (challenged, challenge) = Challenged::new(mechanism, message, users, &scram::random_nonce())?;
                self.0 = State::ScramChallenged(Box::new(challenged));
                Ok(Step::Continue(challenge))
            }
            State::ScramChallenged(challenged) => challenged.verify(message),
            State::Initial(Verifier::OAuthBearer(validator)) => {
                let request = oauthbearer::Request::parse(message).ok_or_else(AuthenticationError::malformed)?;
                match validator.validate(request.token).await {
                    Ok(login) => request.accept(login),
                    Err(reason) => {
                        let error = AuthenticationError::new(reason).with_message(oauthbearer::INVALID_TOKEN);
                        self.0 = State::TokenRejected(error);
                        Ok(Step::Continue(oauthbearer::INVALID_TOKEN.into()))
                    }
                }
            }
            State::TokenRejected(error) => Err(error),
            State::Finished => Err(AuthenticationError::new("a message came after the end of the exchange")),
        }
    }

    /// The error that the next step will return, if that is decided. A client may disconnect instead of taking it.
    #[must_use]
    pub fn pending_failure(&self) -> Option<&AuthenticationError> {
        if let State::TokenRejected(error) = &self.0 { Some(error) } else { None }
    }
}
