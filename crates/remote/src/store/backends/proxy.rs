//! Decides which requests go through the HTTP proxy. The environment's `HTTPS_PROXY` has no effect.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use vltava_config::Values;

use super::settings::{ENDPOINT, PROXY_EXCLUDES, PROXY_URL};
use super::{ConnectError, is_identifier};

#[derive(Clone, Debug)]
pub struct Proxy {
    /// Without the user and password.
    pub address: Uri,
    pub authorization: Option<HeaderValue>,
    /// In lower case, without a leading dot or brackets.
    excludes: Vec<String>,
    endpoint: Option<Uri>,
}

impl Proxy {
    pub fn from_settings(values: Values<'_>) -> Result<Option<Self>, ConnectError> {
        let Some(text) = values.text(PROXY_URL) else { return Ok(None) };
        let invalid = || ConnectError::InvalidProxyUrl;
        let is_plain = |url: &url::Url| {
            url.scheme() == "http" && url.path() == "/" && url.query().is_none() && url.fragment().is_none()
        };
        let url = url::Url::parse(&text).ok().filter(is_plain).ok_or_else(invalid)?;
        let address = format!("http://{}:{}", url.host_str().ok_or_else(invalid)?, url.port().unwrap_or(80));
        let authorization = (!url.username().is_empty()).then(|| {
            let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let encoded = BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(&login)));
            let mut header = HeaderValue::try_from(format!("Basic {encoded}")).expect("Base64 is valid in a header");
            header.set_sensitive(true);
            header
        });
        let excludes = values.list(PROXY_EXCLUDES);
        let excludes = Vec::from_iter(excludes.iter().map(|it| normalize(it.strip_prefix("*.").unwrap_or(it))));
        if !excludes.iter().all(|host| is_identifier(host) || host.parse::<std::net::IpAddr>().is_ok()) {
            return Err(ConnectError::InvalidProxyExcludes);
        }
        let endpoint = values.text(ENDPOINT).and_then(|endpoint| endpoint.parse().ok());
        Ok(Some(Self { address: address.parse().map_err(|_| invalid())?, authorization, excludes, endpoint }))
    }

    /// The URI to request through the proxy, or `None` for a direct connection.
    pub fn route(&self, uri: &Uri) -> Option<Uri> {
        let host = normalize(uri.host()?);
        let covers = |domain: &String| {
            host.strip_suffix(domain.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        let is_plain = uri.scheme_str() == Some("http");
        // Other plain requests ask for the machine's credentials. A proxy would see them, or return its own.
        let is_for_store = self.endpoint.as_ref().and_then(Uri::host).is_some_and(|store| normalize(store) == host);
        if self.excludes.iter().any(covers) || (is_plain && !is_for_store) {
            return None;
        }
        if is_plain && uri.port().is_none() {
            // The tunnel's default port is 443 for any scheme.
            return format!("http://{}:80{}", uri.host()?, uri.path_and_query()?).parse().ok();
        }
        Some(uri.clone())
    }
}

fn normalize(host: &str) -> String {
    host.trim_matches(['.', '[', ']']).to_ascii_lowercase()
}
