//! Asks every node of a cluster for what only it remembers: its events or its history.
//! Its types are not a stable interface.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use vltava_admin_messages::rpc::Service;
use vltava_client::{Admin, ClientError};

use crate::rpc::{Failure, LOCAL_TIMEOUT, VERSION};

/// The page of each node, or why there is none.
pub type Answers<P> = BTreeMap<i32, Result<P, Failure>>;

/// A request that each node answers in pages.
pub trait Question: Sync {
    type Page: Send;
    const SERVICE: Service;

    /// Reads and joins the pages of one node.
    fn ask(&self, id: i32, route: &mut impl Call) -> impl Future<Output = Result<Self::Page, Failure>> + Send;

    /// The nodes that the answering broker knows of.
    fn nodes(page: &Self::Page) -> &[i32];
}

/// A way to reach a node.
pub trait Call: Send {
    /// `request` must name the node, since a broker may relay it.
    fn call<P: DeserializeOwned>(
        &mut self,
        id: i32,
        service: Service,
        request: &(impl Serialize + Sync),
    ) -> impl Future<Output = Result<P, Failure>> + Send;
}

pub(crate) struct Nodes {
    admin: Admin,
    /// Each is kept while it works, so that asking again opens no new connections.
    routes: BTreeMap<i32, Route>,
}

struct Route {
    admin: Admin,
    /// Whether another broker relays the requests.
    is_relayed: bool,
}

impl Nodes {
    pub const fn new(admin: Admin) -> Self {
        Self { admin, routes: BTreeMap::new() }
    }

    pub async fn ask<Q: Question>(&mut self, question: &Q) -> Result<Answers<Q::Page>, Failure> {
        let metadata = timeout(LOCAL_TIMEOUT, self.admin.client().metadata(Some(&[]), false)).await;
        let metadata =
            metadata.unwrap_or(Err(ClientError::TimedOut)).inspect_err(|_| self.admin.client().ask_another());
        let live: BTreeSet<i32> = metadata?.brokers.iter().map(|broker| broker.node_id).collect();
        let mut answers = Answers::new();
        let mut unasked = live.clone();
        while !unasked.is_empty() {
            let mut reads = vec![];
            for &id in &unasked {
                let new = || Route { admin: self.admin.fork(), is_relayed: !live.contains(&id) };
                let route = self.routes.remove(&id).unwrap_or_else(new);
                reads.push(ask_node(question, id, route, self.admin.fork()));
            }
            for (id, route, answer) in join_all(reads).await {
                if answer.is_ok() {
                    self.routes.insert(id, route);
                }
                answers.insert(id, answer);
            }
            unasked = unasked_nodes::<Q>(&answers);
        }
        Ok(answers)
    }
}

impl Call for Route {
    async fn call<P: DeserializeOwned>(
        &mut self,
        id: i32,
        service: Service,
        request: &(impl Serialize + Sync),
    ) -> Result<P, Failure> {
        let request = service.request(request);
        let is_relayed = self.is_relayed;
        let client = self.admin.client();
        let call = async {
            if is_relayed {
                client.call_any(VERSION, &request).await
            } else {
                client.call_broker(id, VERSION, &request).await
            }
        };
        let response = timeout(LOCAL_TIMEOUT, call).await.unwrap_or(Err(ClientError::TimedOut))?;
        service.decode(&response.unknown_tagged_fields)?
    }
}

/// The nodes that only the answers name: the controllers, and the brokers that are down.
#[must_use]
pub fn unasked_nodes<Q: Question>(answers: &Answers<Q::Page>) -> BTreeSet<i32> {
    let named = answers.values().flatten().flat_map(Q::nodes);
    named.copied().filter(|id| !answers.contains_key(id)).collect()
}

/// The pages, and why each other node has none. Fails if no node has answered, with `unsupported` if none could.
pub(crate) fn split<P>(
    answers: Answers<P>,
    service: Service,
    unsupported: &str,
) -> Result<(Vec<P>, BTreeMap<i32, String>), Failure> {
    if answers.values().all(Result::is_err) {
        let mut failures = answers.into_values().filter_map(Result::err);
        return Err(failures.find(|it| *it != service.unsupported()).unwrap_or_else(|| Failure::new(unsupported)));
    }
    let mut pages = vec![];
    let mut missing = BTreeMap::new();
    for (id, answer) in answers {
        match answer {
            Ok(page) => pages.push(page),
            Err(failure) if failure == service.unsupported() => {
                missing.insert(id, "it, or the broker that relays to it, runs an earlier release".to_owned());
            }
            Err(failure) => _ = missing.insert(id, format!("it did not answer ({failure})")),
        }
    }
    Ok((pages, missing))
}

/// Asks a live broker itself, and otherwise through a relay, which also works if its advertised address is wrong.
async fn ask_node<Q: Question>(
    question: &Q,
    id: i32,
    mut route: Route,
    relay: Admin,
) -> (i32, Route, Result<Q::Page, Failure>) {
    let mut answer = question.ask(id, &mut route).await;
    if !route.is_relayed && answer.as_ref().is_err_and(|failure| *failure != Q::SERVICE.unsupported()) {
        route = Route { admin: relay, is_relayed: true };
        answer = question.ask(id, &mut route).await;
    }
    (id, route, answer)
}
