//! Grows the quorum to three voters. The leader sends itself the request of `kafka-metadata-quorum add-controller`.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::debug;
use vltava_metadata::controller::{ControllerRequest, ControllerResponse, VoterChange};
use vltava_quorum::Handle;
use vltava_types::{BrokerId, DirectoryId};

const TARGET_VOTERS: usize = 3;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Only brokers in `running` become voters, because any other has settings that determine its role. Never returns.
pub async fn run(own_id: BrokerId, quorum: &Handle, running: &watch::Receiver<BTreeSet<BrokerId>>) {
    loop {
        let next = next_change(own_id, quorum, &running.borrow());
        if let Some(change) = next {
            match quorum.call(ControllerRequest::ChangeVoter(change), Instant::now() + CALL_TIMEOUT).await {
                Ok(ControllerResponse::ChangeVoter(Ok(()))) => {}
                outcome => debug!(?outcome, "cannot change the voters yet"),
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn next_change(own_id: BrokerId, quorum: &Handle, running: &BTreeSet<BrokerId>) -> Option<VoterChange> {
    let status = quorum.status();
    let image = quorum.images().borrow().clone();
    // A new leader's image may lack the latest change of voters.
    if status.leader != Some(own_id) || image.term != status.term || VoterChange::check_enabled(&image).is_err() {
        return None;
    }
    // After a recovery, the recorded voters are not members until they return.
    let is_member = |id: &BrokerId| status.voters.iter().chain(&status.observers).any(|member| member.node_id == *id);
    let (mut voters, absent): (BTreeSet<_>, BTreeSet<_>) = image.voters.iter().copied().partition(is_member);
    voters.extend(status.voters.iter().map(|voter| voter.node_id));
    let candidates = status.observers.iter().filter_map(|learner| {
        let node_id = Some(learner.node_id).filter(|id| running.contains(id) && !voters.contains(id))?;
        let port = image.broker(node_id).filter(|broker| !broker.fenced)?.peer.port;
        Some(VoterChange::Add { node_id, directory_id: learner.directory_id, ports: vec![port] })
    });
    let candidates: Vec<_> = candidates.collect();
    // Two voters would stop with either broker, so the quorum grows only if it can reach three.
    let should_grow = voters.len() < TARGET_VOTERS && voters.len() + candidates.len() >= TARGET_VOTERS;
    // The controller refuses this directory id if the voter has returned meanwhile.
    let removals = absent.into_iter().map(|node_id| VoterChange::Remove { node_id, directory_id: DirectoryId::ZERO });
    removals.chain(candidates).next().filter(|_| should_grow)
}
