//! Fails early when nothing listens at the bootstrap addresses, where Kafka's tools retry for a minute.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vltava_client::{ClientError, Connection, Options};
use vltava_types::HostPort;

use super::{DEFAULT_TIMEOUT, advice, parse_addresses};
use crate::console::Console;
use crate::error::Failure;

/// Time for a broker that the previous command started to bind its port.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A slower attempt is not a refusal, and is left to the client's own retries.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns an error if an address is malformed, or if all refuse connections throughout the grace period.
/// `limit` is the tool's timeout.
pub async fn fail_if_refused(bootstrap: &str, limit: Duration, console: &mut Console<'_>) -> Result<(), Failure> {
    let addresses = parse_addresses(bootstrap)?;
    if should_wait(&addresses, limit, console.is_interactive) {
        return Ok(());
    }
    let deadline = Instant::now() + GRACE_PERIOD;
    while Instant::now() < deadline {
        for address in &addresses {
            if !is_refused(&address.to_string()).await {
                return Ok(());
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
    let advice = advice::when_refused(bootstrap);
    Err(Failure::Message(format!("no broker answered at {bootstrap} (connection refused); {advice}")))
}

/// A chosen timeout applies in full. So does the default when a script addresses another host, because init containers
/// run `kafka-topics --list` to wait for a broker.
fn should_wait(addresses: &[HostPort], limit: Duration, is_interactive: bool) -> bool {
    limit != DEFAULT_TIMEOUT || !(is_interactive || addresses.iter().all(HostPort::is_loopback))
}

async fn is_refused(address: &str) -> bool {
    let attempt = timeout(PROBE_TIMEOUT, Connection::connect(address, Options::default())).await;
    // Without IPv6, `localhost` reports the failure of `::1` if that address is tried last.
    matches!(attempt, Ok(Err(ClientError::Io(error)))
        if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::AddrNotAvailable))
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_TIMEOUT, Duration, parse_addresses};

    fn should_wait(addresses: &[&str], limit: Duration, is_interactive: bool) -> bool {
        super::should_wait(&parse_addresses(&addresses.join(",")).unwrap(), limit, is_interactive)
    }

    #[test]
    fn only_chosen_timeouts_and_scripts_for_other_hosts_wait() {
        assert!(!should_wait(&["localhost:9092", "127.0.0.1:9093", "[::1]:9094"], DEFAULT_TIMEOUT, false));
        assert!(!should_wait(&["kafka:9092"], DEFAULT_TIMEOUT, true));
        assert!(should_wait(&["localhost:9092", "kafka:9092"], DEFAULT_TIMEOUT, false));
        assert!(should_wait(&["localhost:9092"], DEFAULT_TIMEOUT * 2, true));
    }
}
