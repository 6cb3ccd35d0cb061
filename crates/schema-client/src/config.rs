//! Where the registry is, and how to log in to it.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Uri;
use percent_encoding::percent_decode_str;
use vltava_security::sasl::{self, JaasFile};
use vltava_security::tls::{Connector, Lookup};

use crate::Error;

const PREFIX: &str = "schema.registry.";

#[derive(Clone)]
pub struct Config {
    /// Without credentials and without a final slash.
    pub(crate) urls: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: Option<Connector>,
    pub(crate) timeout: Duration,
}

#[derive(Clone)]
pub(crate) enum Credentials {
    /// The value of the `Authorization` header.
    Fixed(String),
    Sasl(sasl::ClientConfig),
}

impl Config {
    pub const URL: &str = "schema.registry.url";

    /// `urls` are servers of one registry, separated by commas. A URL may have a user and a password.
    pub fn new(urls: &str) -> Result<Self, Error> {
        let mut config = Self { urls: Vec::new(), credentials: None, tls: None, timeout: Duration::from_secs(30) };
        // The message does not quote the URL, which may hold a password.
        let invalid =
            || Error::Config("a schema registry's URL must look like http://HOST:8081 or https://HOST:8081".to_owned());
        for url in urls.split(',').map(str::trim).filter(|url| !url.is_empty()) {
            let url: Uri = url.parse().map_err(|_| invalid())?;
            let (Some(scheme @ ("http" | "https")), Some(authority), None) =
                (url.scheme_str(), url.authority(), url.query())
            else {
                return Err(invalid());
            };
            let (user_info, server) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
            if authority.host().is_empty() || (server != authority.host() && authority.port().is_none()) {
                return Err(invalid());
            }
            if !user_info.is_empty() {
                config = config.with_user_info(&percent_decode_str(user_info).decode_utf8_lossy());
            }
            config.urls.push(format!("{scheme}://{server}{}", url.path().trim_end_matches('/')));
        }
        if config.urls.is_empty() { Err(invalid()) } else { Ok(config) }
    }

    /// Whether [`Config::from_settings`] reads this setting, and Kafka's clients do not.
    #[must_use]
    pub fn is_setting(name: &str) -> bool {
        [PREFIX, "basic.auth.", "bearer.auth."].iter().any(|prefix| name.starts_with(prefix))
    }

    /// Reads the settings of Confluent's clients, and the key and trust stores that they name.
    pub fn from_settings(lookup: Lookup<'_>) -> Result<Self, Error> {
        let get =
            |name: &str| lookup(&format!("{PREFIX}{name}")).or_else(|| lookup(name)).filter(|value| !value.is_empty());
        let require = |name: &str| get(name).ok_or_else(|| Error::Config(format!("{name} is not set")));
        let mut config = Self::new(&require(Self::URL)?)?;
        let tls = |name: &str| lookup(&format!("{PREFIX}{name}"));
        if config.uses_tls() && vltava_security::tls::SETTING_NAMES.iter().any(|name| tls(name).is_some()) {
            config.tls = Some(Connector::new(&tls).map_err(|error| Error::Config(format!("{PREFIX}ssl: {error}")))?);
        }
        let source = |kind: &str, implied_by: &str, implied: &str| {
            get(&format!("{kind}.auth.credentials.source")).or_else(|| get(implied_by).map(|_| implied.to_owned()))
        };
        let basic = source("basic", "basic.auth.user.info", "USER_INFO");
        let bearer = source("bearer", "bearer.auth.token", "STATIC_TOKEN");
        let unusable = |message: &str| Err(Error::Config(message.to_owned()));
        match (basic.as_deref().filter(|source| *source != "URL"), bearer.as_deref()) {
            (None, None) => Ok(config),
            (Some(_), Some(_)) => unusable("set either basic.auth.* or bearer.auth.*, not both"),
            (Some("USER_INFO"), _) => match require("basic.auth.user.info")? {
                user_info if user_info.contains(':') => Ok(config.with_user_info(&user_info)),
                _ => unusable("basic.auth.user.info must be written USER:PASSWORD"),
            },
            (_, Some("STATIC_TOKEN")) => Ok(config.with_bearer_token(&require("bearer.auth.token")?)),
            (Some("SASL_INHERIT"), _) | (_, Some("SASL_OAUTHBEARER_INHERIT")) => config.with_sasl_settings(lookup),
            (_, Some("OAUTHBEARER")) => {
                let issuer = require("bearer.auth.issuer.endpoint.url")?;
                let id = require("bearer.auth.client.id")?;
                let secret = require("bearer.auth.client.secret")?;
                config.with_sasl_settings(&|name| match name {
                    "sasl.mechanism" => Some("OAUTHBEARER".to_owned()),
                    "sasl.jaas.config" => {
                        Some("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;".to_owned())
                    }
                    "sasl.oauthbearer.token.endpoint.url" => Some(issuer.clone()),
                    "sasl.oauthbearer.client.credentials.client.id" => Some(id.clone()),
                    "sasl.oauthbearer.client.credentials.client.secret" => Some(secret.clone()),
                    "sasl.oauthbearer.scope" => get("bearer.auth.scope"),
                    _ => None,
                })
            }
            (Some(_), _) => unusable("basic.auth.credentials.source must be URL, USER_INFO or SASL_INHERIT"),
            _ => {
                unusable("bearer.auth.credentials.source must be STATIC_TOKEN, OAUTHBEARER or SASL_OAUTHBEARER_INHERIT")
            }
        }
    }

    #[must_use]
    pub fn with_basic_auth(self, user: &str, password: &str) -> Self {
        self.with_user_info(&format!("{user}:{password}"))
    }

    #[must_use]
    pub fn with_bearer_token(self, token: &str) -> Self {
        Self { credentials: Some(Credentials::Fixed(format!("Bearer {token}"))), ..self }
    }

    /// Sends a Kafka client's password, or its current OAuth token.
    #[must_use]
    pub fn with_sasl(self, sasl: sasl::ClientConfig) -> Self {
        Self { credentials: Some(Credentials::Sasl(sasl)), ..self }
    }

    /// Applies to `https` URLs, which otherwise trust the system's roots.
    #[must_use]
    pub fn with_tls(self, tls: Connector) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// The time for one request to one server. The default is 30 seconds.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The servers, without credentials.
    #[must_use]
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    #[must_use]
    pub const fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }

    #[must_use]
    pub const fn has_tls_settings(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.urls.iter().any(|url| url.starts_with("https:"))
    }

    fn with_user_info(self, user_info: &str) -> Self {
        Self { credentials: Some(Credentials::Fixed(format!("Basic {}", BASE64_STANDARD.encode(user_info)))), ..self }
    }

    fn with_sasl_settings(self, lookup: Lookup<'_>) -> Result<Self, Error> {
        let sasl = sasl::ClientConfig::new(lookup, &JaasFile::default());
        Ok(self.with_sasl(
            sasl.map_err(|error| Error::Config(format!("no credentials for the schema registry: {error}")))?,
        ))
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Config").field("urls", &self.urls).finish_non_exhaustive()
    }
}
