//! Chooses the object store by its URL.

mod azure;
mod bucket;
mod directory;
mod error;
mod gcs;
mod proxy;
mod s3;
mod settings;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use vltava_config::BrokerConfig;

use super::Store;
pub(crate) use error::ConnectError;
use settings::{Location, URL};

/// An object that is read whole counts as corrupt above this size.
const MAX_OBJECT_BYTES: u64 = 256 << 20;

/// A request fails after this time without progress. Large transfers get more.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn connect(config: &BrokerConfig) -> Result<Arc<dyn Store>, ConnectError> {
    let values = config.values();
    let Some(url) = values.text(URL) else {
        return Err(ConnectError::MissingUrl);
    };
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    settings::refuse_those_of_other_stores(scheme, values)?;
    let location = || Location::parse(scheme, rest, values);
    match scheme {
        "s3" => Ok(Arc::new(s3::connect(location()?, values)?)),
        "gs" => Ok(Arc::new(gcs::connect(location()?, values)?)),
        "az" => Ok(Arc::new(azure::connect(location()?, values)?)),
        "file" if rest.starts_with('/') => {
            let path = percent_encoding::percent_decode_str(rest).decode_utf8();
            let path = path.map_err(|_| ConnectError::PathNotUtf8)?;
            Ok(Arc::new(directory::Directory::new(path.into_owned().into())))
        }
        "file" => Err(ConnectError::RelativePath),
        _ => Err(ConnectError::UnknownScheme),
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
mod tests;
