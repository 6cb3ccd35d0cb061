//! SaslAuthenticate outside a login. Logins are in `network::connection::login`.

use vltava_protocol::make;
use vltava_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::Access;

pub const ACCESS: Access<SaslAuthenticateRequest> = Access::everyone();

pub async fn handle(_: &RequestContext<'_>, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    make!(SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("SaslAuthenticate request received after successful authentication".into()),
    })
}
