//! DescribeUserScramCredentials: users' mechanisms and iterations, never their salts or keys (KIP-554).

use std::collections::BTreeMap;

use vltava_acl::Operation;
use vltava_metadata::scram::ScramCredentials;
use vltava_protocol::make;
use vltava_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use vltava_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use vltava_types::ErrorCode;

use crate::api::request::access::{Access, AccessContext};
use crate::api::request::refused::{error_fields, refuse};

pub const ACCESS: Access<DescribeUserScramCredentialsRequest> = Access::cluster(Operation::Describe);

pub async fn handle(
    context: &AccessContext<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let stored = &context.image.scram_credentials;
    let mut is_repeated: BTreeMap<&str, bool> = BTreeMap::new();
    for user in request.users.iter().flatten() {
        is_repeated.entry(&user.name).and_modify(|is_repeated| *is_repeated = true).or_default();
    }
    if is_repeated.is_empty() {
        is_repeated.extend(stored.users().map(|user| (user, false)));
    }
    let results = is_repeated.into_iter().map(|(user, is_repeated)| describe(stored, user, is_repeated));
    make!(DescribeUserScramCredentialsResponse { error_message: None, results: results.collect() })
}

fn describe(stored: &ScramCredentials, user: &str, is_repeated: bool) -> DescribeUserScramCredentialsResult {
    let infos = stored.of_user(user).map(|(mechanism, credential)| {
        make!(CredentialInfo { mechanism: mechanism.code(), iterations: credential.iterations })
    });
    let infos: Vec<_> = infos.collect();
    let outcome = if is_repeated {
        let message = format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}");
        Err(refuse(ErrorCode::DuplicateResource, message))
    } else if infos.is_empty() {
        let message = format!("Attempt to describe a user credential that does not exist: {user}");
        Err(refuse(ErrorCode::ResourceNotFound, message))
    } else {
        Ok(infos)
    };
    let (error_code, error_message) = error_fields(&outcome);
    let credential_infos = outcome.unwrap_or_default();
    make!(DescribeUserScramCredentialsResult { user: user.into(), error_code, error_message, credential_infos })
}
