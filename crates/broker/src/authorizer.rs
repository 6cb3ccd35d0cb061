//! Reads the authorizer's settings.

use vltava_acl::Authorizer;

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
