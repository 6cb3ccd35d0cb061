//! UpdateFeatures: changes finalized feature levels (KIP-584). Either all updates apply or none does.

use std::collections::BTreeMap;

use tokio::time::{Instant, timeout_at};
use vltava_acl::Operation;
use vltava_metadata::controller::ControllerError;
use vltava_metadata::features::{FeatureUpdate, METADATA_VERSION, UpdateFeatures};
use vltava_protocol::make;
use vltava_protocol::messages::update_features_response::UpdatableFeatureResult;
use vltava_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::refused::{error_fields, refuse, unanswered};

/// Keeps the forwarded request within the size of a peer message.
const MAX_UPDATES: usize = 100;

const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

pub const ACCESS: Access<UpdateFeaturesRequest> =
    Access::cluster(Operation::Alter).with_denial_message().audited(changes::update_features);

pub async fn handle(context: &RequestContext<'_>, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let outcome = update(context, &request).await;
    let (error_code, error_message) = error_fields(&outcome);
    let mut response = make!(UpdateFeaturesResponse { error_code, error_message });
    if outcome.is_ok() && context.version < 2 {
        let names = request.feature_updates.into_iter().map(|update| update.feature);
        response.results =
            names.map(|feature| make!(UpdatableFeatureResult { feature, error_message: None })).collect();
    }
    response
}

async fn update(context: &RequestContext<'_>, request: &UpdateFeaturesRequest) -> Result<(), ControllerError> {
    let update = read(request, context.version)?;
    // As in Kafka, the request's own timeout does not apply.
    let deadline = Instant::now() + context.broker.config.network.request_timeout;
    let controller = &context.broker.controller;
    controller
        .update_features(update.clone(), deadline)
        .await
        .map_err(|_| unanswered(ErrorCode::RequestTimedOut))??;
    if !update.validate_only {
        let mut images = controller.images();
        let applied = images.wait_for(|image| {
            update.updates.iter().all(|(name, update)| image.features.get(name).copied().unwrap_or(0) == update.level)
        });
        // The client should read its own update from this broker. It is committed even if this wait times out.
        let _ = timeout_at(deadline, applied).await;
    }
    Ok(())
}

fn read(request: &UpdateFeaturesRequest, version: i16) -> Result<UpdateFeatures, ControllerError> {
    if request.feature_updates.len() > MAX_UPDATES {
        return Err(refuse(ErrorCode::InvalidRequest, format!("A request may update at most {MAX_UPDATES} features.")));
    }
    let mut updates = BTreeMap::new();
    for key in &request.feature_updates {
        let is_downgrade = if version == 0 { key.allow_downgrade } else { key.upgrade_type != UPGRADE };
        let update = FeatureUpdate { level: key.max_version_level, is_downgrade };
        if version > 0 && !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&key.upgrade_type) {
            return Err(update.refuse(&key.feature, "The controller does not support the given upgrade type."));
        }
        updates.insert(key.feature.to_string(), update);
    }
    let fixed = METADATA_VERSION.max_level;
    if let Some(update) = updates.remove(METADATA_VERSION.name).filter(|update| update.level != fixed) {
        let reason = format!("It is fixed at {fixed} in this release of Vltava, and enables nothing.");
        return Err(update.refuse(METADATA_VERSION.name, &reason));
    }
    Ok(UpdateFeatures { updates, validate_only: request.validate_only })
}
