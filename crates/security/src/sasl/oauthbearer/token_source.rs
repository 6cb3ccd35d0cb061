//! Where a client gets its token: from a token endpoint or a file, or made up without a signature.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tracing::warn;
use vltava_host::clock;
use vltava_types::{Backoff, TimestampMs};

use crate::sasl::gs2;
use crate::sasl::jaas::{JaasContext, LoginModule, OAUTHBEARER_MODULE};
use crate::sasl::oauthbearer::endpoint::{Endpoint, HttpEndpoint};
use crate::sasl::oauthbearer::grant::Grant;
use crate::sasl::oauthbearer::{Claims, time_claim, unverified_part};
use crate::sasl::outcome::ClientError;
use crate::sasl::settings::{ConfigError, Setting, Settings};

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const JWT_BEARER_RETRIEVER: &str = "oauthbearer.JwtBearerJwtRetriever";

pub(in crate::sasl) struct TokenSource {
    origin: Origin,
    /// The pairs that follow the token in the message (KIP-342).
    extensions: String,
}

enum Origin {
    Issuer(Box<Issuer>),
    /// Read at every login, so that another process can replace the token.
    File(Endpoint),
    Unsigned {
        claims: Claims,
        lifetime_seconds: u32,
    },
}

struct Issuer {
    endpoint: HttpEndpoint,
    grant: Grant,
    /// The part of a token's lifetime after which a login gets a new one.
    refresh_factor: f64,
    initial_backoff: Duration,
    max_backoff: Duration,
    cached: Mutex<Option<Token>>,
    /// Held during a request, so that concurrent logins share its token.
    requesting: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
struct Token {
    value: String,
    refresh_at: TimestampMs,
    expires_at: TimestampMs,
}

impl TokenSource {
    pub fn new(settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        let retrievers = [
            "oauthbearer.DefaultJwtRetriever",
            "oauthbearer.ClientCredentialsJwtRetriever",
            "oauthbearer.FileJwtRetriever",
            JWT_BEARER_RETRIEVER,
        ];
        let retriever = settings.class("sasl.oauthbearer.jwt.retriever.class", &retrievers)?;
        let module = jaas.and_then(|jaas| jaas.modules(OAUTHBEARER_MODULE).next());
        let origin = match settings.get(TOKEN_URL) {
            Some(url) => match Endpoint::new(&url, settings, jaas)? {
                Endpoint::Http(endpoint) => {
                    let grant = Grant::new(settings, module, retriever == Some(JWT_BEARER_RETRIEVER))?;
                    Origin::Issuer(Box::new(Issuer::new(endpoint, grant, settings)?))
                }
                file @ Endpoint::File(_) => Origin::File(file),
            },
            None => unsigned(module)?,
        };
        let mut extensions = String::new();
        for prefix in ["extension_", "unsecuredLoginExtension_"] {
            for (name, value) in module.iter().flat_map(|module| module.options_with_prefix(prefix)) {
                let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
                if !is_name || !value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
                    let problem = "an extension needs a name of letters other than auth, and a value in ASCII";
                    return Err(ConfigError::new(format!("JAAS option {prefix}{name}"), problem));
                }
                extensions += &format!("{name}={value}\x01");
            }
        }
        Ok(Self { origin, extensions })
    }

    pub async fn first_message(&self) -> Result<Vec<u8>, ClientError> {
        let token = self.token().await?;
        Ok(format!("{}\x01auth=Bearer {token}\x01{}\x01", gs2::PLAIN_HEADER, self.extensions).into_bytes())
    }

    pub async fn token(&self) -> Result<String, ClientError> {
        let token = match &self.origin {
            Origin::Issuer(issuer) => issuer.token().await?,
            Origin::File(file) => {
                let text = file.read().await.map_err(ClientError::TokenUnavailable)?;
                String::from_utf8_lossy(&text).trim().to_owned()
            }
            Origin::Unsigned { claims, lifetime_seconds } => unsigned_token(claims.clone(), *lifetime_seconds),
        };
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ClientError::TokenUnavailable(format!("{TOKEN_URL} gave something other than one token")));
        }
        Ok(token)
    }

    /// Makes the next login request a new token.
    pub fn forget_token(&self) {
        if let Origin::Issuer(issuer) = &self.origin {
            issuer.cached.lock().take();
        }
    }
}

impl Issuer {
    fn new(endpoint: HttpEndpoint, grant: Grant, settings: &Settings<'_>) -> Result<Self, ConfigError> {
        let factor = |setting: Setting| {
            let factor = setting.value.parse().ok().filter(|factor| (0.5..=1.0).contains(factor));
            factor.ok_or_else(|| setting.error("expected a number from 0.5 to 1.0"))
        };
        Ok(Self {
            endpoint,
            grant,
            refresh_factor: settings.get("sasl.login.refresh.window.factor").map_or(Ok(0.8), factor)?,
            initial_backoff: settings.millis("sasl.login.retry.backoff.ms", 100)?,
            max_backoff: settings.millis("sasl.login.retry.backoff.max.ms", 10_000)?,
            cached: Mutex::new(None),
            requesting: tokio::sync::Mutex::new(()),
        })
    }

    async fn token(&self) -> Result<String, ClientError> {
        let _requesting = self.requesting.lock().await;
        let cached = self.cached.lock().clone();
        let now = clock::now();
        let token = match cached {
            Some(cached) if now < cached.refresh_at => cached,
            Some(cached) if now < cached.expires_at => self.request().await.unwrap_or_else(|error| {
                warn!("{error}; using the previous token");
                cached
            }),
            _ => self.request_with_retries().await?,
        };
        Ok(self.cached.lock().insert(token).value.clone())
    }

    /// Retries for `sasl.login.retry.backoff.max.ms` in all, as Kafka does.
    async fn request_with_retries(&self) -> Result<Token, ClientError> {
        let started = tokio::time::Instant::now();
        let mut backoff = Backoff::new(self.initial_backoff.max(Duration::from_millis(1)), self.max_backoff);
        loop {
            let pause = backoff.on_failure();
            match self.request().await {
                Err(ClientError::TokenUnavailable(_)) if started.elapsed() + pause < self.max_backoff => {}
                result => return result,
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn request(&self) -> Result<Token, ClientError> {
        let now = clock::now();
        let form = self.grant.form().await.map_err(|error| ClientError::TokenUnavailable(error.to_string()))?;
        let response = self.endpoint.post_form(self.grant.authorization.as_deref(), form).await;
        let (status, body) = response.map_err(ClientError::TokenUnavailable)?;
        let body: Value = vltava_json::from_slice(&body).unwrap_or_default();
        let token = |name: &str| body[name].as_str().map(str::trim).filter(|token| !token.is_empty());
        let Some(value) = token("access_token").or_else(|| token("id_token")).filter(|_| status.is_success()) else {
            // Only the error code is shown. A description may repeat the request.
            let code: String = body["error"].as_str().unwrap_or("no access_token").chars().take(50).collect();
            let problem = format!("{} answered {status} ({})", self.endpoint.name(), code.escape_debug());
            let may_pass = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            return Err(if may_pass { ClientError::TokenUnavailable } else { ClientError::TokenRefused }(problem));
        };
        let claimed = unverified_part(value, 1).and_then(|claims| time_claim(&claims, "exp"));
        let announced = body["expires_in"].as_i64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        let announced = announced.map(|seconds| seconds.saturating_mul(1000));
        let lifetime_ms = claimed.map(|expiry| expiry.0.saturating_sub(now.0)).or(announced).unwrap_or(0);
        Ok(Token {
            value: value.to_owned(),
            refresh_at: TimestampMs(now.0.saturating_add((lifetime_ms as f64 * self.refresh_factor) as i64)),
            expires_at: TimestampMs(now.0.saturating_add(lifetime_ms)),
        })
    }
}

/// Reads the options of Kafka's default login handler.
fn unsigned(module: Option<&LoginModule>) -> Result<Origin, ConfigError> {
    let options = |prefix| module.into_iter().flat_map(move |module| module.options_with_prefix(prefix));
    let not_a_number = |name: &str| ConfigError::new(format!("JAAS option unsecuredLogin{name}"), "expected a number");
    let mut claims = Claims::new();
    for (name, value) in options("unsecuredLoginStringClaim_") {
        claims.insert(name.to_owned(), value.into());
    }
    for (name, value) in options("unsecuredLoginNumberClaim_") {
        let number: f64 = value.parse().map_err(|_| not_a_number(&format!("NumberClaim_{name}")))?;
        claims.insert(name.to_owned(), number.into());
    }
    for (name, value) in options("unsecuredLoginListClaim_") {
        // The first character is the delimiter.
        let items = value.chars().next().into_iter().flat_map(|delimiter| value.split(delimiter).skip(1));
        claims.insert(name.to_owned(), items.collect());
    }
    if claims.is_empty() {
        let problem = "a login with OAUTHBEARER needs the issuer's token endpoint, or a file: URL of a token";
        return Err(ConfigError::new(TOKEN_URL, problem));
    }
    let lifetime = module.and_then(|module| module.option("unsecuredLoginLifetimeSeconds")).unwrap_or("3600");
    Ok(Origin::Unsigned { claims, lifetime_seconds: lifetime.parse().map_err(|_| not_a_number("LifetimeSeconds"))? })
}

fn unsigned_token(mut claims: Claims, lifetime_seconds: u32) -> String {
    let now = clock::now().0 as f64 / 1000.0;
    claims.insert("iat".to_owned(), now.into());
    claims.insert("exp".to_owned(), (now + f64::from(lifetime_seconds)).into());
    let claims = URL_SAFE_NO_PAD.encode(Value::Object(claims).to_string());
    format!("{}.{claims}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#))
}
