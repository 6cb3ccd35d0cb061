//! ApiVersions: the APIs, versions and features of this broker. A client sends it before it knows which versions are
//! supported.

use bytes::Bytes;
use vltava_metadata::{ClusterImage, features};
use vltava_protocol::frame;
use vltava_protocol::make;
use vltava_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use vltava_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use vltava_protocol::versions::ApiKey;
use vltava_types::{BrokerId, ErrorCode};

use crate::api::is_served;
use crate::api::request::access::{Access, AccessContext};
use crate::schemas;

pub const ACCESS: Access<ApiVersionsRequest> = Access::everyone();

pub async fn handle(context: &AccessContext<'_>, request: ApiVersionsRequest) -> ApiVersionsResponse {
    context.software.on_api_versions(context.version, &request);
    if let Some(tally) = context.meter.tally() {
        let client_id = context.client_id.unwrap_or_default();
        tally.on_api_versions(client_id, &request.client_software_name, &request.client_software_version);
    }
    let apis = ApiKey::ALL.iter().copied().filter(|api| is_served(*api));
    let mut response = respond(&request, context.version, context.broker.node_id, &context.image, apis);
    if response.error_code == ErrorCode::RebootstrapRequired.code() {
        tracing::debug!(
            peer = %context.connection.peer,
            cluster_id = request.cluster_id.as_deref(),
            node_id = request.node_id,
            "a client wants another broker; check advertised.listeners if this repeats"
        );
    }
    if !response.supported_features.is_empty() && context.client_id == Some(schemas::CLIENT_ID) {
        let name = schemas::CONDITIONAL_APPEND.into();
        response.supported_features.push(make!(SupportedFeatureKey { name, min_version: 1, max_version: 1 }));
    }
    response
}

/// The response of a listener that serves `apis`.
pub fn respond(
    request: &ApiVersionsRequest,
    version: i16,
    node_id: BrokerId,
    image: &ClusterImage,
    apis: impl IntoIterator<Item = ApiKey>,
) -> ApiVersionsResponse {
    let names_itself_properly =
        is_software_name(&request.client_software_name) && is_software_name(&request.client_software_version);
    let names_half_a_target = request.cluster_id.is_some() != (request.node_id != BrokerId::NONE.value());
    if (version >= 3 && !names_itself_properly) || names_half_a_target {
        return make!(ApiVersionsResponse { error_code: ErrorCode::InvalidRequest.code() });
    }
    // The client's metadata is stale if the address now leads to another broker or cluster (KIP-1242).
    if let Some(cluster_id) = &request.cluster_id
        && (cluster_id.as_str() != image.cluster_id || BrokerId(request.node_id) != node_id)
    {
        return make!(ApiVersionsResponse { error_code: ErrorCode::RebootstrapRequired.code() });
    }

    let api_keys = apis.into_iter().map(describe).collect();
    let mut response = make!(ApiVersionsResponse { api_keys });
    if version >= 3 {
        // Clients below version 4 cannot read a range that starts at 0 (KAFKA-17492).
        response.supported_features = features::ALL
            .iter()
            .chain([&features::METADATA_VERSION])
            .filter(|feature| version >= 4 || feature.min_level > 0)
            .map(|feature| {
                let name = feature.name.into();
                make!(SupportedFeatureKey { name, min_version: feature.min_level, max_version: feature.max_level })
            })
            .collect();
        let finalized = image.features.iter().map(|(name, level)| (name.as_str(), *level));
        response.finalized_features = finalized
            .chain([(features::METADATA_VERSION.name, features::METADATA_VERSION.max_level)])
            .map(|(name, level)| {
                make!(FinalizedFeatureKey { name: name.into(), max_version_level: level, min_version_level: level })
            })
            .collect();
        response.finalized_features_epoch = image.offset.value();
    }
    response
}

/// The response to an unsupported version. It uses version 0, which every client can read, and lists the versions to
/// retry with (KIP-511).
pub fn too_new(correlation_id: i32) -> Bytes {
    let response = make!(ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![describe(ApiKey::ApiVersions)],
    });
    frame::encode_response(ApiKey::ApiVersions, 0, correlation_id, &response)
        .expect("an error code and one key fit version 0")
}

fn describe(api: ApiKey) -> ApiVersion {
    let versions = api.advertised_versions();
    make!(ApiVersion { api_key: api.code(), min_version: *versions.start(), max_version: *versions.end() })
}

/// Whether a name consists of letters and digits, with dots and dashes allowed inside.
fn is_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return false };
    let is_inner = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() && bytes.iter().all(is_inner)
}
