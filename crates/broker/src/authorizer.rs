//! The authorizer of a node, which may have none.

use vltava_acl::{AclSet, Authorizer, Operation, Requester, Resource};

use crate::config::BrokerConfig;

/// The authorizer that the settings ask for. Reading them has already rejected classes that are not supported.
pub(crate) fn configured_authorizer(config: &BrokerConfig) -> Option<Authorizer> {
    let setting = |name: &str| config.properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    setting("authorizer.class.name")?;
    let super_users = setting("super.users").unwrap_or_default();
    Some(Authorizer {
        super_users: super_users.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::to_owned).collect(),
        allow_everyone_if_no_acl_found: setting("allow.everyone.if.no.acl.found")
            .is_some_and(|value| value.eq_ignore_ascii_case("true")),
    })
}

/// The value of an `authorized_operations` field. Without an authorizer, everything is allowed.
pub(crate) fn authorized_operations(
    authorizer: Option<&Authorizer>,
    acls: &AclSet,
    requester: Requester<'_>,
    resource: Resource<'_>,
) -> i32 {
    match authorizer {
        Some(authorizer) => authorizer.authorized_operations(acls, requester, resource),
        None => Operation::bit_field(resource.resource_type.operations().iter().copied()),
    }
}
