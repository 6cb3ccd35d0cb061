//! The request for a node's history, which arrives in a tagged field of IncrementalAlterConfigs.

use vltava_acl::{Operation, Resource};
use vltava_admin_messages::history::{HISTORY, Page, Request, Subject};
use vltava_admin_messages::rpc::Service;
use vltava_peer::reports::Memory;

use super::any_node::{NodeRequest, User};

impl NodeRequest for Request {
    type Page = Page;
    const SERVICE: Service = HISTORY;
    const MEMORY: Memory = Memory::History;

    fn node(&self) -> Option<i32> {
        self.node
    }

    fn finish(&self, mut page: Page, user: &User, nodes: Vec<i32>) -> Page {
        page.series.retain(|series| is_visible(&series.subject, user));
        Page { nodes, ..page }
    }
}

/// As in `vltava clients`, a user without Describe on the cluster sees only the clients of their own principal.
fn is_visible(subject: &Subject, user: &User) -> bool {
    let needs_cluster = match &subject.client {
        Some(client) => subject.node.is_some() || client.user != user.principal.as_str(),
        None => subject.node.is_some() || (subject.topic.is_none() && subject.group.is_none()),
    };
    let resources = [
        subject.topic.as_deref().map(Resource::topic),
        subject.group.as_deref().map(Resource::group),
        needs_cluster.then_some(Resource::CLUSTER),
    ];
    resources.into_iter().flatten().all(|resource| user.may(Operation::Describe, resource))
}
