//! AlterClientQuotas.

use std::collections::BTreeMap;

use vltava_types::ErrorCode;

use super::{MAX_CHANGES_PER_REQUEST, check_capacity, check_count, check_enabled, check_length};
use crate::controller::draft::error;
use crate::controller::mirrors::{check_not_followed, release};
use crate::controller::{Controller, ControllerError, Decision};
use crate::features::CONTROLLER_VERSION;
use crate::image::ClusterImage;
use crate::mirrors::Owned;
use crate::quotas::{QuotaEntity, QuotaKey, QuotaValue};
use crate::record::MetadataRecord;

/// Kafka stores byte rates as 64-bit integers.
const MAX_BYTE_RATE: f64 = 9_223_372_036_854_775_807.0;

/// Changes some quotas of one entity, all or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaAlteration {
    pub entity: QuotaEntity,
    /// `None` removes a quota.
    pub changes: BTreeMap<QuotaKey, Option<QuotaValue>>,
}

impl Controller {
    /// One result for each alteration.
    pub(in crate::controller) fn alter_client_quotas(
        image: &ClusterImage,
        alterations: &[QuotaAlteration],
        validate_only: bool,
    ) -> Result<Decision<Vec<Result<(), ControllerError>>>, ControllerError> {
        check_enabled(image)?;
        check_count(alterations.len(), MAX_CHANGES_PER_REQUEST, "quota entities")?;
        let mut image = image.clone();
        let mut records = vec![];
        let results = alterations.iter().map(|alteration| {
            let item = Owned::Quota(alteration.entity.clone());
            check_not_followed(&image, &item)?;
            for record in alteration.decide(&image)?.into_iter().chain(release(&image, item)) {
                image.replay(&record);
                records.push(record);
            }
            Ok(())
        });
        let response = results.collect();
        Ok(Decision { records: if validate_only { vec![] } else { records }, response })
    }
}

impl QuotaAlteration {
    /// Fails if the alteration is not valid in any cluster.
    pub fn check(&self) -> Result<(), ControllerError> {
        check_entity(&self.entity)?;
        self.changes.iter().try_for_each(|(key, value)| value.map_or(Ok(()), |value| check_value(*key, value)))
    }

    /// `None` if nothing changes.
    pub(in crate::controller) fn decide(
        &self,
        image: &ClusterImage,
    ) -> Result<Option<MetadataRecord>, ControllerError> {
        self.check()?;
        let before = image.client_quotas.get(&self.entity).cloned().unwrap_or_default();
        let mut values = before.clone();
        for (key, value) in &self.changes {
            match value {
                Some(value) => {
                    key.check_enabled(image)?;
                    values.insert(*key, *value)
                }
                None => values.remove(key),
            };
        }
        if values == before {
            return Ok(None);
        }
        if before.is_empty() {
            check_capacity(image.client_quotas.iter().len(), "quota entities")?;
        }
        Ok(Some(MetadataRecord::ClientQuotas { entity: self.entity.clone(), values }))
    }
}

impl QuotaKey {
    /// Fails unless every node can read this key, in a record or in a request to the controller.
    pub fn check_enabled(self, image: &ClusterImage) -> Result<(), ControllerError> {
        if self != Self::ControllerMutationRate || CONTROLLER_VERSION.level(image) >= 3 {
            return Ok(());
        }
        let message = format!("{self} needs controller.version 3. Run `vltava features upgrade`.");
        Err(error(ErrorCode::UnsupportedVersion, message))
    }
}

fn check_entity(entity: &QuotaEntity) -> Result<(), ControllerError> {
    let code = ErrorCode::InvalidRequest;
    if entity.parts().next().is_none() {
        return Err(error(code, "Invalid empty client quota entity"));
    }
    entity.parts().try_for_each(|(kind, name)| match name {
        Some("") => Err(error(code, format!("Empty {kind} not supported"))),
        Some(name) => check_length(name, kind, code),
        None => Ok(()),
    })
}

fn check_value(key: QuotaKey, value: QuotaValue) -> Result<(), ControllerError> {
    let is_byte_rate = matches!(key, QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate);
    let message = if value.0 <= 0.0 {
        format!("Quota {key} must be greater than 0")
    } else if is_byte_rate && value.0 > MAX_BYTE_RATE {
        format!("Proposed value for {key} is too large for a LONG.")
    } else if !value.0.is_finite() {
        format!("Quota {key} must be a finite number")
    } else if is_byte_rate && (value.0.fract() > 1e-6 || value.0 < 1.0) {
        format!("{key} cannot be a fractional value.")
    } else {
        return Ok(());
    };
    Err(error(ErrorCode::InvalidRequest, message))
}
