//! Offers a node without the broker role as the replacement of a dead voter.
//!
//! Such a node never registers, so the controller cannot otherwise tell it from a broker that is still starting.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_metadata::balancer::LoadReport;
use vltava_metadata::controller::ControllerRequest;
use vltava_metadata::features::BALANCER_VERSION;
use vltava_quorum::Handle;
use vltava_types::{BrokerEpoch, BrokerId};

const INTERVAL: Duration = Duration::from_secs(2);

/// Never ends.
pub async fn offer(quorum: Handle, node_id: BrokerId) {
    loop {
        sleep(INTERVAL).await;
        let image = quorum.images().borrow().clone();
        if BALANCER_VERSION.level(&image) < 1 || quorum.status().voters.iter().any(|voter| voter.node_id == node_id) {
            continue;
        }
        let report = LoadReport {
            broker_id: node_id,
            broker_epoch: BrokerEpoch::NONE,
            applied: image.offset,
            is_controller: true,
            cordoned: String::new(),
            directories: vec![],
            move_limit: None,
        };
        // The next offer replaces one that fails.
        let _ = quorum.call(ControllerRequest::ReportLoad(report), Instant::now() + INTERVAL).await;
    }
}
