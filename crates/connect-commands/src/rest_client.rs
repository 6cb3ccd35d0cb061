//! Requests to Connect's REST API, of our worker or of Kafka's.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::body::Bytes;
use hyper::{Method, Request, Uri, header};
use serde_json::Value;
use vltava_admin::units::Unit;
use vltava_cli::commands::quantity;
use vltava_security::http_client::HttpClient;

const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

#[derive(clap::Args)]
pub struct RestClient {
    /// The worker's REST API.
    #[arg(long, global = true, env = "VLTAVA_CONNECT_URL", default_value = "http://localhost:8083")]
    url: String,
    /// The login for basic authentication. Prefer the variable, which other users cannot see.
    #[arg(long, global = true, env = "VLTAVA_CONNECT_USER", hide_env_values = true, value_name = "USER:PASSWORD")]
    user: Option<String>,
    /// Give up after this many seconds.
    #[arg(long, global = true, default_value_t = 90, value_name = "SECONDS")]
    #[arg(value_parser = quantity::<u64>(Unit::SECONDS, 0))]
    timeout: u64,
}

impl RestClient {
    /// `path` holds unescaped segments. An empty response is null.
    pub async fn call(&self, method: Method, path: &[&str], body: Option<Value>) -> anyhow::Result<Value> {
        let escape = |segment: &&str| {
            form_urlencoded::byte_serialize(segment.as_bytes()).collect::<String>().replace('+', "%20")
        };
        let scheme = if self.url.contains("://") { "" } else { "http://" };
        let path: Vec<_> = path.iter().map(escape).collect();
        let uri = format!("{scheme}{}/{}", self.url.trim_end_matches('/'), path.join("/"));
        let uri: Uri = uri.parse().with_context(|| format!("{} is not a URL", self.url))?;
        ensure!(uri.scheme_str() == Some("http"), "--url must start with http://");
        let mut request = Request::builder().method(method).uri(uri).header(header::CONTENT_TYPE, "application/json");
        if let Some(user) = &self.user {
            request = request.header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(user)));
        }
        let request = request.body(Bytes::from(body.map(|body| body.to_string()).unwrap_or_default()))?;
        let response = HttpClient::new(Duration::from_secs(self.timeout), MAX_RESPONSE_BYTES).send(request).await;
        let response = response.with_context(|| format!("no Connect worker answered at {}", self.url))?;
        let status = response.status();
        let body = response.into_body();
        let json = if body.is_empty() { Ok(Value::Null) } else { vltava_json::from_slice::<Value>(&body) };
        match json {
            Ok(json) if status.is_success() => Ok(json),
            Ok(json) if json["message"].is_string() => {
                bail!("{} ({status})", json["message"].as_str().unwrap_or_default())
            }
            _ => bail!("{} answered {status}, and not as a Connect worker does", self.url),
        }
    }
}
