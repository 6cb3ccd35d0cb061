//! AlterUserScramCredentials, and the initial users of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::ErrorCode;

use super::{MAX_CHANGES_PER_REQUEST, check_capacity, check_count, check_enabled, check_length};
use crate::controller::draft::error;
use crate::controller::{Controller, ControllerError, Decision, UserResults};
use crate::image::ClusterImage;
use crate::record::MetadataRecord;
use crate::scram::{ScramCredential, ScramMechanism};

const MIN_ITERATIONS: i32 = 4096;
const MAX_ITERATIONS: i32 = 16_384;

/// Sets or deletes one credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramAlteration {
    pub user: String,
    /// `None` if the client named an unknown mechanism, which fails the user's alterations.
    pub mechanism: Option<ScramMechanism>,
    /// `None` deletes.
    pub credential: Option<ScramCredential>,
}

impl Controller {
    /// One result for each user. As in Kafka, a request may name a user only once, whatever the mechanism.
    pub(in crate::controller) fn alter_scram_credentials(
        image: &ClusterImage,
        alterations: &[ScramAlteration],
    ) -> Result<Decision<UserResults>, ControllerError> {
        check_enabled(image)?;
        check_count(alterations.len(), MAX_CHANGES_PER_REQUEST, "credentials")?;
        let mut outcomes: BTreeMap<&str, Result<MetadataRecord, ControllerError>> = BTreeMap::new();
        let mut added = BTreeSet::new();
        for alteration in alterations {
            let duplicate = "A user credential cannot be altered twice in the same request";
            let outcome = match outcomes.get(alteration.user.as_str()) {
                None => alteration.decide(image, &mut added),
                Some(Ok(_)) => Err(error(ErrorCode::DuplicateResource, duplicate)),
                Some(Err(_)) => continue,
            };
            outcomes.insert(&alteration.user, outcome);
        }
        let mut records = vec![];
        let results = outcomes.into_iter().map(|(user, outcome)| (user.to_owned(), outcome.map(|it| records.push(it))));
        let response = results.collect();
        Ok(Decision { records, response })
    }

    /// Stores all credentials or none, once in a cluster's life. A user that already has a credential is left as it is.
    pub(in crate::controller) fn store_initial_users(
        image: &ClusterImage,
        credentials: &[(String, ScramMechanism, ScramCredential)],
    ) -> Result<Decision<bool>, ControllerError> {
        check_enabled(image)?;
        if credentials.is_empty() || image.scram_credentials.has_initial_users() {
            return Ok(Decision { records: vec![], response: false });
        }
        check_count(credentials.len(), MAX_CHANGES_PER_REQUEST, "credentials")?;
        let mut records = vec![MetadataRecord::InitialUsersStored];
        let mut added = BTreeSet::new();
        for (user, mechanism, credential) in credentials {
            let alteration = ScramAlteration {
                user: user.clone(),
                mechanism: Some(*mechanism),
                credential: Some(credential.clone()),
            };
            let record = alteration.decide(image, &mut added)?;
            if added.contains(user) {
                records.push(record);
            }
        }
        Ok(Decision { records, response: true })
    }
}

impl ScramAlteration {
    /// `added` collects the new users of the request.
    fn decide(&self, image: &ClusterImage, added: &mut BTreeSet<String>) -> Result<MetadataRecord, ControllerError> {
        let user = &self.user;
        let stored = &image.scram_credentials;
        if user.is_empty() {
            return Err(error(ErrorCode::UnacceptableCredential, "Username must not be empty"));
        }
        check_length(user, "user name", ErrorCode::UnacceptableCredential)?;
        let mechanism =
            self.mechanism.ok_or_else(|| error(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))?;
        if let Some(credential) = &self.credential {
            check(mechanism, credential)?;
            if stored.of_user(user).next().is_none() && !added.contains(user) {
                check_capacity(stored.users().len() + added.len(), "SCRAM users")?;
                added.insert(user.clone());
            }
        } else if stored.get(user, mechanism).is_none() {
            return Err(error(ErrorCode::ResourceNotFound, "Attempt to delete a user credential that does not exist"));
        }
        Ok(MetadataRecord::ScramCredential { user: user.clone(), mechanism, credential: self.credential.clone() })
    }
}

fn check(mechanism: ScramMechanism, credential: &ScramCredential) -> Result<(), ControllerError> {
    let code = ErrorCode::UnacceptableCredential;
    if credential.iterations < MIN_ITERATIONS {
        return Err(error(code, "Too few iterations"));
    }
    if credential.iterations > MAX_ITERATIONS {
        return Err(error(code, "Too many iterations"));
    }
    if [&credential.stored_key, &credential.server_key].iter().any(|key| key.len() != mechanism.key_bytes()) {
        return Err(error(code, "The salted password is empty or does not fit the mechanism"));
    }
    check_length(&credential.salt, "salt", code)
}
