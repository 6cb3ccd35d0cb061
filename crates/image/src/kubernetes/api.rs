//! Reads one object from the Kubernetes API, as the pod's service account.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use hyper::body::Bytes;
use hyper::{Request, StatusCode, header};
use serde_json::Value;
use vltava_host::fs;
use vltava_security::http_client::HttpClient;
use vltava_security::tls::Connector;
use vltava_types::HostPort;

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The context of an error that may pass by itself.
#[derive(Debug)]
pub struct Unavailable;

impl fmt::Display for Unavailable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the API server is unavailable")
    }
}

#[derive(clap::Args)]
pub struct ApiServer {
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

impl ApiServer {
    /// `path` follows `/api/v1/`. The error for a refusal names `needed_role`.
    pub async fn get(&self, path: &str, media_types: &str, needed_role: &str) -> anyhow::Result<Value> {
        let token = self.credentials.join("token");
        let token = fs::read(&token).with_context(|| format!("cannot read {}", token.display()))?;
        let tls = Connector::new(&|name| match name {
            "ssl.truststore.type" => Some("PEM".to_owned()),
            "ssl.truststore.location" => Some(self.credentials.join("ca.crt").display().to_string()),
            _ => None,
        })?;
        let request = Request::get(format!("https://{}/api/v1/{path}", HostPort::join(&self.host, self.port)))
            .header(header::AUTHORIZATION, format!("Bearer {}", String::from_utf8_lossy(&token).trim()))
            .header(header::ACCEPT, media_types)
            .body(Bytes::new())?;
        let response = HttpClient::new(TIMEOUT, MAX_RESPONSE_BYTES).with_tls(tls).send(request).await;
        let response = response.context(Unavailable)?;
        match response.status() {
            StatusCode::OK => Ok(vltava_json::from_slice(response.body())?),
            StatusCode::FORBIDDEN => bail!("the pod's service account needs {needed_role}"),
            status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                Err(anyhow!("it answered {status}").context(Unavailable))
            }
            status => bail!("the API server answered {status}"),
        }
    }
}
