//! Feature levels between nodes: the ranges that each node supports, and updates sent to the active controller.
//!
//! These calls are rare, so each opens its own control connection.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tonic::{Code, Request, Response, Status};
use vltava_metadata::controller::ControllerError;
use vltava_metadata::features::{FeatureUpdate, SupportedFeatures, UpdateFeatures};
use vltava_types::ErrorCode;

use crate::client::{Destination, NodeChannel, unary};
use crate::positions::refuse;
use crate::server::Routes;
use crate::{CallError, Plane};

use messages::features_client::FeaturesClient;
use messages::features_server::{Features, FeaturesServer};
use messages::{Level, Range, SupportedRequest, SupportedResponse, UpdateRequest, UpdateResponse};

/// The server side. An outer error means that the request is not for this node, or that its outcome is unknown.
pub trait FeaturesHandler: Send + Sync + 'static {
    fn supported(&self, node_id: u64) -> Result<SupportedFeatures, CallError>;

    fn update(
        &self,
        cluster_id: String,
        request: UpdateFeatures,
    ) -> impl Future<Output = Result<Result<(), ControllerError>, CallError>> + Send;
}

/// Adds the service to a plane. Messages are limited to tonic's default of 4 MiB.
pub fn add_routes<H: FeaturesHandler>(routes: Routes, handler: Arc<H>) -> Routes {
    routes.with(FeaturesServer::new(Service { handler }))
}

/// Asks a node which levels it supports.
pub async fn supported(
    to: &impl Destination,
    node_id: u64,
    deadline: Duration,
) -> Result<SupportedFeatures, CallError> {
    let mut client = FeaturesClient::new(NodeChannel::new(to, Plane::Control));
    let call = |request| async move { if_implemented(client.supported(request).await) };
    let Some(response) = unary(deadline, SupportedRequest { node_id }, call).await? else {
        return Ok(SupportedFeatures::first_release());
    };
    let read = |range: Range| Ok((range.name, short(range.min_level)?..=short(range.max_level)?));
    response.ranges.into_iter().map(read).collect::<Result<_, _>>().map(SupportedFeatures)
}

/// Sends an update to the active controller.
pub async fn update(
    to: &impl Destination,
    cluster_id: String,
    request: UpdateFeatures,
    deadline: Duration,
) -> Result<Result<(), ControllerError>, CallError> {
    let write = |(name, FeatureUpdate { level, is_downgrade })| Level { name, level: level.into(), is_downgrade };
    let levels = request.updates.into_iter().map(write).collect();
    let message = UpdateRequest { cluster_id, levels, validate_only: request.validate_only };
    let mut client = FeaturesClient::new(NodeChannel::new(to, Plane::Control));
    let call = |request| async move { if_implemented(client.update(request).await) };
    let Some(response) = unary(deadline, message, call).await? else {
        let message = "The active controller does not support feature updates. Upgrade every node first.".to_owned();
        return Ok(Err(ControllerError { code: ErrorCode::InvalidUpdateVersion, message }));
    };
    let outcome = ErrorCode::check(short(response.error_code)?);
    Ok(outcome.map_err(|code| ControllerError { code, message: response.error_message }))
}

struct Service<H> {
    handler: Arc<H>,
}

#[tonic::async_trait]
impl<H: FeaturesHandler> Features for Service<H> {
    async fn supported(&self, request: Request<SupportedRequest>) -> Result<Response<SupportedResponse>, Status> {
        let supported = self.handler.supported(request.into_inner().node_id).map_err(refuse)?;
        let ranges = supported.0.into_iter().map(|(name, levels)| Range {
            name,
            min_level: i32::from(*levels.start()),
            max_level: i32::from(*levels.end()),
        });
        Ok(Response::new(SupportedResponse { ranges: ranges.collect() }))
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Result<Response<UpdateResponse>, Status> {
        let UpdateRequest { cluster_id, levels, validate_only } = request.into_inner();
        let read =
            |Level { name, level, is_downgrade }| Ok((name, FeatureUpdate { level: short(level)?, is_downgrade }));
        let updates = levels.into_iter().map(read).collect::<Result<_, _>>().map_err(refuse)?;
        let outcome = self.handler.update(cluster_id, UpdateFeatures { updates, validate_only }).await;
        Ok(Response::new(match outcome.map_err(refuse)? {
            Ok(()) => UpdateResponse::default(),
            Err(error) => UpdateResponse { error_code: error.code.code().into(), error_message: error.message },
        }))
    }
}

/// `None` from a node whose release lacks the service.
pub(crate) fn if_implemented<T>(answer: Result<Response<T>, Status>) -> Result<Response<Option<T>>, Status> {
    match answer {
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        answer => answer.map(|response| response.map(Some)),
    }
}

fn short(value: i32) -> Result<i16, CallError> {
    i16::try_from(value).map_err(|_| CallError::Refused(format!("{value} does not fit into 16 bits")))
}

mod messages {
    #![allow(clippy::all, missing_docs)]
    tonic::include_proto!("vltava.features");
}
