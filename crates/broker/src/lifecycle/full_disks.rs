//! Reports the replicas in full log directories to the controller, which moves their leaderships.

use std::sync::Arc;

use tokio::time::{Duration, Instant, sleep};
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, FullReplicas};
use vltava_metadata::features::CONTROLLER_VERSION;
use vltava_types::BrokerId;

use crate::controller::Controller;
use crate::replica_manager::ReplicaManager;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An unchanged report is repeated this often, because the controller may have changed, and reports expire.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Never ends. Sends nothing while all directories have space.
pub(super) async fn report(broker_id: BrokerId, controller: Arc<dyn Controller>, manager: Arc<ReplicaManager>) {
    let images = controller.images();
    let mut reported = vec![];
    let mut reported_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let replicas = manager.full_replicas();
        if replicas == reported && (replicas.is_empty() || reported_at.elapsed() < REPEAT_INTERVAL) {
            continue;
        }
        let broker_epoch = {
            let image = images.borrow();
            image.broker(broker_id).map(|broker| broker.broker_epoch).filter(|_| CONTROLLER_VERSION.level(&image) >= 1)
        };
        let Some(broker_epoch) = broker_epoch else { continue };
        let report = FullReplicas { broker_id, broker_epoch, replicas: replicas.clone() };
        let response = controller.call(ControllerRequest::ReportFullReplicas(report), Instant::now() + REPORT_TIMEOUT);
        if matches!(response.await, Ok(ControllerResponse::ReportFullReplicas(Ok(())))) {
            (reported, reported_at) = (replicas, Instant::now());
        }
    }
}
