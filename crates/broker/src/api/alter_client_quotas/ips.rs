//! The entries of an AlterClientQuotas request that name an IP address (KIP-612).

use vltava_metadata::ClusterImage;
use vltava_metadata::controller::security::check_ip_quotas_enabled;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse};
use vltava_metadata::quotas::IpQuota;
use vltava_protocol::messages::alter_client_quotas_request::OpData;

use super::{IP, Parts, check_distinct, invalid};
use crate::api::request::access::AccessContext;
use crate::api::request::security_changes::{decide, merge};

/// `None` if the entry changes nothing.
pub(super) fn read(parts: &Parts<'_>, operations: &[OpData]) -> Result<Option<IpQuota>, ControllerError> {
    if parts.len() > 1 {
        return Err(invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or ClientId",
        ));
    }
    let parse = |name: &str| name.parse().map_err(|_| invalid(format!("{name} is not a valid IP address.")));
    let address = parts[IP].map(parse).transpose()?;
    check_distinct(operations)?;
    let mut quota = None;
    for OpData { key, value, remove, .. } in operations {
        if key.as_str() == IpQuota::KEY {
            quota = Some(IpQuota::new(address, if *remove { None } else { Some(rate(*value)?) }));
        } else if !remove {
            return Err(invalid(format!("Invalid configuration key {key}")));
        }
    }
    Ok(quota)
}

/// One result for each item.
pub(super) async fn alter(
    context: &AccessContext<'_>,
    items: Vec<Result<Option<IpQuota>, ControllerError>>,
    validate_only: bool,
) -> Vec<Result<(), ControllerError>> {
    if let Err(error) = check_ip_quotas_enabled(&context.broker.image()) {
        return merge(&items, Err(error));
    }
    let quotas: Vec<_> = items.iter().flatten().flatten().cloned().collect();
    let shows = |image: &ClusterImage, quota: &IpQuota| image.client_quotas.ip_rate(&quota.address) == quota.rate;
    let decided = decide(
        context,
        ControllerRequest::AlterIpQuotas { quotas: quotas.clone(), validate_only },
        |response| if let ControllerResponse::AlterIpQuotas(answer) = response { Some(answer) } else { None },
        |image, results| {
            validate_only || quotas.iter().zip(results).all(|(it, result)| result.is_err() || shows(image, it))
        },
    );
    let decided = decided.await.map(|results| {
        let mut results = results.into_iter();
        items.iter().flatten().map_while(|quota| if quota.is_some() { results.next() } else { Some(Ok(())) }).collect()
    });
    merge(&items, decided)
}

fn rate(value: f64) -> Result<u32, ControllerError> {
    let key = IpQuota::KEY;
    Err(invalid(if value <= 0.0 || value.is_nan() {
        format!("Quota {key} must be greater than 0")
    } else if value > f64::from(i32::MAX) {
        format!("Proposed value for {key} is too large for an INT.")
    } else if value.fract() > 1e-6 || value < 1.0 {
        format!("{key} cannot be a fractional value.")
    } else {
        return Ok(value as u32);
    }))
}
