//! Checks the names of dynamic configs. As in Kafka, the cluster stores any name for a broker.

use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_metadata::configs::near_miss;

/// Why these changes are refused, if one sets a near miss of a broker setting that protects data or access.
#[must_use]
pub fn refusal(kind: ConfigResourceType, changes: &[ConfigChange]) -> Option<String> {
    if kind != ConfigResourceType::Broker {
        return None;
    }
    let mut set = changes.iter().filter(|change| change.value.is_some());
    set.find_map(|change| Some(near_miss::refusal(&change.name, &near_miss::of_name(&change.name)?)))
}
