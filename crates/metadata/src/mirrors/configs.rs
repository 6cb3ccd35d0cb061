//! Which configs of a mirrored topic belong to this cluster, and which follow the source.

use crate::configs::copy_class;
use crate::image::ConfigImage;

/// Whether a topic config is about this cluster's brokers or its object store. It can be set on a mirrored topic, and the
/// source can at most give it a first value.
#[must_use]
pub fn is_local_config(name: &str) -> bool {
    copy_class(name).is_local()
}

/// The configs that a mirrored topic should have: those copied from the source, and the local ones among `current`.
#[must_use]
pub fn with_local_configs(copied: &ConfigImage, current: Option<&ConfigImage>) -> ConfigImage {
    let local = current.into_iter().flatten().filter(|(name, _)| is_local_config(name));
    copied.iter().chain(local).map(|(name, value)| (name.clone(), value.clone())).collect()
}
