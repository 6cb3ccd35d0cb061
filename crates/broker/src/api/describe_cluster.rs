//! DescribeCluster: the brokers as this listener's clients reach them (KIP-700).

use vltava_acl::{Operation, ResourceType};
use vltava_protocol::make;
use vltava_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use vltava_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use vltava_types::ErrorCode;

use crate::api::metadata::controller_id;
use crate::api::request::access::{Access, AccessContext};

/// Kafka's `EndpointType` (KIP-919).
const BROKERS: i8 = 1;
pub const CONTROLLERS: i8 = 2;

/// Only the authorized operations need a permission.
pub const ACCESS: Access<DescribeClusterRequest> =
    Access::per_resource(&[(Operation::Describe, ResourceType::Cluster)]);

pub async fn handle(context: &AccessContext<'_>, request: DescribeClusterRequest) -> DescribeClusterResponse {
    if context.version >= 1 && request.endpoint_type != BROKERS {
        return refuse(context.version, request.endpoint_type, BROKERS);
    }
    let mut brokers = vec![];
    let include_fenced = context.version >= 2 && request.include_fenced_brokers;
    for broker in context.image.brokers.values().filter(|broker| broker.is_broker) {
        if broker.fenced && !include_fenced {
            continue;
        }
        let Some(endpoint) = broker.listeners.get(&context.connection.listener) else { continue };
        brokers.push(make!(DescribeClusterBroker {
            broker_id: broker.broker_id.value(),
            host: endpoint.host.as_str().into(),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Into::into),
            is_fenced: broker.fenced,
        }));
    }
    let mut response = make!(DescribeClusterResponse {
        cluster_id: context.image.cluster_id.as_str().into(),
        controller_id: controller_id(context, &context.image).value(),
        brokers,
    });
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = context.cluster_authorized_operations();
    }
    response
}

/// The response to a request for another endpoint type than the listener's.
pub fn refuse(version: i16, wanted: i8, served: i8) -> DescribeClusterResponse {
    let name = |endpoint_type| if endpoint_type == BROKERS { "BROKER" } else { "CONTROLLER" };
    let (error, message) = if matches!(wanted, BROKERS | CONTROLLERS) {
        let served = name(served);
        let wanted = name(wanted);
        let message =
            format!("The request was sent to an endpoint of type {served}, but we wanted an endpoint of type {wanted}");
        (ErrorCode::MismatchedEndpointType, message)
    } else {
        (ErrorCode::UnsupportedEndpointType, format!("Unsupported endpoint type {wanted}"))
    };
    let error = if version == 0 { ErrorCode::InvalidRequest } else { error };
    make!(DescribeClusterResponse { error_code: error.code(), error_message: Some(message.into()) })
}
