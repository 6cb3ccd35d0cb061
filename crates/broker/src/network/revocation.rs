//! Tells a connection when the SCRAM credential that it logged in with is deleted.
//!
//! A replaced password revokes nothing, so that clients keep working until they have the new one. Nothing else can be
//! revoked while a node runs: PLAIN users change with a restart, and a token's session ends when the token expires.

use std::sync::Arc;

use tokio::sync::watch;
use tracing::info;
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_metadata::scram::ScramMechanism;
use vltava_security::AUDIT;
use vltava_security::sasl::Mechanism;

use crate::api::ConnectionInfo;
use crate::network::conversation::Login;

/// Follows the cluster's SCRAM credentials. Other changes of the metadata wake no connection.
#[derive(Clone)]
pub(crate) struct Revocations {
    images: watch::Receiver<Arc<ClusterImage>>,
    credential_changes: watch::Receiver<()>,
}

impl Revocations {
    /// Runs until the images end.
    pub(crate) fn start(images: watch::Receiver<Arc<ClusterImage>>) -> Self {
        let (changes, credential_changes) = watch::channel(());
        let mut followed = images.clone();
        let mut known = Arc::clone(&followed.borrow_and_update().scram_credentials);
        task::spawn(async move {
            while followed.changed().await.is_ok() {
                let current = Arc::clone(&followed.borrow_and_update().scram_credentials);
                if !Arc::ptr_eq(&known, &current) {
                    known = current;
                    changes.send_replace(());
                }
            }
        });
        Self { images, credential_changes }
    }

    /// Completes when the login is revoked, and records that in the audit log.
    pub(super) async fn revoked(mut self, login: Login, info: &ConnectionInfo) {
        let Mechanism::Scram(mechanism) = login.mechanism else { return std::future::pending().await };
        let mechanism = ScramMechanism::from_code(mechanism.code()).expect("both types have the same mechanisms");
        let mut known = login.credentials;
        loop {
            let current = Arc::clone(&self.images.borrow().scram_credentials);
            if current.was_deleted_since(&known, login.principal.name(), mechanism) {
                break;
            }
            known = current;
            if self.credential_changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
        let principal = login.principal.as_str();
        let mechanism = mechanism.name();
        info!(target: AUDIT, principal, peer = %info.peer, listener = info.listener, mechanism, "session revoked");
    }
}
