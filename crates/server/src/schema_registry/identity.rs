//! Checks which broker a connection of the registry has reached (KIP-1242).

use vltava_client::{ClientError, Connection};
use vltava_protocol::make;
use vltava_protocol::messages::ApiVersionsRequest;
use vltava_types::{BrokerId, ErrorCode};

/// The first version that names its target.
const API_VERSIONS_VERSION: i16 = 5;

/// A request that names no target.
pub fn api_versions() -> ApiVersionsRequest {
    make!(ApiVersionsRequest {
        client_software_name: "vltava".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
    })
}

/// Whether the broker denies being `broker` of this cluster. Releases before 0.1.3 cannot be asked.
pub async fn is_other_broker(
    connection: &mut Connection,
    cluster_id: &str,
    broker: BrokerId,
) -> Result<bool, ClientError> {
    let mut request = api_versions();
    (request.cluster_id, request.node_id) = (Some(cluster_id.into()), broker.value());
    connection.send(API_VERSIONS_VERSION, &request).await?;
    // An older release answers in version 0. In every version, the error code follows the correlation id.
    let response = connection.receive_frame().await?;
    let code = response.get(size_of::<i32>()..).and_then(<[u8]>::first_chunk).ok_or(ClientError::Incomplete)?;
    Ok(i16::from_be_bytes(*code) == ErrorCode::RebootstrapRequired.code())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use vltava_client::Options;
    use vltava_protocol::frame;
    use vltava_protocol::messages::ApiVersionsResponse;
    use vltava_protocol::versions::ApiKey;

    use super::*;

    #[tokio::test]
    async fn only_a_denial_means_another_broker() {
        for (version, error, expected) in [
            (API_VERSIONS_VERSION, ErrorCode::None, false),
            (API_VERSIONS_VERSION, ErrorCode::RebootstrapRequired, true),
            (0, ErrorCode::UnsupportedVersion, false),
        ] {
            let (client, mut server) = tokio::io::duplex(1024);
            let response = make!(ApiVersionsResponse { error_code: error.code() });
            let response = frame::encode_response(ApiKey::ApiVersions, version, 0, &response).unwrap();
            server.write_all(&response).await.unwrap();
            let mut connection = Connection::from_stream(client, Options::default());
            assert_eq!(is_other_broker(&mut connection, "cluster", BrokerId(1)).await.unwrap(), expected, "{error:?}");
        }
    }
}
