//! The controller's decision on an UpdateFeatures request.

use std::collections::BTreeMap;

use vltava_types::{BrokerId, ErrorCode};

use super::SupportedFeatures;
use crate::balancer::BalancerRecord;
use crate::error::ControllerError;
use crate::{ClusterImage, MetadataRecord};

/// What each node of the cluster supports, controller-only nodes included. `None` if the node did not answer.
pub type NodeFeatures = BTreeMap<BrokerId, Option<SupportedFeatures>>;

/// A request to change finalized levels. Either all updates apply or none does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateFeatures {
    /// By feature name.
    pub updates: BTreeMap<String, FeatureUpdate>,
    pub validate_only: bool,
}

/// The new level of one feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub level: i16,
    pub is_downgrade: bool,
}

impl UpdateFeatures {
    /// The records that carry out the request, or INVALID_UPDATE_VERSION for the first update that is not allowed.
    pub fn decide(&self, image: &ClusterImage, nodes: &NodeFeatures) -> Result<Vec<MetadataRecord>, ControllerError> {
        let mut records = vec![];
        for (name, update) in &self.updates {
            let finalized = image.features.get(name).copied().unwrap_or(0);
            if update.level == 0 && super::ALL.iter().all(|feature| feature.name != name) {
                return Err(update.refuse(name, "The feature is unknown."));
            }
            if update.level == finalized {
                continue;
            }
            update
                .check_change(name, finalized)
                .map_err(str::to_owned)
                .and_then(|()| check_support(name, update.level, image, nodes))
                .map_err(|reason| update.refuse(name, &reason))?;
            records.push(MetadataRecord::FeatureLevel { name: name.clone(), level: update.level });
            if name == super::BALANCER_VERSION.name && finalized == 0 {
                records.push(MetadataRecord::Balancer(BalancerRecord::Upgraded));
            }
        }
        Ok(if self.validate_only { vec![] } else { records })
    }
}

impl FeatureUpdate {
    /// The error that fails a whole request because of this update, in Kafka's words.
    #[must_use]
    pub fn refuse(self, name: &str, reason: &str) -> ControllerError {
        // The name comes from a client, and the message must fit into a response.
        let message = format!(
            "The update failed for all features since the following feature had an error: \
             Invalid update version {} for feature {name:.255}. {reason}",
            self.level
        );
        ControllerError { code: ErrorCode::InvalidUpdateVersion, message }
    }

    fn check_change(self, name: &str, finalized: i16) -> Result<(), &'static str> {
        if self.level < 0 {
            Err("A feature version cannot be less than 0.")
        } else if self.level > finalized && self.is_downgrade {
            Err("Can't downgrade to a newer version.")
        } else if self.level < finalized && !self.is_downgrade {
            Err("Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                 unsafe downgrade.")
        } else if self.level == 0 {
            Err("The feature cannot be disabled: the logs may hold data that cannot be read without it.")
        } else if self.level < finalized && name == super::CONTROLLER_VERSION.name {
            Err("The feature cannot be downgraded: a release without it would forget the cluster's formation id.")
        } else if self.level < finalized && name == super::BALANCER_VERSION.name {
            Err("The feature cannot be downgraded: a release without it cannot read the balancer's state.")
        } else if self.level < finalized && name == super::REMOTE_STORAGE_VERSION.name {
            Err("The feature cannot be downgraded: a release without it cannot read the merges in the metadata log.")
        } else {
            Ok(())
        }
    }
}

fn check_support(name: &str, level: i16, image: &ClusterImage, nodes: &NodeFeatures) -> Result<(), String> {
    // A broker may have registered since the nodes were asked.
    for id in nodes.keys().chain(image.brokers.keys()) {
        let Some(Some(supported)) = nodes.get(id) else {
            return Err(format!(
                "Node {id} did not report the levels it supports. Start it, or unregister it if it is a broker that \
                 was removed."
            ));
        };
        supported.check(name, level).map_err(|unsupported| match unsupported.supported.into_inner() {
            (_, 0) => format!("Node {id} does not support this feature."),
            (min, max) => format!("Node {id} only supports versions {min}-{max}."),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::{GROUP_VERSION, TRANSACTION_VERSION};

    fn request(level: i16, is_downgrade: bool) -> UpdateFeatures {
        let updates = BTreeMap::from([(TRANSACTION_VERSION.name.to_owned(), FeatureUpdate { level, is_downgrade })]);
        UpdateFeatures { updates, validate_only: false }
    }

    /// Node 1 runs this release, and node 2 reports `other`. Expects the resulting level, or a part of the error.
    #[track_caller]
    fn check(finalized: i16, request: &UpdateFeatures, other: Option<SupportedFeatures>, expected: Result<i16, &str>) {
        let mut image = ClusterImage::default();
        image.replay(&MetadataRecord::FeatureLevel { name: TRANSACTION_VERSION.name.to_owned(), level: finalized });
        let nodes = BTreeMap::from([(BrokerId(1), current()), (BrokerId(2), other)]);
        match request.decide(&image, &nodes) {
            Ok(records) => {
                image.replay_all(&records);
                assert_eq!(Ok(TRANSACTION_VERSION.level(&image)), expected);
            }
            Err(error) => assert!(expected.is_err_and(|part| error.message.contains(part)), "{error:?}"),
        }
    }

    fn current() -> Option<SupportedFeatures> {
        Some(SupportedFeatures::current())
    }

    #[test]
    fn an_upgrade_needs_the_support_of_every_node() {
        check(0, &request(2, false), current(), Ok(2));
        check(0, &request(3, false), current(), Err("Node 1 only supports versions 0-2"));
        check(0, &request(1, false), Some(SupportedFeatures::first_release()), Err("Node 2 does not support"));
        check(0, &request(1, false), None, Err("Node 2 did not report"));
        check(2, &request(2, false), None, Ok(2));
    }

    #[test]
    fn a_downgrade_must_be_explicit_and_never_disables_a_feature() {
        check(2, &request(1, true), current(), Ok(1));
        check(2, &request(1, false), current(), Err("without setting the upgrade type"));
        check(1, &request(2, true), current(), Err("to a newer version"));
        check(1, &request(0, true), current(), Err("cannot be disabled"));
        check(1, &request(-1, true), current(), Err("less than 0"));
    }

    #[test]
    fn the_controller_version_is_never_downgraded() {
        let downgrade = FeatureUpdate { level: 1, is_downgrade: true };
        assert!(downgrade.check_change("controller.version", 2).is_err_and(|reason| reason.contains("formation id")));
    }

    #[test]
    fn a_dry_run_or_one_invalid_update_changes_nothing() {
        check(0, &UpdateFeatures { validate_only: true, ..request(2, false) }, current(), Ok(0));
        let mut both = request(3, false);
        both.updates.insert(GROUP_VERSION.name.to_owned(), FeatureUpdate { level: 1, is_downgrade: false });
        check(0, &both, current(), Err("failed for all features"));
    }
}
