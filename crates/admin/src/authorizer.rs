//! The settings with which a broker decides on ACLs.

use anyhow::{Context as _, ensure};
use vltava_acl::{AclFilter, Authorizer};
use vltava_client::admin::ConfigResourceType;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use crate::failures::cannot;

/// Those of `broker`, or of the first.
pub async fn read(admin: &mut Admin, broker: Option<i32>) -> anyhow::Result<Authorizer> {
    let broker = match broker {
        Some(broker) => broker,
        None => {
            let brokers = admin.describe_cluster(false).await.map_err(cannot("list brokers"))?.brokers;
            brokers.iter().map(|broker| broker.broker_id).min().context("the cluster has no broker")?
        }
    };
    let what = format!("read the configs of broker {broker}");
    let results = admin.describe_configs(Some(broker), &[(ConfigResourceType::Broker, broker.to_string())]).await;
    let result = results.map_err(cannot(&what))?.pop().with_context(|| format!("cannot {what}"))?;
    ApiError::check(result.error_code, result.error_message.as_ref()).map_err(|error| cannot(&what)(error.into()))?;
    let value = |name: &str| {
        let config = result.configs.iter().find(|config| config.name.as_str() == name);
        ensure!(!config.is_some_and(|config| config.is_sensitive), "broker {broker} does not reveal {name}");
        Ok(config.and_then(|config| config.value.as_deref()).unwrap_or_default())
    };
    let super_users = value("super.users")?.split(';').map(str::trim).filter(|user| !user.is_empty());
    Ok(Authorizer {
        super_users: super_users.map(str::to_owned).collect(),
        allow_everyone_if_no_acl_found: value("allow.everyone.if.no.acl.found")?.trim().eq_ignore_ascii_case("true"),
    })
}

/// Whether the caller is known to see every topic. ACLs can hide topics from all but a super user.
pub(crate) async fn shows_all_topics(admin: &mut Admin, caller: Option<&str>) -> bool {
    let acls = admin.describe_acls(&AclFilter::default()).await;
    if matches!(acls, Err(AdminError::Api(error)) if error.code == ErrorCode::SecurityDisabled) {
        return true;
    }
    let authorizer = read(admin, None).await.unwrap_or_default();
    caller.is_some_and(|caller| authorizer.super_users.contains(caller))
}
