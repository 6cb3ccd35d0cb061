//! AlterUserScramCredentials: sets and deletes credentials (KIP-554). The salted password, which suffices to log in,
//! does not leave this broker: the controller gets the keys derived from it.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::Operation;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::security::{MAX_CHANGES_PER_REQUEST, MAX_NAME_BYTES, ScramAlteration, check_count};
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse, UserResults};
use vltava_metadata::scram::{ScramCredential, ScramMechanism};
use vltava_protocol::make;
use vltava_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use vltava_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use vltava_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use vltava_security::sasl;

use crate::api::RequestContext;
use crate::api::request::access::{Access, AccessContext};
use crate::api::request::audit::change::{Change, USER_CHANGED};
use crate::api::request::refused::{error_fields, refuse};
use crate::api::request::security_changes::decide;

/// A denial lists each user once and in order, as every response of the handler does.
pub const ACCESS: Access<AlterUserScramCredentialsRequest> =
    Access::cluster(Operation::Alter).denied_with(|_, request, code| fail(&request, refuse(code, ""))).audited(changes);

pub async fn handle(
    context: &AccessContext<'_>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let count = request.deletions.len() + request.upsertions.len();
    if let Err(error) = check_count(count, MAX_CHANGES_PER_REQUEST, "credentials") {
        return fail(&request, error);
    }
    let alterations = read(&request);
    // A user whose alteration succeeds has only one.
    let by_user: BTreeMap<_, _> = alterations.iter().map(|alteration| (&alteration.user, alteration)).collect();
    let decided = decide(
        context,
        ControllerRequest::AlterScramCredentials(alterations.clone()),
        |response| if let ControllerResponse::AlterScramCredentials(answer) = response { Some(answer) } else { None },
        |image, results| {
            results.iter().all(|(user, result)| result.is_err() || by_user.get(user).is_none_or(|it| shows(image, it)))
        },
    );
    decided.await.map_or_else(|error| fail(&request, error), |results| respond(&results))
}

fn changes(
    _: &RequestContext<'_>,
    request: &AlterUserScramCredentialsRequest,
    response: &AlterUserScramCredentialsResponse,
) -> Vec<Change> {
    let codes: BTreeMap<_, _> = response.results.iter().map(|result| (&result.user, result.error_code)).collect();
    let deletions = request.deletions.iter().map(|it| ("delete", &it.name, it.mechanism));
    let upsertions = request.upsertions.iter().map(|it| ("set", &it.name, it.mechanism));
    let changes = deletions.chain(upsertions).filter_map(|(verb, user, code)| {
        let mechanism = ScramMechanism::from_code(code).map_or("unknown", ScramMechanism::name);
        let description = format!("{verb} the {mechanism} credential of user {user}");
        Some(Change::new(USER_CHANGED, description, *codes.get(user)?))
    });
    changes.collect()
}

fn fail(request: &AlterUserScramCredentialsRequest, error: ControllerError) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|deletion| &deletion.name);
    let users: BTreeSet<_> = deleted.chain(request.upsertions.iter().map(|upsertion| &upsertion.name)).collect();
    respond(&users.into_iter().map(|user| (user.to_string(), Err(error.clone()))).collect())
}

fn read(request: &AlterUserScramCredentialsRequest) -> Vec<ScramAlteration> {
    let alteration = |user: &str, code, credential| ScramAlteration {
        user: user.to_owned(),
        mechanism: ScramMechanism::from_code(code),
        credential,
    };
    let deletions = request.deletions.iter().map(|it| alteration(&it.name, it.mechanism, None));
    let upsertions = request.upsertions.iter().map(|it| alteration(&it.name, it.mechanism, Some(derive(it))));
    deletions.chain(upsertions).collect()
}

/// An unknown mechanism or an empty salted password gives no keys, which the controller refuses.
fn derive(upsertion: &ScramCredentialUpsertion) -> ScramCredential {
    let ScramCredentialUpsertion { mechanism, iterations, salt, salted_password, .. } = upsertion;
    let mechanism = sasl::ScramMechanism::from_code(*mechanism).filter(|_| !salted_password.is_empty());
    let keys = mechanism.map(|mechanism| {
        let derived =
            sasl::ScramCredential::from_salted_password(mechanism, salted_password, &[], iterations.unsigned_abs());
        (derived.stored_key, derived.server_key)
    });
    let (stored_key, server_key) = keys.unwrap_or_default();
    // One byte beyond the limit is enough for the controller to refuse the salt.
    let salt = salt[..salt.len().min(MAX_NAME_BYTES + 1)].to_vec();
    ScramCredential { salt, iterations: *iterations, stored_key, server_key }
}

fn shows(image: &ClusterImage, alteration: &ScramAlteration) -> bool {
    let stored = alteration.mechanism.and_then(|mechanism| image.scram_credentials.get(&alteration.user, mechanism));
    stored == alteration.credential.as_ref()
}

fn respond(results: &UserResults) -> AlterUserScramCredentialsResponse {
    let results = results.iter().map(|(user, result)| {
        let (error_code, error_message) = error_fields(result);
        make!(AlterUserScramCredentialsResult { user: user.as_str().into(), error_code, error_message })
    });
    make!(AlterUserScramCredentialsResponse { results: results.collect() })
}
