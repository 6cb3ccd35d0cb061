//! Runs the schema registry beside a broker. Every broker has one, for validation; it serves HTTP only with a listener.
//!
//! The registry reaches `_schemas` over the listener for nodes. This module connects it to the broker through the
//! registry's `Host` and the broker's `schemas::Catalog`, so the broker and the simulator compile no schema library.
//! `separate` runs the same registry with another `Host`.

mod host;
mod identity;
pub mod separate;

use std::sync::Arc;

use tracing::{info, warn};
use vltava_broker::config::{BrokerConfig, SchemaRegistryListener};
use vltava_broker::lifecycle::BrokerState;
use vltava_broker::schemas;
use vltava_host::net::TcpListener;
use vltava_host::task;
use vltava_node::Node;
use vltava_registry::{Listener, Registry};

use host::{BrokerHost, RegistryCatalog};

pub struct Bound {
    socket: TcpListener,
    settings: SchemaRegistryListener,
}

/// Binds the listener, and records the outcome in `config`. A port in use is no reason to keep a broker from starting.
pub async fn bind(config: &mut BrokerConfig) -> anyhow::Result<Option<Bound>> {
    let Some(mut settings) = config.schema_registry().map_err(anyhow::Error::msg)? else { return Ok(None) };
    let address = &mut settings.address;
    let bound = match crate::http::bind(address).await {
        Ok(socket) => {
            address.port = socket.local_addr()?.port();
            info!("schema registry at {}, secured like listener {}", url(&settings), settings.secured_as.name);
            Some(Bound { socket, settings })
        }
        Err(error) => {
            warn!("the schema registry is not served at {address} ({error}): change vltava.schema.registry.listener");
            None
        }
    };
    config.set_schema_registry(bound.as_ref().map(|bound| &bound.settings));
    Ok(bound)
}

/// `None` on a node that is only a controller.
pub fn start(node: &Node, bound: Option<Bound>) -> Option<Registry> {
    let (broker, mut state) = node.broker()?;
    let registry = Registry::new(Arc::new(BrokerHost(Arc::downgrade(broker))));
    schemas::install(broker, Arc::new(RegistryCatalog(registry.clone())));
    if let Some(Bound { socket, settings }) = bound {
        let secured = node.security().listener(&settings.secured_as.name).expect("every client listener is loaded");
        let listener = Listener { socket, tls: secured.tls().cloned(), sasl: secured.sasl().cloned() };
        let registry = registry.clone();
        let opened = node.opened();
        task::spawn(task::critical("schema registry", async move {
            // Until then, the users and ACLs may be those from before the restart.
            opened.await;
            tokio::select! {
                biased;
                _ = state.wait_for(|state| *state == BrokerState::Stopped) => {}
                () = registry.serve(listener) => {}
            }
        }));
    }
    Some(registry)
}

/// Where a client on this machine reaches the listener.
pub fn url(settings: &SchemaRegistryListener) -> String {
    let is_tls = settings.secured_as.security_protocol.uses_tls();
    let mut address = settings.address.clone();
    match address.host.as_str() {
        "" | "0.0.0.0" => address.host = "127.0.0.1".to_owned(),
        "::" => address.host = "::1".to_owned(),
        _ => {}
    }
    format!("{}://{address}", if is_tls { "https" } else { "http" })
}
