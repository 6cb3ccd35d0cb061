//! Connects a tool to the cluster.

use vltava_client::{Admin, AdminError, ClientError};
use vltava_protocol::messages::DescribeClusterResponse;

use super::subcommands::Parsed;
use crate::bootstrap::{Target, fail_if_refused};
use crate::console::Console;
use crate::error::Failure;

pub const CONTROLLERS: &str = "--bootstrap-controller";

/// Connects to the cluster. The error includes advice on what to try.
pub async fn reach(connection: &Target, console: &mut Console<'_>) -> Result<Admin, Failure> {
    fail_if_refused(&connection.bootstrap, connection.limit, console).await?;
    connection.admin(console).await.map_err(|error| {
        let is_refused =
            matches!(error, ClientError::Authentication(_)) || error.is_http_port() || error.is_unsupported();
        let prefix = if is_refused { "" } else { "Timed out waiting for a node assignment: " };
        Failure::Message(format!("{prefix}{}", connection.explain(&error)))
    })
}

/// Connects a tool that also takes `--bootstrap-controller`.
pub async fn reach_either(parsed: &Parsed, config: Option<&str>, console: &mut Console<'_>) -> Result<Admin, Failure> {
    let Some(controllers) = parsed.value(CONTROLLERS) else {
        return reach(&Target::new(parsed.value("--bootstrap-server").unwrap_or_default(), config)?, console).await;
    };
    if !matches!(parsed.command, "describe" | "cluster-id" | "list-endpoints") || parsed.has("--node-id") {
        return Err(needs_broker());
    }
    let target = Target::new(controllers, config)?;
    fail_if_refused(&target.bootstrap, target.limit, console).await?;
    Ok(target.client())
}

pub fn needs_broker() -> Failure {
    Failure::Message(format!("{CONTROLLERS} only describes the cluster. Use --bootstrap-server for this command."))
}

/// The controllers or the brokers, whichever [`reach_either`] has connected to.
pub async fn describe_nodes(admin: &mut Admin, parsed: &Parsed) -> Result<DescribeClusterResponse, AdminError> {
    if parsed.has(CONTROLLERS) {
        admin.describe_controllers().await
    } else if parsed.has("--include-fenced-brokers") {
        admin.describe_all_brokers().await
    } else {
        admin.describe_cluster(false).await
    }
}
