//! Runs the balancer's planner off the controller's thread, so that a plan delays no heartbeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, oneshot};
use tracing::{info, warn};
use vltava_host::task;
use vltava_metadata::balancer::{BalancerRecord, BalancerReply, Survey};
use vltava_metadata::controller::{ControllerError, ControllerResponse};
use vltava_metadata::{ClusterImage, MetadataRecord};

use super::active_controller::Event;

/// The previews of one term. They are planned one at a time.
pub(crate) struct Previews(Arc<Semaphore>);

impl Default for Previews {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl Previews {
    pub fn answer(&self, survey: Result<Survey, ControllerError>, reply: oneshot::Sender<Option<ControllerResponse>>) {
        let turn = Arc::clone(&self.0);
        task::spawn(async move {
            let _permit = turn.acquire().await;
            if !reply.is_closed() {
                let preview = task::blocking(move || survey.map(|it| BalancerReply::Preview(it.preview()))).await;
                // The caller may have timed out.
                let _ = reply.send(Some(ControllerResponse::Balancer(preview)));
            }
        });
    }
}

/// A panic stops only the balancer. It would otherwise end one controller after another.
pub(crate) fn plan(survey: Survey, term: u64, events: mpsc::Sender<Event>) {
    task::spawn(async move {
        let plan = task::blocking(move || survey.plan()).await;
        // An error means that the quorum has stopped.
        let _ = events.send(Event::Planned(term, Box::new(plan))).await;
    });
}

/// Logs what the balancer has decided in a tick on `image`.
pub(crate) fn log(image: &ClusterImage, records: &[MetadataRecord]) {
    for record in records {
        match record {
            MetadataRecord::Balancer(BalancerRecord::Move { partition, own: Some(own) }) => {
                let topic = image.topic_name(partition.topic_id).unwrap_or_default();
                let copies_to = Vec::from_iter(own.directories.iter().map(|(broker_id, _)| broker_id.value()));
                let partition = partition.partition.value();
                let reason = own.reason.name();
                info!(topic, partition, reason, ?copies_to, "the balancer moves a partition");
            }
            MetadataRecord::Voters { voters } => {
                let is_spreading = image.voters.iter().any(|id| !voters.contains(id) && image.is_unfenced(*id));
                let voters = Vec::from_iter(BTreeSet::from_iter(voters.iter().map(|id| id.value())));
                if is_spreading {
                    info!(?voters, "the balancer spreads the voters over the racks");
                } else {
                    warn!(?voters, "the balancer replaces a dead voter");
                }
            }
            _ => {}
        }
    }
}
