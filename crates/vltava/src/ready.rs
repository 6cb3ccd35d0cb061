//! Asks a broker how many live brokers it knows.

use std::time::Duration;

use vltava_client::{Client, ClientError, Options, Security};

/// A broker that does not answer within this is asked again later.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The number of brokers that are registered and not fenced.
pub async fn live_brokers(address: &str, security: &Security) -> Result<usize, ClientError> {
    let options = Options { connect_timeout: TIMEOUT, timeout: TIMEOUT, ..Options::default() };
    let mut client = Client::with_security(address, options, security.clone());
    Ok(client.metadata(Some(&[]), false).await?.brokers.len())
}
