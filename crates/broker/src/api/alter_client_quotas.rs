//! AlterClientQuotas: sets and removes quotas of users, client ids and addresses (KIP-546). A quota that brokers would
//! not enforce is refused.

mod ips;

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::Operation;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::security::{MAX_CHANGES_PER_REQUEST, QuotaAlteration, check_count};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::quotas::{EntityName, QuotaEntity, QuotaKey, QuotaValue};
use vltava_protocol::make;
use vltava_protocol::messages::alter_client_quotas_request::{EntryData, OpData};
use vltava_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse, alter_client_quotas_response};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::describe_client_quotas::IP;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::change::{Change, QUOTAS_CHANGED};
use crate::api::request::refused::{error_fields, refuse};
use crate::api::request::security_changes::{decide, merge};

/// An entity as the request names it: a name, or `None` for the default, by entity type.
type Parts<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// A denial lists the parts of each entity by type, as every response of the handler does.
pub const ACCESS: Access<AlterClientQuotasRequest> = Access::cluster(Operation::AlterConfigs)
    .denied_with(|_, request, code| fail(&request, refuse(code, "")))
    .audited(changes);

pub async fn handle(context: &AccessContext<'_>, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    if let Err(error) = check_count(request.entries.len(), MAX_CHANGES_PER_REQUEST, "quota entities") {
        return fail(&request, error);
    }
    let mut by_entity = BTreeMap::new();
    for entry in &request.entries {
        by_entity
            .entry(parts(entry))
            .and_modify(|item| *item = Err(invalid("Ignoring duplicate entity")))
            .or_insert(Ok(&entry.ops[..]));
    }
    let (of_ips, of_clients): (Vec<_>, Vec<_>) = by_entity.into_iter().partition(|(parts, _)| parts.contains_key(IP));
    let items: Vec<_> =
        of_clients.iter().map(|(parts, operations)| read(&context.image, parts, operations.clone()?)).collect();
    let mut results = alter(context, &items, request.validate_only).await;
    if !of_ips.is_empty() {
        let items = of_ips.iter().map(|(parts, operations)| ips::read(parts, operations.clone()?)).collect();
        results.extend(ips::alter(context, items, request.validate_only).await);
    }
    let entries = of_clients.iter().chain(&of_ips).zip(&results).map(|((parts, _), result)| write(parts, result));
    make!(AlterClientQuotasResponse { entries: entries.collect() })
}

fn fail(request: &AlterClientQuotasRequest, error: ControllerError) -> AlterClientQuotasResponse {
    let result = Err(error);
    let entries = request.entries.iter().map(|entry| write(&parts(entry), &result));
    make!(AlterClientQuotasResponse { entries: entries.collect() })
}

async fn alter(
    context: &AccessContext<'_>,
    items: &[Result<QuotaAlteration, ControllerError>],
    validate_only: bool,
) -> Vec<Result<(), ControllerError>> {
    let alterations: Vec<_> = items.iter().flatten().cloned().collect();
    let decided = decide(
        context,
        ControllerRequest::AlterClientQuotas { alterations: alterations.clone(), validate_only },
        |response| if let ControllerResponse::AlterClientQuotas(answer) = response { Some(answer) } else { None },
        |image, results| {
            validate_only || alterations.iter().zip(results).all(|(it, result)| result.is_err() || shows(image, it))
        },
    );
    merge(items, decided.await)
}

fn shows(image: &ClusterImage, alteration: &QuotaAlteration) -> bool {
    let stored = image.client_quotas.get(&alteration.entity);
    alteration.changes.iter().all(|(key, value)| stored.and_then(|stored| stored.get(key)) == value.as_ref())
}

/// For example `set producer_byte_rate=1024 for the default client-id, user alice`.
fn changes(
    context: &RequestContext<'_>,
    request: &AlterClientQuotasRequest,
    response: &AlterClientQuotasResponse,
) -> Vec<Change> {
    let codes = response.entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()));
        (parts.collect::<Parts<'_>>(), entry.error_code)
    });
    let codes: BTreeMap<_, _> = codes.collect();
    let changes = request.entries.iter().filter(|_| !request.validate_only).filter_map(|entry| {
        let parts = parts(entry);
        let operations =
            entry.ops.iter().map(
                |OpData { key, value, remove, .. }| {
                    if *remove { format!("remove {key}") } else { format!("set {key}={value}") }
                },
            );
        let operations = operations.collect::<Vec<_>>().join(", ");
        let names = parts
            .iter()
            .map(|(kind, name)| name.map_or(format!("the default {kind}"), |name| format!("{kind} {name}")));
        let description = format!("{operations} for {}", names.collect::<Vec<_>>().join(", "));
        let change = Change::new(QUOTAS_CHANGED, description, *codes.get(&parts)?);
        Some(entry.ops.iter().fold(change, |change, operation| {
            let before = stored(&context.image, &parts, operation);
            let [before, after] = [before, (!operation.remove).then_some(operation.value)]
                .map(|value| Some(value.map_or("none".to_owned(), |value| value.to_string())));
            change.with_value(&operation.key, before, after)
        }))
    });
    changes.collect()
}

/// The quota that an operation is about.
fn stored(image: &ClusterImage, parts: &Parts<'_>, operation: &OpData) -> Option<f64> {
    let operations = std::slice::from_ref(operation);
    if parts.contains_key(IP) {
        return image.client_quotas.ip_rate(&ips::read(parts, operations).ok()??.address).map(f64::from);
    }
    let values = image.client_quotas.get(&read(image, parts, operations).ok()?.entity)?;
    values.get(&QuotaKey::from_name(&operation.key)?).map(|value| value.0)
}

fn parts(entry: &EntryData) -> Parts<'_> {
    entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect()
}

fn read(image: &ClusterImage, parts: &Parts<'_>, operations: &[OpData]) -> Result<QuotaAlteration, ControllerError> {
    let mut entity = QuotaEntity { user: EntityName::Absent, client_id: EntityName::Absent };
    for (kind, name) in parts {
        let name = name.map_or(EntityName::Default, |name| EntityName::Named(name.to_owned()));
        match *kind {
            QuotaEntity::USER => entity.user = name,
            QuotaEntity::CLIENT_ID => entity.client_id = name,
            other => return Err(invalid(format!("Unhandled client quota entity type: {other}"))),
        }
    }
    check_distinct(operations)?;
    let mut changes = BTreeMap::new();
    for operation in operations {
        let name = operation.key.as_str();
        match QuotaKey::from_name(name) {
            Some(key) => match key.check_enabled(image) {
                Ok(()) => _ = changes.insert(key, (!operation.remove).then_some(QuotaValue(operation.value))),
                Err(_) if operation.remove => {}
                Err(error) => return Err(error),
            },
            // As in Kafka, removing a quota that is not set succeeds, whatever its key.
            None if operation.remove => {}
            None => return Err(invalid(format!("Invalid configuration key {name}"))),
        }
    }
    let alteration = QuotaAlteration { entity, changes };
    alteration.check().map(|()| alteration)
}

fn check_distinct(operations: &[OpData]) -> Result<(), ControllerError> {
    let mut seen = BTreeSet::new();
    match operations.iter().map(|operation| operation.key.as_str()).find(|name| !seen.insert(*name)) {
        Some(name) => Err(invalid(format!("Duplicate quota key {name} not updating quota for this entity"))),
        None => Ok(()),
    }
}

fn write(parts: &Parts<'_>, result: &Result<(), ControllerError>) -> alter_client_quotas_response::EntryData {
    use alter_client_quotas_response::{EntityData, EntryData};
    let (error_code, error_message) = error_fields(result);
    let part = |(kind, name): (&&str, &Option<&str>)| {
        make!(EntityData { entity_type: (*kind).into(), entity_name: name.map(Into::into) })
    };
    make!(EntryData { error_code, error_message, entity: parts.iter().map(part).collect() })
}

fn invalid(message: impl Into<String>) -> ControllerError {
    refuse(ErrorCode::InvalidRequest, message)
}
