//! Reads a label of the pod's node from the Kubernetes API. The downward API offers only the pod's own labels.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use vltava_cli::console::Console;
use vltava_host::fs;

use super::api::ApiServer;

const NEEDED_ROLE: &str = "a ClusterRole that allows `get` on `nodes`";

/// Omits the node's status, which lists all its images.
const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

#[derive(clap::Args)]
pub struct Arguments {
    /// The name of the node.
    #[arg(long)]
    node: String,
    /// The label whose value is the rack.
    #[arg(long)]
    label: String,
    /// The file to write.
    #[arg(long)]
    file: PathBuf,
    #[command(flatten)]
    api_server: ApiServer,
}

/// Fails if the node lacks the label, because a broker without a rack could share a zone with all other replicas.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let Arguments { node, label, file, api_server } = arguments;
    let described = api_server.get(&format!("nodes/{node}"), ONLY_METADATA, NEEDED_ROLE).await;
    let described = described.with_context(|| format!("cannot read the labels of node {node}"))?;
    let Some(rack) = described["metadata"]["labels"][label].as_str().filter(|rack| !rack.is_empty()) else {
        bail!("node {node} has no label {label}; label the node, or change the chart's rack.nodeLabel");
    };
    fs::write(file, rack).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(console.line(format_args!("node {node} is in rack {rack}"))?)
}
