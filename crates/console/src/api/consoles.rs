//! Where the brokers serve their consoles, so that a page can offer another one when its own broker dies.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures::future::join_all;
use serde_json::{Value, json};
use vltava_acl::Operation;
use vltava_client::admin::ConfigResourceType;
use vltava_types::HostPort;

use super::{Reply, configs};
use crate::Shared;
use crate::cluster::{Cluster, may};
use crate::sessions::User;

/// The brokers that have answered. `url` is null for one without a console that the browser could reach.
pub async fn list(State(shared): State<Arc<Shared>>, User { cluster, .. }: User) -> Reply {
    if !may(&cluster.describe().await?, Operation::DescribeConfigs) {
        return Ok(Json(json!({ "consoles": [] })));
    }
    let own_host = HostPort::parse(&shared.access()?.bootstrap).map(|own| own.host);
    let layout = cluster.layout(Some(Vec::new())).await?;
    let mut reads = Vec::new();
    for (id, address) in &layout.brokers {
        reads.push(describe(&cluster, *id, address, own_host.as_deref()));
    }
    let consoles = join_all(reads).await;
    Ok(Json(json!({ "consoles": Vec::from_iter(consoles.into_iter().flatten()) })))
}

async fn describe(cluster: &Cluster, id: i32, address: &str, own_host: Option<&str>) -> Option<Value> {
    let configs = configs::values(cluster, Some(address), ConfigResourceType::Broker, &id.to_string()).await.ok()?;
    Some(json!({ "id": id, "url": url(&configs, &HostPort::parse(address)?, own_host) }))
}

/// `own_host` is the advertised host of the broker that serves this console.
fn url(configs: &BTreeMap<String, String>, advertised: &HostPort, own_host: Option<&str>) -> Option<String> {
    let listener = |name: &str| HostPort::parse(configs.get(name)?);
    let enable = configs.get("vltava.console.enable")?.as_str();
    let (scheme, bound) = match (listener("vltava.console.https.listener"), listener("vltava.http.listener")) {
        _ if enable == "false" => return None,
        (Some(https), _) => ("https", https),
        (None, Some(http)) if enable == "true" || http.is_loopback() => ("http", http),
        (None, _) => return None,
    };
    let is_on_this_machine = advertised.is_loopback() || own_host == Some(advertised.host.as_str());
    if bound.port == 0 || (bound.is_loopback() && !is_on_this_machine) {
        return None;
    }
    let host = if bound.is_wildcard() { &advertised.host } else { &bound.host };
    Some(format!("{scheme}://{}/", HostPort::join(host, bound.port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_console_that_the_browser_can_reach_is_offered() {
        for (enable, http, https, advertised, expected) in [
            ("auto", "127.0.0.1:9099", "", "127.0.0.1:9093", Some("http://127.0.0.1:9099/")),
            ("auto", "localhost:9645", "", "own:9093", Some("http://localhost:9645/")),
            ("auto", "localhost:9644", "", "other:9092", None),
            ("auto", "0.0.0.0:9644", "", "other:9092", None),
            ("true", "0.0.0.0:9644", "", "other:9092", Some("http://other:9644/")),
            ("auto", "localhost:9644", ":9645", "[2001:db8::1]:9092", Some("https://[2001:db8::1]:9645/")),
            ("false", "localhost:9644", ":9645", "own:9092", None),
        ] {
            let configs = [
                ("vltava.console.enable", enable),
                ("vltava.http.listener", http),
                ("vltava.console.https.listener", https),
            ];
            let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let found = url(&configs, &HostPort::parse(advertised).unwrap(), Some("own"));
            assert_eq!(found.as_deref(), expected, "{enable} {http} {https} {advertised}");
        }
    }
}
