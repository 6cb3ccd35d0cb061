//! The SASL settings of a client, and its side of an exchange.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::sasl::classes::check_login_classes;
use crate::sasl::jaas::{JaasContext, JaasFile, PLAIN_MODULE, SCRAM_MODULE};
use crate::sasl::oauthbearer::{self, TokenSource};
use crate::sasl::outcome::ClientError;
use crate::sasl::scram::client::{Identity, Proved, Started};
use crate::sasl::settings::{ConfigError, Lookup, Settings};
use crate::sasl::{Mechanism, ScramCredential, plain, scram};

/// How a client logs in. Clones share cached tokens and keys. `Debug` shows no secret.
#[derive(Clone)]
pub struct ClientConfig {
    mechanism: Mechanism,
    credentials: Credentials,
}

/// The client's side of one login.
pub struct ClientExchange(State);

#[derive(Clone)]
enum Credentials {
    /// The whole message.
    Plain(Arc<[u8]>),
    Scram(Arc<Identity>),
    OAuthBearer(Arc<TokenSource>),
}

enum State {
    PasswordSent,
    ScramStarted(Started),
    ScramProved(Proved),
    TokenSent(Arc<TokenSource>),
    Finished,
}

impl ClientConfig {
    /// Reads `sasl.mechanism`, and the credentials from `sasl.jaas.config` or else the section `KafkaClient` of `jaas`.
    /// librdkafka's `sasl.mechanisms`, `sasl.username` and `sasl.password` work too.
    pub fn new(lookup: Lookup<'_>, jaas: &JaasFile) -> Result<Self, ConfigError> {
        let settings = Settings::of_client(lookup);
        let name = settings.text("sasl.mechanism").or_else(|| settings.text("sasl.mechanisms"));
        let mechanism = Mechanism::from_setting("sasl.mechanism", name.as_deref().unwrap_or("GSSAPI"))?;
        // Kafka's tools ignore librdkafka's names, so a file for both may have either kind of credentials.
        if let Some(user) = settings.get("sasl.username")
            && settings.get("sasl.jaas.config").is_none()
            && mechanism != Mechanism::OAuthBearer
        {
            check_login_classes(&settings)?;
            return Self::with_password(mechanism, &user.value, &lookup("sasl.password").unwrap_or_default());
        }
        Self::from_jaas(&settings, mechanism, JaasContext::of_client(&settings, jaas)?.as_ref())
    }

    /// How a node logs in to `listener` of other nodes: with the credentials in that listener's JAAS configuration.
    /// `mechanism_setting` is `sasl.mechanism.inter.broker.protocol` or `sasl.mechanism.controller.protocol`.
    pub fn for_listener(
        lookup: Lookup<'_>,
        listener: &str,
        mechanism_setting: &str,
        jaas: &JaasFile,
    ) -> Result<Self, ConfigError> {
        let name = Settings::of_client(lookup).text(mechanism_setting);
        let mechanism = Mechanism::from_setting(mechanism_setting, name.as_deref().unwrap_or("GSSAPI"))?;
        let settings = Settings::of_listener(lookup, listener).with_mechanism(mechanism);
        Self::from_jaas(&settings, mechanism, JaasContext::of_listener(&settings, listener, jaas)?.as_ref())
    }

    /// PLAIN or SCRAM with this name and password.
    pub fn with_password(mechanism: Mechanism, user: &str, password: &str) -> Result<Self, ConfigError> {
        let error = |problem| Err(ConfigError::new(format!("SASL mechanism {mechanism}"), problem));
        let credentials = match mechanism {
            Mechanism::OAuthBearer => return error("it takes a token, not a password"),
            _ if user.is_empty() => return error("the username is missing"),
            _ if password.is_empty() => return error("the password is missing"),
            _ if user.contains('\0') || password.contains('\0') => return error("the credentials contain a NUL"),
            Mechanism::Plain => Credentials::Plain(plain::message(user, password).into()),
            Mechanism::Scram(scram) => Credentials::Scram(Arc::new(Identity::new(scram, user, password))),
        };
        Ok(Self { mechanism, credentials })
    }

    #[must_use]
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// With SCRAM, the user's name and a new credential against which this client can log in.
    #[must_use]
    pub fn scram_credential(&self) -> Option<(String, ScramCredential)> {
        if let Credentials::Scram(identity) = &self.credentials { Some(identity.credential()) } else { None }
    }

    /// With SCRAM, the salt of the latest login. It changes whenever the user's password is set.
    #[must_use]
    pub fn last_scram_salt(&self) -> Option<Vec<u8>> {
        if let Credentials::Scram(identity) = &self.credentials { identity.last_salt() } else { None }
    }

    /// These credentials as the value of an HTTP `Authorization` header. Unlike a SCRAM login, it reveals the password.
    pub async fn http_authorization(&self) -> Result<String, ClientError> {
        let user_info = match &self.credentials {
            Credentials::Plain(message) => String::from_utf8_lossy(&message[1..]).replace('\0', ":"),
            Credentials::Scram(identity) => identity.user_info(),
            Credentials::OAuthBearer(source) => return Ok(format!("Bearer {}", source.token().await?)),
        };
        Ok(format!("Basic {}", BASE64_STANDARD.encode(user_info)))
    }

    /// Begins a login and returns its first message. This waits only if a token must be fetched.
    pub async fn begin(&self) -> Result<(ClientExchange, Vec<u8>), ClientError> {
        let (state, message) = match &self.credentials {
            Credentials::Plain(message) => (State::PasswordSent, message.to_vec()),
            Credentials::Scram(identity) => {
                let (started, message) = Started::new(identity.clone(), scram::random_nonce());
                (State::ScramStarted(started), message)
            }
            Credentials::OAuthBearer(source) => (State::TokenSent(source.clone()), source.first_message().await?),
        };
        Ok((ClientExchange(state), message))
    }

    fn from_jaas(
        settings: &Settings<'_>,
        mechanism: Mechanism,
        jaas: Option<&JaasContext>,
    ) -> Result<Self, ConfigError> {
        check_login_classes(settings)?;
        let (own, other) = match mechanism {
            Mechanism::Plain => (PLAIN_MODULE, SCRAM_MODULE),
            Mechanism::Scram(_) => (SCRAM_MODULE, PLAIN_MODULE),
            Mechanism::OAuthBearer => {
                let source = Arc::new(TokenSource::new(settings, jaas)?);
                return Ok(Self { mechanism, credentials: Credentials::OAuthBearer(source) });
            }
        };
        let jaas = jaas.ok_or_else(|| {
            let problem = format!(
                "a login with {mechanism} needs a username and a password, in this setting or in the JAAS file that \
                 KAFKA_OPTS names"
            );
            ConfigError::new(settings.full_name("sasl.jaas.config"), problem)
        })?;
        // In Kafka, either module supplies credentials to either mechanism.
        let mut modules = jaas.modules(own).chain(jaas.modules(other));
        let (user, password) = modules
            .find_map(|module| module.option("username").zip(module.option("password")))
            .ok_or_else(|| jaas.error(format!("a login with {mechanism} needs the options username and password")))?;
        Self::with_password(mechanism, user, password).map_err(|error| jaas.error(error.problem))
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientConfig").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl ClientExchange {
    /// Handles the server's reply to the last message. Returns the next message, or `None` once the login is complete.
    pub fn step(&mut self, reply: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
        match std::mem::replace(&mut self.0, State::Finished) {
            State::PasswordSent | State::TokenSent(_) if reply.is_empty() => Ok(None),
            State::ScramStarted(started) => {
                let (proved, message) = started.prove(reply)?;
                self.0 = State::ScramProved(proved);
                Ok(Some(message))
            }
            State::ScramProved(proved) => proved.verify(reply).map(|()| None),
            // The reply is an error text. The server reports the failure after this acknowledgement.
            State::TokenSent(source) => {
                source.forget_token();
                Ok(Some(oauthbearer::ERROR_ACKNOWLEDGEMENT.to_vec()))
            }
            State::PasswordSent | State::Finished => {
                Err(ClientError::InvalidChallenge("the server sent an unexpected SASL message"))
            }
        }
    }
}
