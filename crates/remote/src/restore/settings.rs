//! Restores a backup point's configs, ACLs, quotas and credentials, with the requests that an administrator would send.
//!
//! What this cluster already has is kept.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::time::Instant;
use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::tiering::Failure;
use vltava_admin_messages::tiering::restore::SettingsReport;
use vltava_metadata::controller::security::{QuotaAlteration, ScramAlteration};
use vltava_metadata::controller::{
    AlterConfigs, ConfigOperation, ControllerError, ControllerRequest, ControllerResponse,
};
use vltava_metadata::{ClusterImage, ConfigResource, MetadataRecord, codec};

use super::Restorer;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
const CHANGES_PER_REQUEST: usize = 10_000;

impl Restorer<'_> {
    pub async fn settings(
        &self,
        from: &str,
        time: i64,
        kind: Kind,
        is_dry_run: bool,
    ) -> Result<SettingsReport, Failure> {
        let saved = self.saved(self.source(from)?, time).await?;
        let records =
            STANDARD.decode(&saved.head.settings).ok().and_then(|it| codec::decode_records_strictly(&it).ok());
        let mut records = records.ok_or_else(|| Failure::new("the backup point is from a newer release"))?;
        records.retain(|record| Kind::of_metadata(record) == kind);
        let image = self.node.image();
        let saved_count = records.len();
        let differences = records.iter().filter_map(|record| difference(&image, record)).collect();
        records.retain(|record| !is_set(&image, record));
        let has_authorizer = self.node.config.values().text("authorizer.class.name").is_some();
        let mut report = SettingsReport {
            restored: records.len(),
            kept: saved_count - records.len(),
            is_ignored: kind == Kind::Acls && saved_count > 0 && !has_authorizer,
            differences,
            problems: vec![],
        };
        let requests = Vec::from_iter(records.chunks(CHANGES_PER_REQUEST).filter(|_| !is_dry_run).flat_map(requests));
        for request in requests {
            let response = self.node.controller.call(request, Instant::now() + CONTROLLER_TIMEOUT).await;
            let response = response.map_err(|_| Failure::retriable("the controller did not answer in time"))?;
            report.problems.extend(errors(response).into_iter().map(|error| error.message));
        }
        report.problems.dedup();
        Ok(report)
    }
}

fn is_set(image: &ClusterImage, record: &MetadataRecord) -> bool {
    match record {
        // A controller may have taken this default from its file, so the stricter value wins. An unset one is at least 1.
        MetadataRecord::Config { resource: resource @ ConfigResource::ClusterDefault, name, value }
            if name == "min.insync.replicas" =>
        {
            let number = |text: &str| text.trim().parse::<i32>().ok();
            image.config(resource, name).map_or(Some(1), number) >= value.as_deref().and_then(number)
        }
        MetadataRecord::Config { resource, name, .. } => {
            image.configs.get(resource).is_some_and(|it| it.contains_key(name))
        }
        MetadataRecord::Acl(acl) => image.acls.contains(acl),
        MetadataRecord::ScramCredential { user, .. } => image.scram_credentials.of_user(user).next().is_some(),
        MetadataRecord::ClientQuotas { entity, .. } => image.client_quotas.get(entity).is_some(),
        MetadataRecord::IpQuota(quota) => image.client_quotas.ip_rate(&quota.address).is_some(),
        _ => false,
    }
}

/// Names a setting that stays as it is here, although it had another value.
fn difference(image: &ClusterImage, record: &MetadataRecord) -> Option<String> {
    match record {
        MetadataRecord::Config { resource, name, value: Some(saved) } => {
            let own = image.config(resource, name).filter(|own| own != saved && is_set(image, record))?;
            Some(format!("{name} stays {own:.100}, and was {saved:.100}"))
        }
        MetadataRecord::ScramCredential { user, mechanism, credential } => {
            let differs = is_set(image, record) && image.scram_credentials.get(user, *mechanism) != credential.as_ref();
            differs.then(|| format!("{user} keeps the credentials that it has here"))
        }
        MetadataRecord::ClientQuotas { entity, values } => {
            image.client_quotas.get(entity).filter(|own| *own != values)?;
            let parts =
                Vec::from_iter(entity.parts().map(|(kind, name)| format!("{kind} {}", name.unwrap_or("<default>"))));
            Some(format!("{} keeps the quotas that it has here", parts.join(", ")))
        }
        _ => None,
    }
}

fn requests(records: &[MetadataRecord]) -> Vec<ControllerRequest> {
    let mut configs = BTreeMap::<_, Vec<_>>::new();
    let mut users = BTreeMap::<_, Vec<_>>::new();
    let mut acls = vec![];
    let mut alterations = vec![];
    let mut quotas = vec![];
    for record in records.iter().cloned() {
        match record {
            MetadataRecord::Config { resource, name, value: Some(value) } => {
                configs.entry(resource).or_default().push(ConfigOperation::Set { name, value });
            }
            MetadataRecord::Acl(acl) => acls.push(acl),
            // One request may name a user only once.
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                users.entry(mechanism.code()).or_default().push(ScramAlteration {
                    user,
                    mechanism: Some(mechanism),
                    credential,
                });
            }
            MetadataRecord::ClientQuotas { entity, values } => {
                let changes = values.into_iter().map(|(key, value)| (key, Some(value))).collect();
                alterations.push(QuotaAlteration { entity, changes });
            }
            MetadataRecord::IpQuota(quota) => quotas.push(quota),
            _ => {}
        }
    }
    let resources = Vec::from_iter(configs);
    let validate_only = false;
    let requests = [
        (!resources.is_empty()).then_some(ControllerRequest::AlterConfigs(AlterConfigs {
            resources,
            replace_all: false,
            validate_only,
        })),
        (!acls.is_empty()).then_some(ControllerRequest::CreateAcls(acls)),
        (!alterations.is_empty()).then_some(ControllerRequest::AlterClientQuotas { alterations, validate_only }),
        (!quotas.is_empty()).then_some(ControllerRequest::AlterIpQuotas { quotas, validate_only }),
    ];
    requests.into_iter().flatten().chain(users.into_values().map(ControllerRequest::AlterScramCredentials)).collect()
}

fn errors(response: ControllerResponse) -> Vec<ControllerError> {
    let results = match response {
        ControllerResponse::AlterConfigs(results) => Ok(results.into_iter().map(|(_, result)| result).collect()),
        ControllerResponse::CreateAcls(decided)
        | ControllerResponse::AlterClientQuotas(decided)
        | ControllerResponse::AlterIpQuotas(decided) => decided.map(|(_, results)| results),
        ControllerResponse::AlterScramCredentials(decided) => {
            decided.map(|(_, results)| results.into_iter().map(|(_, result)| result).collect())
        }
        other => unreachable!("the controller answered another request: {other:?}"),
    };
    results.map_or_else(|error| vec![error], |results: Vec<_>| results.into_iter().filter_map(Result::err).collect())
}
