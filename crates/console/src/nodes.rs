//! Asks every node for what only that node has recorded, through the user's pooled connections.
//!
//! The readers of `vltava_admin` open new connections. Pages ask every few seconds, and each login is in the audit log.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use vltava_admin::every_node::{Answers, Call, Question, unasked_nodes};
use vltava_admin::rpc::{Failure, Service, VERSION};
use vltava_client::ClientError;

use crate::Error;
use crate::cluster::Cluster;

/// A frozen node delays the answers of the others by this long.
const RELAY_TIMEOUT: Duration = Duration::from_secs(3);

struct Route<'a> {
    cluster: &'a Cluster,
    /// That of a live broker.
    address: Option<&'a str>,
}

/// Asks the live brokers, and then the nodes that their answers name.
pub async fn ask<Q: Question>(cluster: &Cluster, question: &Q) -> Result<Answers<Q::Page>, Error> {
    let live = cluster.layout(Some(Vec::new())).await?.brokers;
    let mut answers = Answers::new();
    let mut unasked: BTreeSet<i32> = live.keys().copied().collect();
    while !unasked.is_empty() {
        let mut reads = Vec::new();
        for id in unasked {
            let mut route = Route { cluster, address: live.get(&id).map(String::as_str) };
            reads.push(async move { (id, question.ask(id, &mut route).await) });
        }
        let pages = join_all(reads).await;
        answers.extend(pages);
        unasked = unasked_nodes::<Q>(&answers);
    }
    Ok(answers)
}

impl Call for Route<'_> {
    /// Asks a live broker itself, and otherwise through a relay, which also works if its advertised address is wrong.
    async fn call<P: DeserializeOwned>(
        &mut self,
        _: i32,
        service: Service,
        request: &(impl Serialize + Sync),
    ) -> Result<P, Failure> {
        let request = service.request(request);
        if let Some(address) = self.address
            && let Ok(response) = self.cluster.call(address, VERSION, &request).await
        {
            return service.decode(&response.unknown_tagged_fields)?;
        }
        let relayed = timeout(RELAY_TIMEOUT, self.cluster.call_any(VERSION, &request)).await;
        let response = relayed.map_err(|_| ClientError::TimedOut)?.map_err(|error| Failure::new(error.message))?;
        service.decode(&response.unknown_tagged_fields)?
    }
}
