//! Decides whether `/metrics` and `/readyz` may give a request the names that ACLs hide.
//!
//! The token's file is read for each request that presents a token, so a new token needs no restart. The token is no
//! setting, and so appears in no description of the settings.

use std::path::Path;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::uri::Authority;
use subtle::ConstantTimeEq as _;
use tracing::warn;
use vltava_broker::config::{BrokerConfig, HostPort};
use vltava_host::task;
use vltava_node::Audience;
use vltava_properties::text_file::{self, ReadError};

/// Names the token's file, instead of [`TOKEN_FILE`].
const TOKEN_VARIABLE: &str = "VLTAVA_METRICS_TOKEN_FILE";

/// Beside the properties file.
const TOKEN_FILE: &str = "metrics.token";

const MAX_TOKEN_BYTES: u64 = 4096;

const PROXY_HEADERS: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// The rules of one listener.
#[derive(Clone)]
pub struct Access {
    has_authorizer: bool,
    /// Whether only this machine reaches the listener. The bound address decides, not the peer's: behind a sidecar proxy
    /// every peer is local.
    is_local: bool,
    token_file: Option<String>,
}

impl Access {
    /// For `vltava.http.listener`. Warns of a token that exists or was named, but cannot be read.
    pub fn new(config: &BrokerConfig, properties_file: Option<&Path>) -> Self {
        let values = config.values();
        let named = std::env::var(TOKEN_VARIABLE).ok();
        let is_named = named.is_some();
        let token_file = named.or_else(|| Some(properties_file?.with_file_name(TOKEN_FILE).display().to_string()));
        if let Some(file) = &token_file
            && (is_named || vltava_host::fs::metadata(file).is_ok())
            && let Err(error) = read_token(file)
        {
            warn!("no scrape can present the metrics token: {error}");
        }
        // A console on loopback has other host names only for a proxy.
        let has_proxy = config.console_https_listener().is_none() && !values.list("vltava.console.hosts").is_empty();
        Self {
            has_authorizer: values.text("authorizer.class.name").is_some(),
            is_local: config.http.as_ref().is_some_and(|http| http.address.is_loopback()) && !has_proxy,
            token_file,
        }
    }

    /// For the console's HTTPS listener, which is meant for other machines wherever it is bound.
    pub fn for_console(&self) -> Self {
        Self { is_local: false, ..self.clone() }
    }

    pub async fn audience(&self, headers: &HeaderMap) -> Audience {
        let is_trusted = !self.has_authorizer || (self.is_local && is_direct(headers)) || self.has_token(headers).await;
        if is_trusted { Audience::Trusted } else { Audience::Anonymous }
    }

    async fn has_token(&self, headers: &HeaderMap) -> bool {
        let Some(given) = bearer_token(headers) else { return false };
        let Some(file) = self.token_file.clone() else { return false };
        let Ok(token) = task::blocking(move || read_token(&file)).await else { return false };
        !token.is_empty() && bool::from(token.as_bytes().ct_eq(given.as_bytes()))
    }
}

fn read_token(file: &str) -> Result<String, ReadError> {
    Ok(text_file::read(file, MAX_TOKEN_BYTES)?.trim().to_owned())
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// A proxy adds a header, or passes on its own name as `Host`. So does a web site that points its name at loopback.
fn is_direct(headers: &HeaderMap) -> bool {
    let Some(authority) = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok()) else {
        return false;
    };
    let host = HostPort { host: authority.host().trim_matches(['[', ']']).to_owned(), port: 0 };
    host.is_loopback() && !PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}
