//! SaslHandshake outside a login: on a listener without SASL, or when the client may not log in again. Logins are in
//! `network::connection::login`.

use vltava_protocol::make;
use vltava_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::Access;

pub const ACCESS: Access<SaslHandshakeRequest> = Access::everyone();

pub async fn handle(_: &RequestContext<'_>, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    make!(SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code() })
}
