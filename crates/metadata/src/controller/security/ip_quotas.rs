//! AlterClientQuotas for IP addresses.

use vltava_types::ErrorCode;

use super::{MAX_CHANGES_PER_REQUEST, check_capacity, check_count};
use crate::controller::draft::error;
use crate::controller::{Controller, ControllerError, Decision};
use crate::features::CONTROLLER_VERSION;
use crate::image::ClusterImage;
use crate::quotas::IpQuota;
use crate::record::MetadataRecord;

/// Fails unless every node can read the quotas of addresses.
pub fn check_ip_quotas_enabled(image: &ClusterImage) -> Result<(), ControllerError> {
    if CONTROLLER_VERSION.level(image) >= 3 {
        return Ok(());
    }
    let message = "Quotas for IP addresses need controller.version 3. Run `vltava features upgrade`.";
    Err(error(ErrorCode::UnsupportedVersion, message))
}

impl Controller {
    /// One result for each quota.
    pub(in crate::controller) fn alter_ip_quotas(
        image: &ClusterImage,
        quotas: &[IpQuota],
        validate_only: bool,
    ) -> Result<Decision<Vec<Result<(), ControllerError>>>, ControllerError> {
        check_ip_quotas_enabled(image)?;
        check_count(quotas.len(), MAX_CHANGES_PER_REQUEST, "quota entities")?;
        let mut stored = (*image.client_quotas).clone();
        let mut records = vec![];
        let results = quotas.iter().map(|quota| {
            match stored.ip_rate(&quota.address) {
                before if before == quota.rate => return Ok(()),
                Some(_) => {}
                None => check_capacity(stored.ips().len(), "quotas for IP addresses")?,
            }
            stored.set_ip(quota);
            records.push(MetadataRecord::IpQuota(quota.clone()));
            Ok(())
        });
        let response = results.collect();
        Ok(Decision { records: if validate_only { vec![] } else { records }, response })
    }
}
