//! Connects a tool to the cluster.

use vltava_client::{Admin, ClientError};

use crate::bootstrap::{Target, fail_if_refused};
use crate::console::Console;
use crate::error::Failure;

/// Connects to the cluster. The error includes advice on what to try.
pub async fn reach(connection: &Target, console: &mut Console<'_>) -> Result<Admin, Failure> {
    fail_if_refused(&connection.bootstrap, connection.limit, console).await?;
    connection.admin(console).await.map_err(|error| {
        let is_refused = matches!(error, ClientError::Authentication(_)) || error.is_http_port();
        let prefix = if is_refused { "" } else { "Timed out waiting for a node assignment: " };
        Failure::Message(format!("{prefix}{}", connection.explain(&error)))
    })
}
