//! Answers a request for what one node remembers: its events or its history.
//!
//! The node may be another one, which knows nothing of the user. This broker applies the user's permissions to its answer.

use std::net::IpAddr;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use vltava_acl::{Operation, Requester, Resource};
use vltava_admin_messages::rpc::{Failure, Service, to_json};
use vltava_host::task;
use vltava_metadata::ClusterImage;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress};
use vltava_peer::reports::Memory;
use vltava_protocol::messages::TaggedFields;
use vltava_security::Principal;
use vltava_types::BrokerId;

use crate::Broker;
use crate::api::request::access::AccessContext;

/// Anyone may send the request, and decoded JSON is many times larger.
const MAX_REQUEST_BYTES: usize = 8 << 10;

pub trait NodeRequest: Serialize + DeserializeOwned + Send + 'static {
    type Page: Serialize + DeserializeOwned;
    const SERVICE: Service;
    const MEMORY: Memory;

    /// The node to ask. Without one, this broker answers for itself.
    fn node(&self) -> Option<i32>;

    /// Leaves out what the user may not see, and adds the ids of all nodes.
    fn finish(&self, page: Self::Page, user: &User, nodes: Vec<i32>) -> Self::Page;
}

/// The sender of a request, away from its connection.
pub struct User {
    pub principal: Principal,
    address: IpAddr,
    broker: Arc<Broker>,
    image: Arc<ClusterImage>,
}

impl User {
    pub fn of(context: &AccessContext<'_>) -> Self {
        Self {
            principal: context.principal.clone(),
            address: context.connection.peer.ip(),
            broker: Arc::clone(context.broker),
            image: context.broker.image(),
        }
    }

    pub fn is_restricted(&self) -> bool {
        self.broker.authorizer.is_some()
    }

    pub fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let requester = Requester { principal: self.principal.as_str(), address: self.address };
        let authorizer = self.broker.authorizer.as_ref();
        authorizer.is_none_or(|it| it.decide(&self.image.acls, requester, operation, resource).is_allowed())
    }
}

pub async fn handle<R: NodeRequest>(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    respond::<R>(context, fields).await.unwrap_or_else(|failure| R::SERVICE.encode(&Err::<(), _>(failure)))
}

async fn respond<R: NodeRequest>(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<TaggedFields, Failure> {
    if fields.iter().any(|field| field.data().len() > MAX_REQUEST_BYTES) {
        return Err(Failure::new(format!("the request is larger than {MAX_REQUEST_BYTES} bytes")));
    }
    let request: R = R::SERVICE.decode(fields)?;
    let json = to_json(&request);
    let mut relayed = None;
    if let Some(id) = request.node().map(BrokerId).filter(|id| *id != context.broker.node_id) {
        let address = address(context, id)?;
        let answer = vltava_peer::reports::recall(&address, R::MEMORY, json.clone(), FIRST_CALL_TIMEOUT).await;
        relayed = Some(answer.map_err(|error| Failure::new(error.to_string()))?.ok_or(R::SERVICE.unsupported())?);
    }
    // Limits how many of these requests compute at once.
    context.budget.take_thread().await;
    let user = User::of(context);
    task::blocking(move || {
        let answer = relayed.or_else(|| R::MEMORY.ask(&**user.broker.reporter.get()?, &json));
        let answer = R::SERVICE.wrap(answer.ok_or(R::SERVICE.unsupported())?);
        let page = R::SERVICE.decode::<Result<R::Page, Failure>>(&answer)??;
        let voters = user.broker.controller.voters().endpoints.into_keys();
        let nodes = voters.chain(user.image.brokers.keys().copied()).map(BrokerId::value).collect();
        Ok(R::SERVICE.encode(&Ok::<_, Failure>(request.finish(page, &user, nodes))))
    })
    .await
}

fn address(context: &AccessContext<'_>, id: BrokerId) -> Result<NodeAddress, Failure> {
    let voter = context.broker.controller.voters().endpoints.remove(&id);
    let endpoint = voter.or_else(|| Some(context.image.broker(id)?.peer.clone()));
    Ok(NodeAddress::new(id, &endpoint.ok_or_else(|| Failure::new(format!("there is no node {id}")))?))
}
