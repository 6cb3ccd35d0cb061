//! Reads a label of the pod's node from the Kubernetes API. The downward API offers only the pod's own labels.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use hyper::body::Bytes;
use hyper::{Request, StatusCode, header};
use serde_json::Value;
use vltava_cli::console::Console;
use vltava_host::fs;
use vltava_security::http_client::HttpClient;
use vltava_security::tls::Connector;
use vltava_types::HostPort;

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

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
    /// A directory with a service account's `token`, and the API server's `ca.crt`.
    #[arg(long, value_name = "DIRECTORY")]
    credentials: PathBuf,
    /// The API server's host.
    #[arg(long, env = "KUBERNETES_SERVICE_HOST")]
    host: String,
    /// The API server's port.
    #[arg(long, env = "KUBERNETES_SERVICE_PORT")]
    port: u16,
}

/// Fails if the node lacks the label, because a broker without a rack could share a zone with all other replicas.
pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let Arguments { node, label, file, .. } = arguments;
    let described = read_node(arguments).await.with_context(|| format!("cannot read the labels of node {node}"))?;
    let Some(rack) = described["metadata"]["labels"][label].as_str().filter(|rack| !rack.is_empty()) else {
        bail!("node {node} has no label {label}; label the node, or change the chart's rack.nodeLabel");
    };
    fs::write(file, rack).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(console.line(format_args!("node {node} is in rack {rack}"))?)
}

async fn read_node(Arguments { node, credentials, host, port, .. }: &Arguments) -> anyhow::Result<Value> {
    let token = credentials.join("token");
    let token = fs::read(&token).with_context(|| format!("cannot read {}", token.display()))?;
    let tls = Connector::new(&|name| match name {
        "ssl.truststore.type" => Some("PEM".to_owned()),
        "ssl.truststore.location" => Some(credentials.join("ca.crt").display().to_string()),
        _ => None,
    })?;
    let request = Request::get(format!("https://{}/api/v1/nodes/{node}", HostPort::join(host, *port)))
        .header(header::AUTHORIZATION, format!("Bearer {}", String::from_utf8_lossy(&token).trim()))
        .header(header::ACCEPT, ONLY_METADATA)
        .body(Bytes::new())?;
    let response = HttpClient::new(TIMEOUT, MAX_RESPONSE_BYTES).with_tls(tls).send(request).await?;
    match response.status() {
        StatusCode::OK => Ok(vltava_json::from_slice(response.body())?),
        StatusCode::FORBIDDEN => bail!("the pod's service account needs a ClusterRole that allows `get` on `nodes`"),
        status => bail!("the API server answered {status}"),
    }
}
