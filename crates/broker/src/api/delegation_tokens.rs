//! The four APIs of delegation tokens (KIP-48), answered as by a Kafka without `delegation.token.secret.key`.
//!
//! Tokens are not implemented. The APIs are served because tools infer a broker's version from the advertised keys.

use vltava_security::Principal;
use vltava_types::ErrorCode;

use crate::api::request::access::AccessContext;
use crate::config::SecurityProtocol;

/// The timestamps of a response that the broker refuses. Kafka's controller, which reports that tokens are disabled,
/// leaves them 0.
const NO_TIMESTAMP: i64 = -1;

pub mod create {
    use vltava_acl::{Operation, Resource, ResourceType};
    use vltava_protocol::make;
    use vltava_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse, StrBytes};
    use vltava_types::ErrorCode;

    use super::{is_authenticated, timestamp};
    use crate::api::request::access::{Access, AccessContext};

    const USER: &str = "User";

    /// Only a token for another owner needs a permission.
    pub const ACCESS: Access<CreateDelegationTokenRequest> =
        Access::per_resource(&[(Operation::CreateTokens, ResourceType::User)]);

    pub async fn handle(
        context: &AccessContext<'_>,
        request: CreateDelegationTokenRequest,
    ) -> CreateDelegationTokenResponse {
        let requester: (StrBytes, StrBytes) = (USER.into(), context.principal.name().into());
        let (principal_type, principal_name) = match request.owner_principal_name.filter(|name| !name.is_empty()) {
            Some(name) => (request.owner_principal_type.unwrap_or_default(), name),
            None => requester.clone(),
        };
        let owner = format!("{}:{}", principal_type.as_str(), principal_name.as_str());
        let resource = Resource { resource_type: ResourceType::User, name: &owner };
        let error = if !is_authenticated(context) {
            ErrorCode::DelegationTokenRequestNotAllowed
        } else if owner != context.principal.as_str() && context.authorize(Operation::CreateTokens, resource).is_err() {
            ErrorCode::DelegationTokenAuthorizationFailed
        } else if request.renewers.iter().any(|renewer| renewer.principal_type.as_str() != USER) {
            ErrorCode::InvalidPrincipalType
        } else {
            ErrorCode::DelegationTokenAuthDisabled
        };
        let mut response = make!(CreateDelegationTokenResponse {
            error_code: error.code(),
            principal_type,
            principal_name,
            issue_timestamp_ms: timestamp(error),
            expiry_timestamp_ms: timestamp(error),
            max_timestamp_ms: timestamp(error),
        });
        if context.version >= 3 {
            (response.token_requester_principal_type, response.token_requester_principal_name) = requester;
        }
        response
    }
}

pub mod renew {
    use vltava_protocol::make;
    use vltava_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

    use super::{refusal, timestamp};
    use crate::api::request::access::{Access, AccessContext};

    pub const ACCESS: Access<RenewDelegationTokenRequest> = Access::everyone();

    pub async fn handle(context: &AccessContext<'_>, _: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
        let error = refusal(context);
        make!(RenewDelegationTokenResponse { error_code: error.code(), expiry_timestamp_ms: timestamp(error) })
    }
}

pub mod expire {
    use vltava_protocol::make;
    use vltava_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

    use super::{refusal, timestamp};
    use crate::api::request::access::{Access, AccessContext};

    pub const ACCESS: Access<ExpireDelegationTokenRequest> = Access::everyone();

    pub async fn handle(context: &AccessContext<'_>, _: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
        let error = refusal(context);
        make!(ExpireDelegationTokenResponse { error_code: error.code(), expiry_timestamp_ms: timestamp(error) })
    }
}

pub mod describe {
    use vltava_protocol::make;
    use vltava_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

    use super::refusal;
    use crate::api::request::access::{Access, AccessContext};

    pub const ACCESS: Access<DescribeDelegationTokenRequest> = Access::everyone();

    pub async fn handle(
        context: &AccessContext<'_>,
        _: DescribeDelegationTokenRequest,
    ) -> DescribeDelegationTokenResponse {
        make!(DescribeDelegationTokenResponse { error_code: refusal(context).code() })
    }
}

fn refusal(context: &AccessContext<'_>) -> ErrorCode {
    if is_authenticated(context) {
        ErrorCode::DelegationTokenAuthDisabled
    } else {
        ErrorCode::DelegationTokenRequestNotAllowed
    }
}

/// Whether the client has logged in with SASL or presented a certificate.
fn is_authenticated(context: &AccessContext<'_>) -> bool {
    match context.broker.config.listener(&context.connection.listener).map(|listener| listener.security_protocol) {
        None | Some(SecurityProtocol::Plaintext) => false,
        Some(SecurityProtocol::Ssl) => *context.principal != Principal::anonymous(),
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => true,
    }
}

fn timestamp(error: ErrorCode) -> i64 {
    if error == ErrorCode::DelegationTokenAuthDisabled { 0 } else { NO_TIMESTAMP }
}
