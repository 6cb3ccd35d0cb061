//! Stores the SCRAM users of `vltava.scram.initial.users` in the metadata log.
//!
//! The controller accepts initial users once in a cluster's life. So a restart never brings back a user who was
//! deleted, or a password that was changed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};
use vltava_broker::config::BrokerConfig;
use vltava_metadata::controller::security::{MAX_NAME_BYTES, check_enabled};
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_metadata::{ClusterImage, scram};
use vltava_quorum::Handle;
use vltava_security::AUDIT;
use vltava_security::sasl::scram::{INITIAL_USERS, InitialUser};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// The users that the setting lists.
pub fn read(config: &BrokerConfig) -> anyhow::Result<Vec<InitialUser>> {
    let users = InitialUser::parse_list(config.properties.get(INITIAL_USERS).map_or("", String::as_str));
    let users = users.context(INITIAL_USERS)?;
    let fit = users.iter().all(|user| user.name.len() <= MAX_NAME_BYTES);
    anyhow::ensure!(fit, "{INITIAL_USERS}: a name is longer than {MAX_NAME_BYTES} bytes");
    Ok(users)
}

/// Asks the controller to store `users`, unless the cluster has already stored initial users. Retries until it gets an
/// answer.
pub async fn store(users: Vec<InitialUser>, quorum: Handle) {
    if users.is_empty() {
        return;
    }
    let mut images = quorum.images();
    if check_enabled(&images.borrow()).is_err() {
        warn!("{INITIAL_USERS} takes effect once `vltava features upgrade` has enabled security.version 1");
    }
    if images.wait_for(|image| check_enabled(image).is_ok()).await.is_err() {
        return;
    }
    while !images.borrow().scram_credentials.has_initial_users() {
        let request = ControllerRequest::StoreInitialUsers(users.iter().map(record).collect());
        match quorum.call(request, Instant::now() + CALL_TIMEOUT).await {
            Ok(ControllerResponse::StoreInitialUsers(Ok((_, true)))) => {
                return info!(target: AUDIT, ?users, "stored the initial SCRAM users");
            }
            Ok(ControllerResponse::StoreInitialUsers(Err(error))) => {
                error!(name: "every-30-seconds", "the controller refused {INITIAL_USERS}: {}", error.message);
                tokio::time::sleep(CALL_TIMEOUT).await;
            }
            _ => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
    info!("{INITIAL_USERS} has no further effect: the cluster has stored its initial users");
}

/// Waits briefly until this node knows the initial users, because clients do not retry a failed login.
pub async fn stored(mut images: watch::Receiver<Arc<ClusterImage>>) {
    let stored = images.wait_for(|image| image.scram_credentials.has_initial_users() || check_enabled(image).is_err());
    // The timeout keeps the users of other mechanisms from waiting indefinitely.
    let _ = tokio::time::timeout(CALL_TIMEOUT, stored).await;
}

fn record(user: &InitialUser) -> (String, scram::ScramMechanism, scram::ScramCredential) {
    let derived = user.credential();
    let credential = scram::ScramCredential {
        salt: derived.salt,
        iterations: derived.iterations.cast_signed(),
        stored_key: derived.stored_key,
        server_key: derived.server_key,
    };
    let mechanism = scram::ScramMechanism::from_code(user.mechanism.code()).expect("both have Kafka's codes");
    (user.name.clone(), mechanism, credential)
}
