//! Reads the source's configs, ACLs and quotas.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use vltava_admin_messages::mirrors::Failure;
use vltava_client::admin::ConfigResourceType;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::security::{QuotaAlteration, check_acl};
use vltava_metadata::quotas::{EntityName, QuotaEntity, QuotaKey, QuotaValue, QuotaValues};
use vltava_protocol::make;
use vltava_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use vltava_protocol::messages::describe_client_quotas_response::EntityData;
use vltava_protocol::messages::describe_configs_request::DescribeConfigsResource;
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResult;
use vltava_protocol::messages::{
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeConfigsRequest, DescribeUserScramCredentialsRequest,
    ListConfigResourcesRequest,
};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use super::{Source, check};

/// The code that matches everything in each field of an ACL filter.
const ANY: i8 = 1;

impl Source {
    pub async fn configs(
        &mut self,
        broker: Option<i32>,
        resource_type: ConfigResourceType,
        names: &[&str],
    ) -> Result<Vec<DescribeConfigsResult>, Failure> {
        let resources = names.iter().map(|name| {
            let resource_type = resource_type as i8;
            let resource_name = (*name).into();
            make!(DescribeConfigsResource { resource_type, resource_name, configuration_keys: None })
        });
        let request = make!(DescribeConfigsRequest { resources: resources.collect() });
        Ok(self.call(broker, 4, &request).await?.results)
    }

    /// The groups that have configs, as far as the source can list them and lets the mirror's user do so.
    pub async fn configured_groups(&mut self) -> Result<Vec<String>, Failure> {
        if !self.supports(None, ApiKey::ListConfigResources, 1).await? {
            return Ok(vec![]);
        }
        let request = make!(ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group as i8] });
        let listed = self.call(None, 1, &request).await?.config_resources;
        Ok(listed.iter().map(|group| group.resource_name.to_string()).collect())
    }

    /// The users with SCRAM credentials.
    pub async fn users(&mut self) -> Result<Vec<String>, Failure> {
        let response = self.call(None, 0, &make!(DescribeUserScramCredentialsRequest { users: None })).await?;
        check(response.error_code, "Describe on the cluster")?;
        Ok(response.results.iter().map(|result| result.user.to_string()).collect())
    }

    /// `None` if the source has no authorizer. Adds a warning for each ACL that cannot exist here.
    pub async fn acls(&mut self, warnings: &mut Vec<String>) -> Result<Option<BTreeSet<AclBinding>>, Failure> {
        let request = make!(DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        });
        let response = self.call(None, 3, &request).await?;
        if response.error_code == ErrorCode::SecurityDisabled.code() {
            return Ok(None);
        }
        check(response.error_code, "Describe on the cluster")?;
        let mut acls = BTreeSet::new();
        for (resource, acl) in response.resources.iter().flat_map(|it| it.acls.iter().map(move |acl| (it, acl))) {
            let principal = &acl.principal;
            let name = &resource.resource_name;
            match binding(resource, acl).filter(|binding| check_acl(binding).is_ok()) {
                Some(binding) => _ = acls.insert(binding),
                None => warnings.push(format!("an ACL of {principal} on {name} is not copied: it is not valid here")),
            }
        }
        Ok(Some(acls))
    }

    /// Adds a warning for each quota that cannot exist here.
    pub async fn quotas(
        &mut self,
        here: &ClusterImage,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeMap<QuotaEntity, QuotaValues>, Failure> {
        let response = self.call(None, 1, &DescribeClientQuotasRequest::default()).await?;
        check(response.error_code, "DescribeConfigs on the cluster")?;
        let mut quotas: BTreeMap<QuotaEntity, QuotaValues> = BTreeMap::new();
        for entry in response.entries.iter().flatten() {
            let part = |kind: &str| entity_name(entry.entity.iter().find(|part| part.entity_type.as_str() == kind));
            let entity = QuotaEntity { user: part(QuotaEntity::USER), client_id: part(QuotaEntity::CLIENT_ID) };
            for quota in &entry.values {
                let value = QuotaValue(quota.value);
                let is_valid = |key: &QuotaKey| {
                    let alteration = QuotaAlteration { entity: entity.clone(), changes: [(*key, Some(value))].into() };
                    entity.parts().count() == entry.entity.len() && alteration.check().is_ok()
                };
                let reason = match QuotaKey::from_name(&quota.key).filter(is_valid) {
                    Some(key) if key.check_enabled(here).is_ok() => {
                        quotas.entry(entity.clone()).or_default().insert(key, value);
                        continue;
                    }
                    Some(_) => "it needs `vltava features upgrade`",
                    None => "mirrors copy only the quotas of users and client ids",
                };
                let names: Vec<_> =
                    entry.entity.iter().map(|part| part.entity_name.as_deref().unwrap_or("<default>")).collect();
                warnings.push(format!("quota {} of {} is not copied: {reason}", quota.key, names.join("/")));
            }
        }
        Ok(quotas)
    }
}

fn binding(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<AclBinding> {
    Some(AclBinding {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        pattern_type: PatternType::from_code(resource.pattern_type)?,
        resource_name: resource.resource_name.to_string(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: Operation::from_code(acl.operation)?,
        permission: Permission::from_code(acl.permission_type)?,
    })
}

fn entity_name(part: Option<&EntityData>) -> EntityName {
    match part.map(|part| &part.entity_name) {
        None => EntityName::Absent,
        Some(None) => EntityName::Default,
        Some(Some(name)) => EntityName::Named(name.to_string()),
    }
}
