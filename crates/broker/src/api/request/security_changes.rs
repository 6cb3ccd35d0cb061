//! The controller call that the APIs for changing ACLs, SCRAM credentials and quotas share.

use tokio::time::Instant;
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::security::check_enabled;
use vltava_metadata::controller::{ControllerError, ControllerRequest, ControllerResponse, Decided};
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::refused::{mismatched, unanswered};

/// Sends a request to the controller, and waits until this broker's image `shows` the outcome.
///
/// `answer` extracts the outcome from the matching response variant. An error applies to the whole request.
pub async fn decide<T>(
    context: &RequestContext<'_>,
    request: ControllerRequest,
    answer: impl FnOnce(&ControllerResponse) -> Option<&Decided<T>>,
    shows: impl Fn(&ClusterImage, &T) -> bool,
) -> Result<T, ControllerError>
where
    T: Clone,
{
    let broker = context.broker;
    let deadline = Instant::now() + broker.config.network.request_timeout;
    // The feature may just have been finalized through another broker.
    let enabled = broker.wait_for_image(deadline, |image| check_enabled(image).is_ok()).await;
    check_enabled(enabled.as_ref().unwrap_or(&context.image))?;
    let response =
        broker.controller.call(request, deadline).await.map_err(|_| unanswered(ErrorCode::RequestTimedOut))?;
    let (decided_on, outcome) = answer(&response).ok_or_else(|| mismatched(&response))?.clone()?;
    // The change is committed even if a later one overwrites it before this broker has seen it.
    broker.wait_for_image(deadline, |image| image.offset >= decided_on && shows(image, &outcome)).await;
    Ok(outcome)
}

/// One result for each item of a request. The valid items take the controller's results in order.
pub fn merge<I, T>(
    items: &[Result<I, ControllerError>],
    decided: Result<Vec<Result<T, ControllerError>>, ControllerError>,
) -> Vec<Result<T, ControllerError>> {
    let mut decided = decided.map(Vec::into_iter);
    let results = items.iter().map(|item| {
        item.as_ref().map_err(Clone::clone)?;
        let next = decided.as_mut().map_err(|error| error.clone())?.next();
        next.unwrap_or_else(|| Err(unanswered(ErrorCode::UnknownServerError)))
    });
    results.collect()
}
