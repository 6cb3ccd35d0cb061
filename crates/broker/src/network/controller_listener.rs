//! Rejects Kafka clients on a controller listener, with advice to connect to a broker.
//!
//! Kafka's controllers serve admin clients that set `bootstrap.controllers` (KIP-919). Ours do not. A client treats a
//! closed connection as transient and retries until its timeout, so it gets an error that it treats as fatal:
//! UNSUPPORTED_ENDPOINT_TYPE for DescribeCluster, or SASL_AUTHENTICATION_FAILED for a login. No request body is decoded
//! and no state is read, so the client need not authenticate.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use vltava_peer::transport::Transport;
use vltava_protocol::frame::{self, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::{
    ApiVersionsResponse, DescribeClusterResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use vltava_protocol::versions::ApiKey;
use vltava_types::ErrorCode;

use crate::api::api_versions;

const ADVICE: &str = "This is a controller listener, and Vltava's controllers do not serve Kafka clients. Use \
                      bootstrap.servers (--bootstrap-server) with a broker's address instead of bootstrap.controllers: \
                      any broker forwards requests to the controller.";

const ADVERTISED: [ApiKey; 4] =
    [ApiKey::SaslHandshake, ApiKey::ApiVersions, ApiKey::SaslAuthenticate, ApiKey::DescribeCluster];

/// Further clients are disconnected without an explanation.
const MAX_CLIENTS: usize = 32;
const MAX_REQUESTS: usize = 8;
/// Enough for an OAUTHBEARER token.
const MAX_REQUEST_BYTES: u32 = 64 * 1024;
const TIMEOUT: Duration = Duration::from_secs(10);

static CLIENTS: Semaphore = Semaphore::const_new(MAX_CLIENTS);

/// Answers and closes a connection that is not from another node. `first_bytes` were read from it already.
pub async fn refuse_client(mut connection: Transport, first_bytes: Vec<u8>, from: SocketAddr) {
    if first_bytes.first_chunk().is_none_or(|length| u32::from_be_bytes(*length) > MAX_REQUEST_BYTES) {
        return tracing::warn!(%from, ?first_bytes, "closed a connection that is not from another node");
    }
    let Ok(_permit) = CLIENTS.try_acquire() else { return };
    tracing::warn!(%from, "refused a Kafka client on a controller listener; clients must connect to a broker");
    if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, answer(&mut connection, &first_bytes)).await {
        tracing::debug!(%from, %error, "closed a client's connection to a controller listener");
    }
}

async fn answer(connection: &mut (impl AsyncRead + AsyncWrite + Unpin), first_bytes: &[u8]) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(connection);
    let mut reader = tokio::io::AsyncReadExt::chain(first_bytes, reader);
    for _ in 0..MAX_REQUESTS {
        let length = reader.read_u32().await?;
        if length > MAX_REQUEST_BYTES {
            break;
        }
        let mut request = vec![0; length as usize];
        reader.read_exact(&mut request).await?;
        let Some(response) = respond(request.into()) else { break };
        writer.write_all(&response).await?;
        writer.flush().await?;
    }
    writer.shutdown().await
}

fn respond(request: Bytes) -> Option<Bytes> {
    let Header { api, version, correlation_id, .. } = match frame::read_header(request).ok()? {
        Incoming::Request { header, .. } => header,
        Incoming::ApiVersionsTooNew { correlation_id } => return Some(api_versions::too_new(correlation_id)),
        Incoming::NotBuilt { .. } => return None,
    };
    let error_message = Some(ADVICE.into());
    let encoded = match api {
        ApiKey::ApiVersions => {
            let response = make!(ApiVersionsResponse { api_keys: ADVERTISED.map(api_versions::describe).into() });
            frame::encode_response(api, version, correlation_id, &response)
        }
        // Any mechanism is accepted, because only the next response can carry a message.
        ApiKey::SaslHandshake if version >= 1 => {
            frame::encode_response(api, version, correlation_id, &SaslHandshakeResponse::default())
        }
        ApiKey::SaslAuthenticate => {
            let error_code = ErrorCode::SaslAuthenticationFailed.code();
            let response = make!(SaslAuthenticateResponse { error_code, error_message });
            frame::encode_response(api, version, correlation_id, &response)
        }
        ApiKey::DescribeCluster => {
            let error_code = ErrorCode::UnsupportedEndpointType.code();
            let response = make!(DescribeClusterResponse { error_code, error_message });
            frame::encode_response(api, version, correlation_id, &response)
        }
        _ => return None,
    };
    encoded.ok()
}
