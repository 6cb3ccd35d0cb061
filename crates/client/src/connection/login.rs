//! A SASL login over Kafka's protocol. The same exchange re-authenticates a live connection (KIP-368).

use std::io;
use std::time::Duration;

use vltava_host::task::Boxed;
use vltava_protocol::make;
use vltava_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use vltava_security::sasl;
use vltava_types::ErrorCode;

use crate::error::check;
use crate::{ClientError, Connection};

const HANDSHAKE_VERSION: i16 = 1;
const AUTHENTICATE_VERSION: i16 = 2;

/// Logs in, and returns the session's lifetime if it has one. The caller must have no request in flight.
pub(super) fn log_in<'a>(
    connection: &'a mut Connection,
    config: &'a sasl::ClientConfig,
) -> Boxed<'a, Result<Option<Duration>, ClientError>> {
    Box::pin(authenticate(connection, config))
}

async fn authenticate(
    connection: &mut Connection,
    config: &sasl::ClientConfig,
) -> Result<Option<Duration>, ClientError> {
    let (mut exchange, mut message) = config.begin().await.map_err(failure)?;
    select_mechanism(connection, config.mechanism()).await?;
    loop {
        let request = make!(SaslAuthenticateRequest { auth_bytes: message.into() });
        let response = connection.exchange(AUTHENTICATE_VERSION, &request).await?;
        if let Err(error) = check(response.error_code) {
            let cause = response.error_message.map_or_else(|| error.to_string(), |message| message.to_string());
            return Err(ClientError::Authentication(format!("the broker refused the SASL login: {cause}")));
        }
        match exchange.step(&response.auth_bytes).map_err(failure)? {
            Some(next) => message = next,
            None => {
                let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|lifetime| *lifetime > 0);
                return Ok(lifetime_ms.map(Duration::from_millis));
            }
        }
    }
}

async fn select_mechanism(connection: &mut Connection, mechanism: sasl::Mechanism) -> Result<(), ClientError> {
    let request = make!(SaslHandshakeRequest { mechanism: mechanism.name().into() });
    let response = connection.exchange(HANDSHAKE_VERSION, &request).await?;
    check(response.error_code).map_err(|error| {
        ClientError::Authentication(match error {
            ClientError::Refused(ErrorCode::UnsupportedSaslMechanism) => {
                let enabled: Vec<_> = response.mechanisms.iter().map(ToString::to_string).collect();
                format!("the broker does not offer sasl.mechanism={mechanism}; it offers {}", enabled.join(", "))
            }
            ClientError::Refused(ErrorCode::IllegalSaslState) => {
                "the listener does not use SASL; check security.protocol".to_owned()
            }
            other => format!("the SASL handshake failed: {other}"),
        })
    })
}

fn failure(error: sasl::ClientError) -> ClientError {
    match error {
        sasl::ClientError::TokenUnavailable(_) => io::Error::other(error).into(),
        sasl::ClientError::TokenRefused(_) | sasl::ClientError::InvalidChallenge(_) => {
            ClientError::Authentication(format!("the SASL login failed: {error}"))
        }
    }
}
