//! Warns of configs that a broker has stored although it ignores them. The response to a change cannot report that.

use std::io;

use vltava_client::Admin;
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::DescribeConfigsRequest;
use vltava_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::console::Console;

const DESCRIBE_CONFIGS_VERSION: i16 = 4;

/// How a broker's documentation of a config begins if it ignores the config.
const NO_EFFECT: &str = "Has no effect in Vltava";

/// Call it after the changes were made, so that a failure here only costs the warnings. `broker` is the one to ask.
pub async fn warn(
    admin: &mut Admin,
    broker: Option<i32>,
    (kind, name): (ConfigResourceType, &str),
    changes: &[ConfigChange],
    console: &mut Console<'_>,
) -> io::Result<()> {
    let set = changes.iter().filter(|change| change.value.is_some());
    let keys: Vec<_> = set.map(|change| change.name.as_str().into()).collect();
    if keys.is_empty() {
        return Ok(());
    }
    let resource = make!(DescribeConfigsResource {
        resource_type: kind as i8,
        resource_name: name.into(),
        configuration_keys: Some(keys),
    });
    let request = make!(DescribeConfigsRequest { resources: vec![resource], include_documentation: true });
    let response = tokio::time::timeout(admin.time_left(), async {
        match broker {
            Some(broker) => admin.client().call_broker(broker, DESCRIBE_CONFIGS_VERSION, &request).await,
            None => admin.client().call_any(DESCRIBE_CONFIGS_VERSION, &request).await,
        }
    });
    let results = response.await.into_iter().flatten().flat_map(|response| response.results);
    for config in results.flat_map(|result| result.configs) {
        if let Some(advice) = config.documentation.as_ref().and_then(|text| text.as_str().strip_prefix(NO_EFFECT)) {
            let name = &config.name;
            let advice = advice.trim_end_matches('.');
            console.complain(format_args!("warning: {name} is stored, but has no effect in Vltava{advice}"))?;
        }
    }
    Ok(())
}
