//! Checks HTTP credentials with a Kafka listener's SASL mechanisms, by playing both sides of the exchange.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use ring::hmac;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use vltava_host::{clock, random};
use vltava_security::sasl::{ClientConfig, Login, Mechanism, ScramCredential, ScramUsers, ServerConfig, Step};
use vltava_security::{AUDIT, Principal};

use crate::Host;
use crate::error::{Code, Result};
use crate::workers::Workers;

/// SCRAM is slow by design, so a login is remembered for this long, unless its credential changes.
const CACHE_TIME: Duration = Duration::from_secs(5);
const MAX_CACHED: usize = 10_000;

pub struct Logins {
    sasl: ServerConfig,
    host: Arc<dyn Host>,
    /// By a keyed hash of the header, so that no password is kept.
    cache: Mutex<HashMap<Vec<u8>, Arc<Cached>>>,
    cache_key: hmac::Key,
    workers: Workers,
}

struct Cached {
    verified: Verified,
    expiry: Instant,
}

struct Verified {
    mechanism: Mechanism,
    login: Login,
    /// With SCRAM, the user's credential when the login began.
    credential: Option<ScramCredential>,
}

impl Logins {
    pub fn new(sasl: ServerConfig, host: Arc<dyn Host>) -> Arc<Self> {
        let cache_key = hmac::Key::new(hmac::HMAC_SHA256, &random::bytes::<32>());
        Arc::new(Self { sasl, host, cache: Mutex::default(), cache_key, workers: Workers::default() })
    }

    /// The principal of a request with this `Authorization` header.
    pub async fn authenticate(self: &Arc<Self>, header: Option<&HeaderValue>, peer: SocketAddr) -> Result<Principal> {
        let header = header.and_then(|header| header.to_str().ok()).ok_or_else(|| {
            Code::Unauthenticated.error("Send a Kafka user and password with basic authentication, or a bearer token.")
        })?;
        let key = hmac::sign(&self.cache_key, header.as_bytes()).as_ref().to_vec();
        let cached = self.cache.lock().get(&key).cloned();
        if let Some(Cached { verified, expiry }) = cached.as_deref()
            && Instant::now() < *expiry
            && self.credential(verified.mechanism, verified.login.principal.name()) == verified.credential
        {
            return Ok(verified.login.principal.clone());
        }
        match self.verify(header).await {
            Ok(verified) => {
                let principal = verified.login.principal.clone();
                let lifetime = self.sasl.session_lifetime(verified.mechanism, &verified.login, clock::now());
                let mut cache = self.cache.lock();
                if cache.len() >= MAX_CACHED {
                    cache.clear();
                }
                let expiry = Instant::now() + lifetime.unwrap_or(CACHE_TIME).min(CACHE_TIME);
                cache.insert(key, Arc::new(Cached { verified, expiry }));
                Ok(principal)
            }
            Err(reason) => {
                tracing::info!(target: AUDIT, %peer, api = "SchemaRegistry", reason, "login failed");
                sleep(self.sasl.failure_delay()).await;
                Err(Code::Unauthenticated.error("Authentication failed: the credentials are not valid."))
            }
        }
    }

    fn credential(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential> {
        if let Mechanism::Scram(mechanism) = mechanism { self.host.scram_credential(mechanism, user) } else { None }
    }

    /// The error is for the audit log only: it may tell whether a user exists.
    async fn verify(self: &Arc<Self>, header: &str) -> Result<Verified, String> {
        let (scheme, credentials) = header.split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("bearer") {
            let message = format!("n,,\x01auth=Bearer {}\x01\x01", credentials.trim());
            let login = self.exchange(Mechanism::OAuthBearer, message.into(), |_| None).await?;
            return Ok(Verified { mechanism: Mechanism::OAuthBearer, login, credential: None });
        }
        let decoded = STANDARD.decode(credentials.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.filter(|_| scheme.eq_ignore_ascii_case("basic")).ok_or("malformed Authorization header")?;
        let logins = Arc::clone(self);
        let runtime = Handle::current();
        self.workers.run(move || runtime.block_on(logins.verify_password(&pair))).await
    }

    async fn verify_password(&self, pair: &str) -> Result<Verified, String> {
        let (user, password) = pair.split_once(':').ok_or("the credentials have no password")?;
        let mut reasons = format!("user {:?}", &user[..user.floor_char_boundary(100)]);
        for mechanism in self.sasl.mechanisms().filter(|mechanism| *mechanism != Mechanism::OAuthBearer) {
            let config = ClientConfig::with_password(mechanism, user, password).map_err(|error| error.to_string())?;
            let (mut client, first) = config.begin().await.map_err(|error| error.to_string())?;
            let credential = self.credential(mechanism, user);
            match self.exchange(mechanism, first, |challenge| client.step(challenge).ok()?).await {
                Ok(login) => return Ok(Verified { mechanism, login, credential }),
                Err(reason) => reasons += &format!("; {mechanism}: {reason}"),
            }
        }
        Err(reasons)
    }

    async fn exchange(
        &self,
        mechanism: Mechanism,
        mut message: Vec<u8>,
        mut answer: impl FnMut(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<Login, String> {
        let mut server = self.sasl.begin(mechanism).ok_or_else(|| format!("{mechanism} is not enabled"))?;
        let find = |mechanism, user: &str| self.host.scram_credential(mechanism, user);
        loop {
            // No challenge leaves this process, so the salts of unknown users need no secret.
            let step = server.step(&message, ScramUsers { find: &find, decoy_seed: &[] }).await;
            match step.map_err(|error| error.to_string())? {
                Step::Continue(challenge) => message = answer(&challenge).unwrap_or_default(),
                Step::Done { login, .. } => return Ok(login),
            }
        }
    }
}
