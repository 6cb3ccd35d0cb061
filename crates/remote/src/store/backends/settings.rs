//! The names of the stores' settings, and the checks that all clouds share.

use object_store::path::Path;
use vltava_config::Values;

use super::{ConnectError, is_identifier};

pub const URL: &str = "vltava.remote.storage.url";
pub const ENDPOINT: &str = "vltava.remote.storage.endpoint";
pub const INSTANCE_CREDENTIALS: &str = "vltava.remote.storage.instance.credentials.enable";
pub const PROXY_URL: &str = "vltava.remote.storage.proxy.url";
pub const PROXY_EXCLUDES: &str = "vltava.remote.storage.proxy.excludes";

pub const REGION: &str = "vltava.remote.storage.region";
pub const KEY_ID: &str = "vltava.remote.storage.access.key.id";
pub const SECRET: &str = "vltava.remote.storage.secret.access.key";
pub const SESSION_TOKEN: &str = "vltava.remote.storage.session.token";
pub const BULK_DELETE: &str = "vltava.remote.storage.bulk.delete.enable";
pub const CHECKSUM: &str = "vltava.remote.storage.checksum.algorithm";
pub const SSE: &str = "vltava.remote.storage.sse.algorithm";
pub const SSE_KMS_KEY: &str = "vltava.remote.storage.sse.kms.key.id";
pub const SSE_BUCKET_KEY: &str = "vltava.remote.storage.sse.bucket.key.enable";

pub const GCS_KEY: &str = "vltava.remote.storage.gcs.service.account.key";

pub const AZURE_ACCOUNT: &str = "vltava.remote.storage.azure.account.name";
pub const AZURE_KEY: &str = "vltava.remote.storage.azure.account.key";
pub const AZURE_SAS: &str = "vltava.remote.storage.azure.sas.token";

pub struct Location {
    /// Of the bucket or container.
    pub name: String,
    pub prefix: Path,
    pub endpoint: Option<String>,
    pub is_s3: bool,
}

impl Location {
    /// `text` is the URL without its scheme.
    pub fn parse(scheme: &str, text: &str, values: Values<'_>) -> Result<Self, ConnectError> {
        if text.contains(['@', '?', '#']) {
            return Err(ConnectError::OptionsInUrl);
        }
        let (name, prefix) = text.split_once('/').unwrap_or((text, ""));
        if !is_identifier(name) {
            return Err(ConnectError::InvalidBucket { scheme: scheme.to_owned() });
        }
        let prefix = Path::from_url_path(prefix).map_err(|_| ConnectError::InvalidPrefix)?;
        let endpoint = values.text(ENDPOINT).map(|endpoint| endpoint.trim_end_matches('/').to_owned());
        if endpoint.as_ref().is_some_and(|endpoint| !is_endpoint(endpoint)) {
            return Err(ConnectError::InvalidEndpoint);
        }
        Ok(Self { name: name.to_owned(), prefix, endpoint, is_s3: scheme == "s3" })
    }
}

/// An operator who asks for encryption must not get a store that ignores it.
pub fn refuse_those_of_other_stores(scheme: &str, values: Values<'_>) -> Result<(), ConnectError> {
    let is_set = |name: &str| match name {
        BULK_DELETE => !values.boolean(name),
        SSE_BUCKET_KEY => values.boolean(name),
        CHECKSUM | SSE => algorithm(values, name).is_some(),
        _ => values.text(name).is_some(),
    };
    let owners: [(&str, &[&str]); 3] = [
        ("s3", &[SESSION_TOKEN, BULK_DELETE, CHECKSUM, SSE, SSE_KMS_KEY, SSE_BUCKET_KEY]),
        ("gs", &[GCS_KEY]),
        ("az", &[AZURE_ACCOUNT, AZURE_KEY, AZURE_SAS]),
    ];
    for (owner, names) in owners {
        if let Some(name) = names.iter().find(|name| owner != scheme && is_set(name)) {
            return Err(ConnectError::OfOtherStore { name, owner });
        }
    }
    Ok(())
}

pub fn algorithm(values: Values<'_>, name: &str) -> Option<String> {
    values.text(name).filter(|algorithm| algorithm != "none")
}

/// A value for an HTTP header. `object_store` panics on some other characters.
pub fn printable(values: Values<'_>, name: &'static str) -> Result<Option<String>, ConnectError> {
    match values.text(name) {
        Some(text) if !text.bytes().all(|byte| byte.is_ascii_graphic()) => Err(ConnectError::Unprintable { name }),
        text => Ok(text),
    }
}

/// The values of those environment variables that are set.
pub fn variables<K>(names: impl IntoIterator<Item = (&'static str, K)>) -> impl Iterator<Item = (K, String)> {
    names.into_iter().filter_map(|(name, key)| Some((key, std::env::var(name).ok()?)))
}

/// `object_store` parses the endpoint with both libraries, and panics if either fails.
fn is_endpoint(text: &str) -> bool {
    !text.contains(['@', '?', '#'])
        && url::Url::parse(text).is_ok()
        && text.parse::<http::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}
