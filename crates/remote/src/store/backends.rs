//! Chooses the object store by its URL. No error repeats an invalid setting, because it may hold a secret.

mod directory;
mod s3;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use vltava_config::BrokerConfig;

use super::Store;

const URL: &str = "vltava.remote.storage.url";
const FORMS: &str = "s3://BUCKET/PREFIX or file:///PATH";

/// An object that is read whole counts as corrupt above this size.
const MAX_OBJECT_BYTES: u64 = 256 << 20;

/// A request fails after this time without progress. Large transfers get more.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn connect(config: &BrokerConfig) -> Result<Arc<dyn Store>, String> {
    let Some(url) = config.values().text(URL) else {
        return Err(format!("remote.log.storage.system.enable=true needs {URL}, which is {FORMS}"));
    };
    match url.split_once("://") {
        Some(("s3", location)) if location.contains(['@', '?', '#']) => {
            Err(format!("{URL} must not hold keys or options; they have their own vltava.remote.storage.* settings"))
        }
        Some(("s3", location)) => Ok(Arc::new(s3::Bucket::new(location, config)?)),
        Some(("file", path)) if path.starts_with('/') => {
            let path = percent_encoding::percent_decode_str(path).decode_utf8();
            let path = path.map_err(|_| format!("the path in {URL} is not UTF-8"))?;
            Ok(Arc::new(directory::Directory::new(path.into_owned().into())))
        }
        Some(("file", _)) => Err(format!("{URL} needs an absolute path, as in file:///mnt/history")),
        _ => Err(format!("{URL} must be {FORMS}")),
    }
}

/// Whether `text` can be the name of a bucket, a region or an S3 error. `url` rejects host names in Punycode.
fn is_identifier(text: &str) -> bool {
    text.len() <= 255
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !text.contains("xn--")
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Not tested with a running broker, which would ask the cloud for credentials if this check were missing.
    #[test]
    fn a_bucket_without_keys_is_refused() {
        let settings = [(URL, "s3://history"), ("vltava.remote.storage.endpoint", "http://127.0.0.1:9000")];
        let properties = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = BrokerConfig::from_properties(&properties, "localhost").unwrap().config;
        assert!(connect(&config).err().unwrap().contains("needs vltava.remote.storage.access.key.id"));
    }
}
