//! The `oauth.*` options of Strimzi's OAuth library, for JWTs that are verified with a key set.
//!
//! Invariant: an option that restricts logins is enforced or is an error, with or without Strimzi's handler class.
//! Options that choose the keys or the user's name apply only with that class.

mod claim_check;
mod path;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tracing::warn;

use super::Claims;
use crate::sasl::jaas::{self, JaasContext, LoginModule, OAUTHBEARER_MODULE};
use crate::sasl::settings::{ConfigError, Setting};
use claim_check::ClaimCheck;
use path::ClaimPath;

pub(super) const HANDLER: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";

pub(super) const JWKS_URI: &str = "oauth.jwks.endpoint.uri";
const ISSUER: &str = "oauth.valid.issuer.uri";
const CLAIM_CHECK: &str = "oauth.custom.claim.check";
const USERNAME_CLAIM: &str = "oauth.username.claim";
const FALLBACK_CLAIM: &str = "oauth.fallback.username.claim";

/// The options of one listener.
pub(super) struct Options<'a> {
    module: Option<&'a LoginModule>,
    /// `None` if only the JAAS entry counts.
    system_properties: Option<BTreeMap<String, String>>,
    /// The names that have been looked up. All others have no effect.
    used: RefCell<BTreeSet<String>>,
}

/// What a token needs besides a valid signature. The default admits every token.
#[derive(Default)]
pub(super) struct Restrictions {
    issuer: Option<String>,
    audience: Option<String>,
    needs_bearer_type: bool,
    claim_check: Option<ClaimCheck>,
}

/// A claim that names the user.
pub(super) struct NameClaim {
    path: ClaimPath,
    prefix: String,
}

impl<'a> Options<'a> {
    /// As in Strimzi, a system property wins over an environment variable, which wins over the JAAS entry.
    pub fn new(jaas: Option<&'a JaasContext>) -> Self {
        Self { system_properties: Some(jaas::server_properties()), ..Self::of_entry(jaas) }
    }

    pub fn of_entry(jaas: Option<&'a JaasContext>) -> Self {
        let module = jaas.and_then(|jaas| jaas.modules(OAUTHBEARER_MODULE).next());
        Self { module, system_properties: None, used: RefCell::default() }
    }

    /// The value as it is written. It may be empty.
    pub fn raw(&self, name: &str) -> Option<String> {
        self.used.borrow_mut().insert(name.to_owned());
        let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
        let of_process = self.system_properties.as_ref().and_then(|properties| {
            let upper_case = name.to_ascii_uppercase().replace('.', "_");
            properties.get(name).cloned().or_else(|| variable(&upper_case)).or_else(|| variable(name))
        });
        of_process.or_else(|| self.module?.option(name).map(str::to_owned))
    }

    /// An empty value counts as not set.
    pub fn get(&self, name: &str) -> Option<Setting> {
        let value = self.raw(name)?.trim().to_owned();
        (!value.is_empty()).then(|| Setting { name: name.to_owned(), value })
    }

    pub fn seconds(&self, name: &str) -> Result<Option<Duration>, ConfigError> {
        let Some(option) = self.get(name) else { return Ok(None) };
        match option.value.parse::<u32>() {
            Ok(seconds) if seconds > 0 => Ok(Some(Duration::from_secs(seconds.into()))),
            _ => Err(option.error("expected a positive number")),
        }
    }

    /// Strimzi's defaults apply only if the listener `has_handler`.
    pub fn restrictions(&self, has_handler: bool) -> Result<Restrictions, ConfigError> {
        self.refuse_introspection()?;
        let issuer = self.get(ISSUER).map(|option| option.value);
        if self.flag("oauth.check.issuer")?.unwrap_or(true) && has_handler && issuer.is_none() {
            return Err(ConfigError::new(ISSUER, "Strimzi's handler needs it, unless oauth.check.issuer is false"));
        }
        let mut audience = None;
        if self.flag("oauth.check.audience")? == Some(true) {
            let missing = || ConfigError::new("oauth.check.audience", "it needs the audience in oauth.client.id");
            audience = Some(self.get("oauth.client.id").ok_or_else(missing)?.value);
        }
        let skips_type = self.flag("oauth.validation.skip.type.check")?;
        let checks_type = self.flag("oauth.check.access.token.type")?.or(skips_type.map(|skips| !skips));
        let parse = |option: Setting| ClaimCheck::parse(&option.value).map_err(|error| option.error(error));
        let claim_check = self.get(CLAIM_CHECK).map(parse).transpose()?;
        Ok(Restrictions { issuer, audience, needs_bearer_type: checks_type.unwrap_or(has_handler), claim_check })
    }

    /// In the order in which they are tried.
    pub fn name_claims(&self) -> Result<Vec<NameClaim>, ConfigError> {
        let is_path = self.flag("oauth.force.jsonpath.username.extraction")? == Some(true);
        let mut claims = Vec::new();
        for (name, prefix) in
            [(USERNAME_CLAIM, "oauth.username.prefix"), (FALLBACK_CLAIM, "oauth.fallback.username.prefix")]
        {
            let prefix = self.get(prefix);
            let Some(claim) = self.get(name) else {
                match prefix {
                    Some(prefix) => return Err(prefix.error(format!("it needs {name}"))),
                    None => continue,
                }
            };
            if name == FALLBACK_CLAIM && claims.is_empty() {
                return Err(claim.error(format!("it needs {USERNAME_CLAIM}")));
            }
            let path = if is_path || claim.value.starts_with('[') {
                let unsupported = || claim.error("expected a claim's name, or a path such as ['user'].['name']");
                ClaimPath::parse(&claim.value).ok_or_else(unsupported)?
            } else {
                ClaimPath::top_level(&claim.value)
            };
            claims.push(NameClaim { path, prefix: prefix.map(|prefix| prefix.value).unwrap_or_default() });
        }
        if claims.is_empty() {
            claims.push(NameClaim { path: ClaimPath::top_level("sub"), prefix: String::new() });
        }
        Ok(claims)
    }

    /// Names the options of the JAAS entry that nothing has looked up. Call it last.
    pub fn warn_of_unused(&self, has_handler: bool) {
        let used = self.used.borrow();
        let names = self.module.iter().flat_map(|module| module.options.keys()).map(String::as_str);
        let unused = Vec::from_iter(names.filter(|name| name.starts_with("oauth.") && !used.contains(*name)));
        if unused.is_empty() {
            return;
        }
        let unused = unused.join(", ");
        if has_handler {
            warn!("these JAAS options have no effect: {unused}");
        } else {
            warn!(
                "these JAAS options have no effect: {unused}. Strimzi's options for the keys and the user's name \
                 need the sasl.server.callback.handler.class {HANDLER}"
            );
        }
    }

    /// Only the issuer can tell whether an opaque token is valid, or whether a token has been revoked.
    fn refuse_introspection(&self) -> Result<(), ConfigError> {
        let problem = "Vltava does not introspect tokens; remove the option, and verify JWTs with the issuer's key set";
        for name in ["oauth.introspection.endpoint.uri", "oauth.valid.token.type"] {
            if self.get(name).is_some() {
                return Err(ConfigError::new(name, problem));
            }
        }
        for (name, opaque) in [("oauth.access.token.is.jwt", false), ("oauth.tokens.not.jwt", true)] {
            if self.flag(name)? == Some(opaque) {
                return Err(ConfigError::new(name, problem));
            }
        }
        Ok(())
    }

    fn flag(&self, name: &str) -> Result<Option<bool>, ConfigError> {
        let Some(option) = self.get(name) else { return Ok(None) };
        match option.value.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "1" => Ok(Some(true)),
            "false" | "no" | "n" | "0" => Ok(Some(false)),
            _ => Err(option.error("expected true or false")),
        }
    }
}

impl Restrictions {
    pub fn is_empty(&self) -> bool {
        self.issuer.is_none() && self.audience.is_none() && !self.needs_bearer_type && self.claim_check.is_none()
    }

    /// Fails if no token can have both this issuer and `expected`.
    pub fn check_expected_issuer(&self, expected: &Setting) -> Result<(), ConfigError> {
        if self.issuer.as_ref().is_some_and(|issuer| *issuer != expected.value) {
            let remedy = "set listener.name.NAME.sasl.oauthbearer.expected.issuer to this listener's issuer";
            return Err(ConfigError::new(ISSUER, format!("it differs from {}; {remedy}", expected.name)));
        }
        Ok(())
    }

    /// An error is the reason for the server's log.
    pub fn check(&self, claims: &Claims) -> Result<(), String> {
        if self.issuer.as_ref().is_some_and(|issuer| claims.get("iss").and_then(Value::as_str) != Some(issuer)) {
            return Err(format!("the token's issuer differs from {ISSUER}"));
        }
        if self.audience.as_ref().is_some_and(|audience| !has_audience(claims, audience)) {
            return Err("the token's audience does not include oauth.client.id".to_owned());
        }
        let kind = claims.get("typ").or_else(|| claims.get("token_type")).and_then(Value::as_str);
        if self.needs_bearer_type && kind != Some("Bearer") {
            return Err("the token's claim typ is not Bearer, which oauth.check.access.token.type requires".to_owned());
        }
        if self.claim_check.as_ref().is_some_and(|check| !check.admits(claims)) {
            return Err(format!("the token does not pass {CLAIM_CHECK}"));
        }
        Ok(())
    }
}

impl NameClaim {
    pub fn name(&self, claims: &Claims) -> Option<String> {
        let name = match self.path.find(claims)? {
            Value::String(name) => name.clone(),
            Value::Number(number) => number.to_string(),
            _ => return None,
        };
        (!name.trim().is_empty()).then(|| format!("{}{name}", self.prefix))
    }
}

fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::String(list)) => list.split(' ').any(|one| one == audience),
        Some(Value::Array(list)) => list.iter().any(|one| one == audience),
        _ => false,
    }
}
