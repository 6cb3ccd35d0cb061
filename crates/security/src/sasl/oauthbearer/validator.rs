//! The server's decision about a token.

use std::time::Duration;

use jsonwebtoken::Validation;
use jsonwebtoken::errors::ErrorKind;
use serde_json::Value;
use tracing::warn;
use vltava_host::clock;
use vltava_types::TimestampMs;

use crate::Principal;
use crate::sasl::classes::{HANDLER_CLASS, check_handler_class};
use crate::sasl::jaas::{JaasContext, OAUTHBEARER_MODULE};
use crate::sasl::oauthbearer::endpoint::Endpoint;
use crate::sasl::oauthbearer::key_set::KeyCache;
use crate::sasl::oauthbearer::strimzi::{self, NameClaim, Restrictions};
use crate::sasl::oauthbearer::{Claims, MAX_TOKEN_BYTES, ring_provider, time_claim, unverified_part};
use crate::sasl::outcome::Login;
use crate::sasl::settings::{self, ConfigError, Setting, Settings};

const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ALLOW_UNSIGNED: &str = "vltava.sasl.oauthbearer.allow.unsigned.tokens";
const KEY_EXPIRY: &str = "oauth.jwks.expiry.seconds";
const UNSECURED_HANDLER: &str = "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";

pub(in crate::sasl) struct Validator {
    trust: Trust,
    restrictions: Restrictions,
    user_name: UserName,
    clock_skew_ms: i64,
}

enum UserName {
    Claim(String),
    /// The first of these claims that the token has.
    Strimzi(Vec<NameClaim>),
}

enum Trust {
    Issuer(Box<Issuer>),
    /// Kafka's default validator, for development: anyone can claim any name.
    Unsigned {
        scope_claim: String,
        required_scopes: Vec<String>,
    },
}

struct Issuer {
    /// `None` accepts any.
    name: Option<String>,
    /// Empty accepts any.
    audiences: Vec<String>,
    keys: KeyCache,
}

impl Validator {
    pub fn new(settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        let validators = ["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"];
        settings.class("sasl.oauthbearer.jwt.validator.class", &validators)?;
        if settings.text(HANDLER_CLASS).as_deref() == Some(strimzi::HANDLER) {
            return Self::of_strimzi(settings, jaas);
        }
        match (settings.get(JWKS_URL), settings.flag(ALLOW_UNSIGNED)?) {
            (Some(url), false) => Self::signed(&url, settings, jaas),
            (None, true) => Self::unsigned(settings, jaas),
            (None, false) if settings.get(ALLOW_UNSIGNED).is_none() && asks_for_unsigned_tokens(settings, jaas) => {
                Self::unsigned(settings, jaas)
            }
            (Some(url), true) => Err(url.error(format!("{ALLOW_UNSIGNED} is true too; remove one of them"))),
            (None, false) => Err(ConfigError::new(
                JWKS_URL,
                format!(
                    "OAUTHBEARER needs the issuer's keys from this URL; for development only, {ALLOW_UNSIGNED}=true \
                     accepts unsigned tokens, with which anyone can claim any name"
                ),
            )),
        }
    }

    pub async fn prefetch_keys(&self) {
        if let Trust::Issuer(issuer) = &self.trust {
            issuer.keys.fetch().await;
        }
    }

    /// An error is the reason for the server's log. It quotes nothing from a token whose signature was not verified.
    pub async fn validate(&self, token: &str) -> Result<Login, String> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(format!("the token is longer than {MAX_TOKEN_BYTES} bytes"));
        }
        let claims = match &self.trust {
            Trust::Issuer(issuer) => issuer.verify(token).await?,
            Trust::Unsigned { scope_claim, required_scopes } => unsigned_claims(token, scope_claim, required_scopes)?,
        };
        self.restrictions.check(&claims)?;
        self.login(&claims, clock::now())
    }

    fn signed(url: &Setting, settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        let handlers = [
            "oauthbearer.OAuthBearerValidatorCallbackHandler",
            "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ];
        check_handler_class(settings, &handlers)?;
        let has_issuer = settings.text(ISSUER).is_some();
        let has_audience = !expected_audiences(settings).is_empty();
        for (setting, is_set, claim) in [(ISSUER, has_issuer, "issuer"), (AUDIENCE, has_audience, "audience")] {
            let waiver = format!("sasl.oauthbearer.allow.unverified.{claim}");
            if !settings.flag(&waiver)? && !is_set {
                let problem = format!(
                    "OAUTHBEARER needs it, or tokens for other services would be valid; {waiver}=true accepts them"
                );
                return Err(ConfigError::new(setting, problem));
            }
        }
        let options = strimzi::Options::new(jaas);
        let restrictions = options.restrictions(false)?;
        let mut keys = KeyCache::new(url, Endpoint::new(url, settings, jaas)?, settings)?;
        keys.max_age = options.seconds(KEY_EXPIRY)?;
        options.warn_of_unused(false);
        let claim = settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or_else(|| "sub".to_owned());
        Self::with_keys(keys, restrictions, UserName::Claim(claim), settings)
    }

    fn of_strimzi(settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        let options = strimzi::Options::new(jaas);
        let restrictions = options.restrictions(true)?;
        let missing = || ConfigError::new(strimzi::JWKS_URI, "Strimzi's handler needs the issuer's keys from this URL");
        let url = options.get(strimzi::JWKS_URI).ok_or_else(missing)?;
        let endpoint = Endpoint::with_tls_options(&url, settings, &|name| options.raw(&format!("oauth.{name}")))?;
        let mut keys = KeyCache::new(&url, endpoint, settings)?;
        keys.refresh_interval = options.seconds("oauth.jwks.refresh.seconds")?.unwrap_or(Duration::from_mins(5));
        keys.max_age = Some(options.seconds(KEY_EXPIRY)?.unwrap_or(Duration::from_mins(6)));
        let user_name = UserName::Strimzi(options.name_claims()?);
        options.warn_of_unused(true);
        if let Some(unused) = settings.get(JWKS_URL) {
            warn!("{} has no effect on a listener with Strimzi's handler, as in Kafka", unused.name);
        }
        Self::with_keys(keys, restrictions, user_name, settings)
    }

    fn with_keys(
        keys: KeyCache,
        restrictions: Restrictions,
        user_name: UserName,
        settings: &Settings<'_>,
    ) -> Result<Self, ConfigError> {
        if let Some(expected) = settings.get(ISSUER) {
            restrictions.check_expected_issuer(&expected)?;
        }
        // Strimzi's handler ignores these two, but an operator who has set them relies on them.
        let name = settings.text(ISSUER);
        let audiences = expected_audiences(settings);
        ring_provider::install();
        Ok(Self {
            trust: Trust::Issuer(Box::new(Issuer { name, audiences, keys })),
            restrictions,
            user_name,
            clock_skew_ms: clock_skew_ms(settings)?,
        })
    }

    fn unsigned(settings: &Settings<'_>, jaas: Option<&JaasContext>) -> Result<Self, ConfigError> {
        check_handler_class(settings, &[UNSECURED_HANDLER])?;
        // A validating handler in any form says that the operator expects signatures to be checked.
        if let Some(class) =
            settings.get(HANDLER_CLASS).filter(|class| class.value.ends_with(".OAuthBearerValidatorCallbackHandler"))
        {
            return Err(class.error(format!("it needs {JWKS_URL}")));
        }
        if let Some(unused) = settings.get(ISSUER).or_else(|| settings.get(AUDIENCE)) {
            return Err(unused.error(format!("it cannot be enforced for unsigned tokens; set {JWKS_URL}")));
        }
        let options = strimzi::Options::of_entry(jaas);
        if !options.restrictions(false)?.is_empty() || options.get(strimzi::JWKS_URI).is_some() {
            let problem =
                format!("they cannot be enforced for unsigned tokens; set {HANDLER_CLASS}={}", strimzi::HANDLER);
            return Err(ConfigError::new("the oauth.* options of the JAAS entry", problem));
        }
        options.warn_of_unused(false);
        warn!("unsigned tokens are accepted: anyone can log in with OAUTHBEARER under any name");
        let module = jaas.and_then(|jaas| jaas.modules(OAUTHBEARER_MODULE).next());
        let option = |name, default| module.and_then(|module| module.option(name)).unwrap_or(default).trim();
        let skew = "unsecuredValidatorAllowableClockSkewMs";
        let skew_ms: u32 = option(skew, "0").parse().map_err(|_| ConfigError::new(skew, "expected a number"))?;
        let required_scopes = option("unsecuredValidatorRequiredScope", "").split_whitespace().map(str::to_owned);
        Ok(Self {
            trust: Trust::Unsigned {
                scope_claim: option("unsecuredValidatorScopeClaimName", "scope").to_owned(),
                required_scopes: required_scopes.collect(),
            },
            restrictions: Restrictions::default(),
            user_name: UserName::Claim(option("unsecuredValidatorPrincipalClaimName", "sub").to_owned()),
            clock_skew_ms: skew_ms.into(),
        })
    }

    fn login(&self, claims: &Claims, now: TimestampMs) -> Result<Login, String> {
        let expiry = time_claim(claims, "exp").ok_or("the token has no numeric claim exp")?;
        let tolerated_until = TimestampMs(expiry.0.saturating_add(self.clock_skew_ms));
        if tolerated_until <= now {
            return Err("the token has expired".to_owned());
        }
        let has_begun = |start: TimestampMs| start.0.saturating_sub(self.clock_skew_ms) <= now.0;
        if claims.contains_key("nbf") && !time_claim(claims, "nbf").is_some_and(has_begun) {
            return Err("the token is not valid yet".to_owned());
        }
        let subject = self.user_name.find(claims)?;
        // A token that only the tolerance admits would otherwise get a session that has already ended.
        let expires_at = if now < expiry { expiry } else { tolerated_until };
        Ok(Login { principal: Principal::user(&subject), expires_at: Some(expires_at) })
    }
}

impl UserName {
    fn find(&self, claims: &Claims) -> Result<String, String> {
        match self {
            Self::Claim(claim) => match claims.get(claim).and_then(Value::as_str).map(str::trim) {
                Some(name) if !name.is_empty() => Ok(name.to_owned()),
                _ => Err(format!("the token has no claim {claim} with a name")),
            },
            Self::Strimzi(candidates) => (candidates.iter().find_map(|claim| claim.name(claims)))
                .ok_or_else(|| "the token has no claim with a name; see oauth.username.claim".to_owned()),
        }
    }
}

impl Issuer {
    /// Checks the signature, the issuer and the audience.
    async fn verify(&self, token: &str) -> Result<Claims, String> {
        // The library must not see a part that is unsafe to parse.
        let header = unverified_part(token, 0).and_then(|_| jsonwebtoken::decode_header(token).ok());
        let header = header.ok_or("the token is not a JWT with a supported signature")?;
        unverified_part(token, 1).ok_or("the token is malformed")?;
        if header.crit.is_some() {
            return Err("the token requires an extension of JWS".to_owned());
        }
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        if let Some(name) = &self.name {
            validation.required_spec_claims.insert("iss".to_owned());
            validation.set_issuer(&[name]);
        }
        validation.validate_aud = !self.audiences.is_empty();
        if validation.validate_aud {
            validation.required_spec_claims.insert("aud".to_owned());
            validation.set_audience(&self.audiences);
        }
        // `Validator::login` checks the times, by the host's clock.
        validation.validate_exp = false;
        let keys = self.keys.for_token(&header).await;
        let mut reason = "the issuer's key set has no key for the token's key id and algorithm";
        for key in keys.candidates(&header) {
            let error = match jsonwebtoken::decode(token, key, &validation) {
                Ok(verified) => return Ok(verified.claims),
                Err(error) => error,
            };
            reason = match error.kind() {
                ErrorKind::InvalidIssuer => return Err(format!("the token's issuer differs from {ISSUER}")),
                ErrorKind::InvalidAudience => return Err(format!("the token's audience is not in {AUDIENCE}")),
                ErrorKind::MissingRequiredClaim(name) => return Err(format!("the token has no valid claim {name}")),
                ErrorKind::InvalidSignature => "the token's signature is wrong",
                _ => "the token is malformed",
            };
        }
        Err(reason.to_owned())
    }
}

fn expected_audiences(settings: &Settings<'_>) -> Vec<String> {
    settings::items(&settings.text(AUDIENCE).unwrap_or_default()).map(str::to_owned).collect()
}

fn clock_skew_ms(settings: &Settings<'_>) -> Result<i64, ConfigError> {
    Ok(settings.number("sasl.oauthbearer.clock.skew.seconds", 30, 0..=i32::MAX as u64)?.cast_signed() * 1000)
}

/// Whether the configuration names Kafka's unsecured validator or its options. `unsecuredLogin` options do not count:
/// Kafka needs one beside a real validator too, so a misspelled key set URL would open the listener to anyone.
fn asks_for_unsigned_tokens(settings: &Settings<'_>, jaas: Option<&JaasContext>) -> bool {
    let mut modules = jaas.into_iter().flat_map(|jaas| jaas.modules(OAUTHBEARER_MODULE));
    modules.any(|module| module.options_with_prefix("unsecuredValidator").next().is_some())
        || settings.get_specific(HANDLER_CLASS).is_some_and(|class| class.value.ends_with(UNSECURED_HANDLER))
}

fn unsigned_claims(token: &str, scope_claim: &str, required_scopes: &[String]) -> Result<Claims, String> {
    let is_unsigned = |header: &Claims| header.get("alg").is_some_and(|algorithm| algorithm == "none");
    let claims = unverified_part(token, 0).filter(is_unsigned).and_then(|_| unverified_part(token, 1));
    let claims = claims.ok_or("the token is not an unsigned JWT")?;
    let scopes: Vec<&str> = match claims.get(scope_claim) {
        Some(Value::String(scopes)) => scopes.split_whitespace().collect(),
        Some(Value::Array(scopes)) => scopes.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    };
    match required_scopes.iter().find(|required| !scopes.contains(&required.as_str())) {
        Some(missing) => Err(format!("the token lacks the scope {missing}")),
        None => Ok(claims),
    }
}
