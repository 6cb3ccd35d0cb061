//! SCRAM credentials (KIP-554). A password never leaves the client; its salted hash does.

use std::collections::BTreeMap;
use std::fmt;

use vltava_protocol::make;
use vltava_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use vltava_protocol::messages::describe_user_scram_credentials_request::UserName;
use vltava_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use vltava_security::sasl::{ScramMechanism, scram};
use vltava_types::ErrorCode;

use super::{Admin, AdminError, ApiError, To, check_error};
use crate::ClientError;

const SCRAM_VERSION: i16 = 0;

/// The iterations of each credential that a user has.
pub type ScramIterations = BTreeMap<ScramMechanism, i32>;

/// A change of one credential. `Debug` omits the password.
#[derive(Clone, Copy)]
pub enum ScramChange<'a> {
    /// `iterations` must be within [`scram::ITERATIONS`].
    Set {
        mechanism: ScramMechanism,
        password: &'a str,
        iterations: u32,
    },
    Delete(ScramMechanism),
}

impl Admin {
    /// The credentials of these users, or of all if none is named. A user without any is RESOURCE_NOT_FOUND.
    pub async fn describe_scram_credentials(
        &mut self,
        users: &[String],
    ) -> Result<BTreeMap<String, Result<ScramIterations, ApiError>>, AdminError> {
        let users = users.iter().map(|user| make!(UserName { name: user.as_str().into() }));
        let request = make!(DescribeUserScramCredentialsRequest { users: Some(users.collect()) });
        let response = self.call(To::Any, SCRAM_VERSION, &request, |response| check_error!(response)).await?;
        let described = response.results.iter().map(|result| {
            let infos = result.credential_infos.iter();
            let known = infos.filter_map(|info| Some((ScramMechanism::from_code(info.mechanism)?, info.iterations)));
            let outcome = check_error!(result);
            (result.user.to_string(), outcome.map(|()| known.collect()))
        });
        Ok(described.collect())
    }

    /// Changes a user's credentials in one request. Like Kafka's brokers, ours accept one change per user and request.
    pub async fn alter_scram_credentials(&mut self, user: &str, changes: &[ScramChange<'_>]) -> Result<(), AdminError> {
        let mut request = AlterUserScramCredentialsRequest::default();
        for change in changes {
            match *change {
                ScramChange::Delete(mechanism) => {
                    request
                        .deletions
                        .push(make!(ScramCredentialDeletion { name: user.into(), mechanism: mechanism.code() }));
                }
                ScramChange::Set { mechanism, password, iterations } => {
                    request.upsertions.push(upsertion(user, mechanism, password, iterations)?);
                }
            }
        }
        let response = self.call(To::Any, SCRAM_VERSION, &request, |_| Ok(())).await?;
        match response.results.first() {
            Some(result) => Ok(check_error!(result)?),
            None if changes.is_empty() => Ok(()),
            None => Err(ClientError::Incomplete.into()),
        }
    }
}

impl fmt::Debug for ScramChange<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Set { mechanism, iterations, .. } => write!(formatter, "Set({mechanism:?}, {iterations})"),
            Self::Delete(mechanism) => write!(formatter, "Delete({mechanism:?})"),
        }
    }
}

fn upsertion(
    user: &str,
    mechanism: ScramMechanism,
    password: &str,
    iterations: u32,
) -> Result<ScramCredentialUpsertion, ApiError> {
    let unacceptable = |message| Err(ApiError { code: ErrorCode::UnacceptableCredential, message: Some(message) });
    if password.is_empty() {
        return unacceptable("Password must not be empty".to_owned());
    }
    // Checked here, because hashing with a huge count would take minutes.
    if !scram::ITERATIONS.contains(&iterations) {
        let (min, max) = scram::ITERATIONS.into_inner();
        return unacceptable(format!("Iterations must be between {min} and {max}"));
    }
    let salt = scram::random_salt();
    Ok(make!(ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism.code(),
        iterations: iterations.cast_signed(),
        salted_password: mechanism.salted_password(password.as_bytes(), &salt, iterations).into(),
        salt: salt.into(),
    }))
}
