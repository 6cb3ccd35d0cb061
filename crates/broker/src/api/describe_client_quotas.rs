//! DescribeClientQuotas: the quotas of the entities that a filter selects (KIP-546).

use std::collections::BTreeMap;

use vltava_acl::Operation;
use vltava_metadata::controller::ControllerError;
use vltava_metadata::quotas::{IpQuota, QuotaEntity, QuotaValues};
use vltava_protocol::make;
use vltava_protocol::messages::describe_client_quotas_request::ComponentData;
use vltava_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use vltava_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use vltava_types::ErrorCode;

use crate::api::request::access::{Access, AccessContext};
use crate::api::request::refused::{error_fields, refuse};

/// Kafka's entity type for connection quotas.
pub const IP: &str = "ip";

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// The names of an entity type that a filter selects.
#[derive(Clone, Copy)]
enum Wanted<'a> {
    /// `None` is the default.
    Only(Option<&'a str>),
    Any,
}

/// The entries of a denial are null, as with every error of the handler.
pub const ACCESS: Access<DescribeClientQuotasRequest> =
    Access::cluster(Operation::DescribeConfigs).denied_with(|_, _, code| respond(Err(refuse(code, ""))));

pub async fn handle(context: &AccessContext<'_>, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
    respond(read(&request.components).map(|filter| {
        let quotas = context.image.client_quotas.iter();
        let of_clients = quotas.filter(|(entity, _)| matches(&filter, request.strict, entity)).map(write);
        let of_ips = context.image.client_quotas.ips().filter(|quota| matches_ip(&filter, request.strict, quota));
        of_clients.chain(of_ips.map(write_ip)).collect()
    }))
}

fn respond(outcome: Result<Vec<EntryData>, ControllerError>) -> DescribeClientQuotasResponse {
    let (error_code, error_message) = error_fields(&outcome);
    make!(DescribeClientQuotasResponse { error_code, error_message, entries: outcome.ok() })
}

fn read(components: &[ComponentData]) -> Result<BTreeMap<&str, Wanted<'_>>, ControllerError> {
    let invalid = |message: &str| Err(refuse(ErrorCode::InvalidRequest, message));
    let mut filter = BTreeMap::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.");
        }
        if filter.contains_key(kind) {
            return invalid(&format!("Entity type {kind} cannot appear more than once in the filter."));
        }
        if ![QuotaEntity::USER, QuotaEntity::CLIENT_ID, IP].contains(&kind) {
            return Err(refuse(ErrorCode::UnsupportedVersion, format!("Unsupported entity type {kind}")));
        }
        let wanted = match (component.match_type, component.match_.as_deref()) {
            (MATCH_EXACT, name @ Some(_)) | (MATCH_DEFAULT, name @ None) => Wanted::Only(name),
            (MATCH_SPECIFIED, None) => Wanted::Any,
            (MATCH_EXACT, None) => return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null."),
            (MATCH_DEFAULT, Some(_)) => {
                return invalid("Request specified MATCH_TYPE_DEFAULT, but also specified a match string.");
            }
            (MATCH_SPECIFIED, Some(_)) => {
                return invalid("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.");
            }
            (other, _) => return invalid(&format!("Unknown match type {other}")),
        };
        filter.insert(kind, wanted);
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or \
             clientId filter component.",
        );
    }
    Ok(filter)
}

fn matches(filter: &BTreeMap<&str, Wanted<'_>>, is_strict: bool, entity: &QuotaEntity) -> bool {
    let matching = entity.parts().filter(|(kind, name)| match filter.get(kind) {
        Some(Wanted::Only(wanted)) => wanted == name,
        Some(Wanted::Any) => true,
        None => false,
    });
    matching.count() == filter.len() && (!is_strict || entity.parts().count() == filter.len())
}

fn matches_ip(filter: &BTreeMap<&str, Wanted<'_>>, is_strict: bool, quota: &IpQuota) -> bool {
    match filter.get(IP) {
        Some(Wanted::Only(name)) => {
            name.map(str::parse).transpose().is_ok_and(|address| IpQuota::new(address, quota.rate) == *quota)
        }
        Some(Wanted::Any) => true,
        None => filter.is_empty() && !is_strict,
    }
}

fn write_ip(quota: IpQuota) -> EntryData {
    let entity = make!(EntityData { entity_type: IP.into(), entity_name: quota.address.as_deref().map(Into::into) });
    let values = quota.rate.iter().map(|rate| make!(ValueData { key: IpQuota::KEY.into(), value: f64::from(*rate) }));
    make!(EntryData { entity: vec![entity], values: values.collect() })
}

fn write((entity, values): (&QuotaEntity, &QuotaValues)) -> EntryData {
    let parts = entity.parts();
    let parts =
        parts.map(|(kind, name)| make!(EntityData { entity_type: kind.into(), entity_name: name.map(Into::into) }));
    let values = values.iter().map(|(key, value)| make!(ValueData { key: key.name().into(), value: value.0 }));
    make!(EntryData { entity: parts.collect(), values: values.collect() })
}
