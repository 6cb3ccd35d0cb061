//! Connects PEM text that a config provider has supplied with the files that it came from.
//!
//! Settings are plain text, and are copied and renamed on their way to an acceptor or a connector. The text therefore
//! carries its origin, as a last line that PEM parsers skip. The line is a random name that only this process knows, so
//! a setting from a request cannot name a file with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_host::random;

const PEM_SETTINGS: [&str; 3] = ["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.truststore.certificates"];

const ORIGIN_PREFIX: &str = "\nvltava-origin-";

type Resolve = Arc<dyn Fn() -> Result<String, String> + Send + Sync>;

/// One entry for each PEM setting with a reference in the operator's files.
static ORIGINS: Mutex<BTreeMap<String, Resolve>> = Mutex::new(BTreeMap::new());

/// Returns the value to use for a setting whose `reference` a config provider has resolved to `text`. If the setting
/// holds PEM text, TLS calls `resolve` whenever it checks its stores for changes. `resolve` may block on the disk.
pub fn follow_provider(
    setting: &str,
    reference: &str,
    text: String,
    resolve: impl Fn() -> Result<String, String> + Send + Sync + 'static,
) -> String {
    let is_provided_pem = PEM_SETTINGS.iter().any(|name| setting.ends_with(name)) && reference != text;
    // A pipe can be read only once.
    if !is_provided_pem || text.trim().is_empty() || resolve().is_err() {
        return text;
    }
    let origin = format!("{:032x}", u128::from_be_bytes(random::bytes()));
    let marked = format!("{text}{ORIGIN_PREFIX}{origin}");
    ORIGINS.lock().insert(origin, Arc::new(resolve));
    marked
}

/// What the provider of this value supplies now, or the value itself if it has no provider.
pub(super) fn current(value: &str) -> Result<String, String> {
    let resolve = value.rsplit_once(ORIGIN_PREFIX).and_then(|(_, origin)| ORIGINS.lock().get(origin).cloned());
    resolve.map_or_else(|| Ok(value.to_owned()), |resolve| resolve())
}

pub(super) fn has_provider(value: &str) -> bool {
    value.contains(ORIGIN_PREFIX)
}
