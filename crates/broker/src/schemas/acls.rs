//! The ACLs of subjects. Kafka has no resource type for them, so they are ACLs on topic names, which every tool can manage.

use vltava_acl::{
    AclFilter, AclSet, Authorizer, Decision, Operation, PatternFilter, PatternType, Requester, Resource, ResourceType,
};

use crate::Broker;

/// What a request to the registry concerns.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    Registry,
    Subject(&'a str),
}

/// Whether the ACLs allow the operation. Allows nothing while they may be those from before the broker's restart.
#[must_use]
pub fn authorize(broker: &Broker, requester: Requester<'_>, operation: Operation, scope: Scope<'_>) -> bool {
    let Some(authorizer) = &broker.authorizer else { return true };
    broker.security.get().is_some() && decide(authorizer, &broker.image().acls, requester, operation, scope)
}

/// Whether changes go to the audit log.
#[must_use]
pub const fn is_audited(broker: &Broker) -> bool {
    broker.is_audited
}

/// `orders-value` has the ACLs of the topic `orders`, and those that name it literally. A prefix is matched against the
/// topic only: the owner of the topics `orders-*` has no rights on `orders`.
fn decide(
    authorizer: &Authorizer,
    acls: &AclSet,
    requester: Requester<'_>,
    operation: Operation,
    scope: Scope<'_>,
) -> bool {
    let Scope::Subject(subject) = scope else {
        return authorizer.decide(acls, requester, operation, Resource::CLUSTER).is_allowed();
    };
    let topic = vltava_types::topic_of_subject(subject).unwrap_or(subject);
    let inherited = authorizer.decide(acls, requester, operation, Resource::topic(topic));
    let literal = AclFilter {
        resource_type: Some(ResourceType::Topic),
        pattern_type: PatternFilter::Only(PatternType::Literal),
        resource_name: Some(subject.to_owned()),
        ..AclFilter::default()
    };
    if acls.matching(&literal).next().is_none() {
        return inherited.is_allowed();
    }
    let own: AclSet = acls.matching(&literal).cloned().collect();
    match (inherited, authorizer.decide(&own, requester, operation, Resource::topic(subject))) {
        (Decision::DeniedBy(_), _) | (_, Decision::DeniedBy(_)) => false,
        (Decision::AllowedBy(_), _) => true,
        (_, own) => own.is_allowed(),
    }
}
