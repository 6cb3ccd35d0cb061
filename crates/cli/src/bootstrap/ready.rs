//! Asks one broker for its view of the cluster.

use std::time::Duration;

use vltava_client::{Client, ClientError, Options, Security};
use vltava_protocol::messages::MetadataResponse;

/// A broker that does not answer within this is asked again later.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of brokers that are registered and not fenced.
pub async fn live_brokers(address: &str, security: &Security) -> Result<usize, ClientError> {
    Ok(metadata(address, security, Some(&[])).await?.brokers.len())
}

/// Of these topics, or else of all.
pub async fn metadata(
    address: &str,
    security: &Security,
    topics: Option<&[&str]>,
) -> Result<MetadataResponse, ClientError> {
    let options = Options { connect_timeout: TIMEOUT, timeout: TIMEOUT, ..Options::default() };
    Client::with_security(address, options, security.clone()).metadata(topics, false).await
}
