//! An issuer's public keys (JWKS, RFC 7517), and when to fetch them again.
//!
//! Logins drive the fetching; there is no background task. The keys are fetched when they are older than the refresh
//! interval, or when a token names a key that is not among them. A failed fetch keeps the old keys, as in Kafka.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, Header};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;
use vltava_types::Backoff;

use crate::sasl::oauthbearer::endpoint::Endpoint;
use crate::sasl::settings::{self, ConfigError, Setting, Settings};

/// Anyone can present a token with an unknown key id. This bounds the requests to the issuer that result.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);

/// The keys of one JWKS URL.
pub(super) struct KeyCache {
    endpoint: Endpoint,
    pub refresh_interval: Duration,
    /// Keys that could not be fetched again for this long verify no token.
    pub max_age: Option<Duration>,
    backoff: Backoff,
    current: ArcSwap<KeySet>,
    /// Held during a fetch.
    last_attempt: Mutex<Option<Attempt>>,
}

#[derive(Default)]
pub(super) struct KeySet {
    keys: Vec<Key>,
    fetched_at: Option<Instant>,
}

struct Key {
    id: Option<String>,
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

struct Attempt {
    ended_at: Instant,
    backoff: Backoff,
}

impl KeyCache {
    /// A file is read at once, so that a wrong one stops the start.
    pub fn new(url: &Setting, endpoint: Endpoint, settings: &Settings<'_>) -> Result<Self, ConfigError> {
        let mut current = KeySet::default();
        if let Endpoint::File(path) = &endpoint {
            let keys = settings::read_text(path).and_then(|text| parse(text.as_bytes()));
            current.keys = keys.map_err(|problem| url.error(format!("{}: {problem}", path.display())))?;
        }
        Ok(Self {
            endpoint,
            refresh_interval: settings.millis("sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?,
            max_age: None,
            backoff: Backoff::new(
                settings.millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", 100)?,
                settings.millis("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", 10_000)?,
            ),
            current: ArcSwap::from_pointee(current),
            last_attempt: Mutex::new(None),
        })
    }

    /// The keys to check a token with this header against.
    pub async fn for_token(&self, header: &Header) -> Arc<KeySet> {
        let keys = self.current.load_full();
        if keys.candidates(header).next().is_none() || self.has_expired(&keys) {
            self.fetch().await;
        } else if keys.fetched_at.is_none_or(|at| at.elapsed() >= self.refresh_interval)
            && let Ok(mut last_attempt) = self.last_attempt.try_lock()
        {
            // Other logins continue with the old keys meanwhile.
            self.fetch_if_due(&mut last_attempt).await;
        }
        let keys = self.current.load_full();
        if self.has_expired(&keys) { Arc::default() } else { keys }
    }

    fn has_expired(&self, keys: &KeySet) -> bool {
        self.max_age.is_some_and(|max_age| keys.fetched_at.is_none_or(|at| at.elapsed() > max_age))
    }

    /// Fetches the keys, unless that was tried a moment ago.
    pub async fn fetch(&self) {
        self.fetch_if_due(&mut *self.last_attempt.lock().await).await;
    }

    async fn fetch_if_due(&self, last: &mut Option<Attempt>) {
        if last.as_ref().is_some_and(|last| last.ended_at.elapsed() < last.backoff.pause().max(MIN_FETCH_INTERVAL)) {
            return;
        }
        let mut backoff = last.as_ref().map_or(self.backoff, |last| last.backoff);
        // This counts as a failure if the login is cancelled during the fetch.
        backoff.on_failure();
        let attempt = last.insert(Attempt { ended_at: Instant::now(), backoff });
        match self.endpoint.read().await.and_then(|document| parse(&document)) {
            Ok(keys) => {
                self.current.store(Arc::new(KeySet { keys, fetched_at: Some(Instant::now()) }));
                attempt.backoff.reset();
            }
            Err(problem) => {
                warn!(name: "every-30-seconds", "cannot load the keys of sasl.oauthbearer.jwks.endpoint.url: {problem}")
            }
        }
        attempt.ended_at = Instant::now();
    }
}

impl KeySet {
    /// The keys that may have signed a token with this header.
    pub fn candidates<'a>(&'a self, header: &'a Header) -> impl Iterator<Item = &'a DecodingKey> {
        let fits = |key: &&Key| {
            (header.kid.is_none() || key.id == header.kid)
                && key.key.family() == header.alg.family()
                && key.algorithm.is_none_or(|algorithm| algorithm == header.alg)
        };
        self.keys.iter().filter(fits).map(|key| &key.key)
    }
}

/// Skips keys of other uses and types, as RFC 7517 asks. An empty set is valid: it revokes all keys.
fn parse(document: &[u8]) -> Result<Vec<Key>, String> {
    let document: Value = vltava_json::from_slice(document).map_err(|error| format!("not JSON: {error}"))?;
    let listed = document["keys"].as_array().ok_or("not a JSON Web Key Set: it has no array \"keys\"")?;
    let keys: Vec<Key> = listed.iter().filter_map(signature_key).collect();
    if keys.is_empty() {
        warn!("the key set of sasl.oauthbearer.jwks.endpoint.url has no RSA, EC or Ed25519 key for signatures");
    }
    Ok(keys)
}

/// Reads only the members that verification needs, since issuers add their own.
fn signature_key(json: &Value) -> Option<Key> {
    if json["use"].as_str().is_some_and(|key_use| key_use != "sig") {
        return None;
    }
    // Like Kafka's library, this takes either Base64 alphabet, with or without padding.
    let bytes = |name: &str| {
        URL_SAFE_NO_PAD.decode(json[name].as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
    };
    // Some issuers drop a coordinate's leading zeros, or add a sign byte.
    let coordinate = |name, length: usize| {
        let padded = [vec![0; length], bytes(name)?].concat();
        let (excess, number) = padded.split_at(padded.len() - length);
        excess.iter().all(|byte| *byte == 0).then(|| URL_SAFE_NO_PAD.encode(number))
    };
    let point = |length| DecodingKey::from_ec_components(&coordinate("x", length)?, &coordinate("y", length)?).ok();
    let key = match (json["kty"].as_str()?, json["crv"].as_str()) {
        ("RSA", _) => DecodingKey::from_rsa_raw_components(&bytes("n")?, &bytes("e")?),
        ("EC", Some("P-256")) => point(32)?,
        ("EC", Some("P-384")) => point(48)?,
        ("OKP", Some("Ed25519")) => DecodingKey::from_ed_components(&URL_SAFE_NO_PAD.encode(bytes("x")?)).ok()?,
        _ => return None,
    };
    let algorithm = json["alg"].as_str().map(str::parse).transpose().ok()?;
    Some(Key { id: json["kid"].as_str().map(str::to_owned), algorithm, key })
}
