//! Client quotas (KIP-546).

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use vltava_protocol::messages::describe_client_quotas_request::ComponentData;
use vltava_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::{Admin, AdminError, To, check_error};
use crate::ClientError;

const QUOTAS_VERSION: i16 = 1;

/// The entity of a quota: a name for each entity type (`user`, `client-id` or `ip`). `None` is the type's default.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// Which names of an entity type a filter selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    Name(String),
    Default,
    /// Every name, and the default.
    Any,
}

impl Admin {
    /// The quotas of the entities that match for every entity type in `filter`, by key. If `strict`, an entity must have
    /// no other type.
    pub async fn describe_client_quotas(
        &mut self,
        filter: &[(&str, QuotaMatch)],
        strict: bool,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, AdminError> {
        let components = filter.iter().map(|(entity_type, wanted)| {
            let (match_type, match_) = match wanted {
                QuotaMatch::Name(name) => (0, Some(name.as_str().into())),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };
            make!(ComponentData { entity_type: (*entity_type).into(), match_type, match_ })
        });
        let request = make!(DescribeClientQuotasRequest { components: components.collect(), strict });
        let response = self.call(To::Any, QUOTAS_VERSION, &request, |response| check_error!(response)).await?;
        let entries = response.entries.iter().flatten().map(|entry| {
            let parts = entry.entity.iter();
            let entity = parts.map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(Into::into)));
            (entity.collect(), entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect())
        });
        Ok(entries.collect())
    }

    /// Sets quotas of one entity, all or none. A value of `None` removes a quota.
    pub async fn alter_client_quotas(
        &mut self,
        entity: &QuotaEntity,
        changes: &[(String, Option<f64>)],
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let entity = entity.iter().map(|(entity_type, name)| {
            make!(EntityData { entity_type: entity_type.as_str().into(), entity_name: name.as_deref().map(Into::into) })
        });
        let ops = changes.iter().map(|(key, value)| {
            make!(OpData { key: key.as_str().into(), value: value.unwrap_or_default(), remove: value.is_none() })
        });
        let entries = vec![make!(EntryData { entity: entity.collect(), ops: ops.collect() })];
        let request = make!(AlterClientQuotasRequest { entries, validate_only });
        let response = self.call(To::Any, QUOTAS_VERSION, &request, |_| Ok(())).await?;
        let entry = response.entries.first().ok_or(ClientError::Incomplete)?;
        Ok(check_error!(entry)?)
    }
}
