//! Has the cluster validate a change, as far as Kafka's requests allow that. Changes nothing.

use vltava_client::admin::ConfigResourceType;
use vltava_client::{Admin, AdminError, ApiError};

use crate::apply::requests::{self, Outcomes};
use crate::failures::cannot;
use crate::forecast::Change;
use crate::groups::Group;
use crate::lookup;

/// Fails if the cluster would refuse the change, or if what it deletes does not exist.
pub async fn validate(admin: &mut Admin, change: &Change) -> anyhow::Result<()> {
    admin.restart_time_limit();
    match change {
        Change::Configs { kind, name, changes } => {
            let is_broker = matches!(kind, ConfigResourceType::Broker | ConfigResourceType::BrokerLogger);
            let broker = name.parse().ok().filter(|_| is_broker);
            let resources = vec![requests::changed_configs(*kind, name, changes)];
            only(requests::alter_configs(admin, broker, resources, true).await).map_err(cannot("change the configs"))
        }
        Change::Partitions { topic, count } => {
            let outcomes =
                requests::create_partitions(admin, vec![requests::new_partitions(topic, *count)], true).await;
            only(outcomes).map_err(cannot(format!("grow {topic}")))
        }
        Change::DeleteTopic(name) => lookup::partitions(admin, std::slice::from_ref(name)).await.map(drop),
        Change::DeleteGroup(name) => {
            let group = Group::describe(admin, name).await.map_err(cannot(format!("delete {name}")))?;
            anyhow::ensure!(group.members.is_empty(), "cannot delete {name}: it has members");
            Ok(())
        }
        Change::Quota { entity, limits } => {
            admin.alter_client_quotas(entity, limits, true).await.map_err(cannot("change quotas"))
        }
        _ => Ok(()),
    }
}

fn only(outcomes: Result<Outcomes, AdminError>) -> Result<(), AdminError> {
    Ok(outcomes?.into_values().collect::<Result<(), ApiError>>()?)
}
