//! Feature levels (KIP-584).

use std::collections::BTreeMap;

use vltava_protocol::make;
use vltava_protocol::messages::update_features_request::FeatureUpdateKey;
use vltava_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};

use super::{Admin, AdminError, ApiError, To, check_error};

/// The first version that lists features whose range starts at 0.
const API_VERSIONS_VERSION: i16 = 4;
const UPDATE_FEATURES_VERSION: i16 = 1;

/// The features that one broker supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Features {
    pub by_name: BTreeMap<String, FeatureLevels>,
    /// The metadata offset at which the broker read the finalized levels, if it knows them.
    pub epoch: Option<i64>,
}

/// A broker's supported range of a feature, and the cluster's finalized level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureLevels {
    pub min: i16,
    pub max: i16,
    /// 0 if the feature is disabled.
    pub finalized: i16,
}

/// The direction of a feature update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    Upgrade = 1,
    SafeDowngrade = 2,
    UnsafeDowngrade = 3,
}

impl Admin {
    /// Asks the given broker, or any.
    pub async fn describe_features(&mut self, broker: Option<i32>) -> Result<Features, AdminError> {
        let request = make!(ApiVersionsRequest {
            client_software_name: "vltava".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        });
        let to = broker.map_or(To::Any, To::Broker);
        let response = self
            .call(to, API_VERSIONS_VERSION, &request, |response| ApiError::check(response.error_code, None))
            .await?;
        let by_name = response.supported_features.iter().map(|feature| {
            let finalized = response.finalized_features.iter().find(|finalized| finalized.name == feature.name);
            let finalized = finalized.map_or(0, |finalized| finalized.max_version_level);
            (feature.name.to_string(), FeatureLevels { min: feature.min_version, max: feature.max_version, finalized })
        });
        let epoch = Some(response.finalized_features_epoch).filter(|epoch| *epoch >= 0);
        Ok(Features { by_name: by_name.collect(), epoch })
    }

    /// Finalizes these levels. Fails if any of them is refused.
    pub async fn update_features(
        &mut self,
        levels: &BTreeMap<String, i16>,
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> Result<(), AdminError> {
        let updates = levels.iter().map(|(name, level)| {
            let feature = name.as_str().into();
            make!(FeatureUpdateKey { feature, max_version_level: *level, upgrade_type: upgrade_type as i8 })
        });
        let timeout_ms = self.timeout_ms();
        let request = make!(UpdateFeaturesRequest { timeout_ms, feature_updates: updates.collect(), validate_only });
        self.call(To::Any, UPDATE_FEATURES_VERSION, &request, |response| {
            check_error!(response)?;
            response.results.iter().try_for_each(|result| check_error!(result))
        })
        .await?;
        Ok(())
    }
}
