//! Looks up positions in any partitions of the cluster, by asking their leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_metadata::ClusterImage;
use vltava_peer::Plane;
use vltava_peer::client::{FIRST_CALL_TIMEOUT, NodeAddress, NodeChannel};
use vltava_peer::failures::Transfer;
use vltava_peer::positions::{self, LagInfo, MAX_POSITIONS, Position, PositionsHandler as _, PositionsRequest};
use vltava_types::{BrokerId, Offset};

use super::ReplicaManager;

/// Each request opens a connection, and may carry tens of kilobytes each way.
const REQUEST_TIMEOUT: Duration = FIRST_CALL_TIMEOUT.saturating_add(Duration::from_secs(2));

impl ReplicaManager {
    /// The results by index in `wanted`. Omits the partitions whose leader is absent, changing or silent. Sends one
    /// request at a time.
    pub async fn ask_leaders(&self, image: &ClusterImage, wanted: &[Position]) -> BTreeMap<usize, LagInfo> {
        let found = self.ask_leaders_with_log_starts(image, wanted).await;
        found.into_iter().map(|(index, (lag_info, _))| (index, lag_info)).collect()
    }

    /// As [`ReplicaManager::ask_leaders`], with the log start offsets that the leaders report.
    pub async fn ask_leaders_with_log_starts(
        &self,
        image: &ClusterImage,
        wanted: &[Position],
    ) -> BTreeMap<usize, (LagInfo, Option<Offset>)> {
        let mut by_leader: BTreeMap<BrokerId, Vec<usize>> = BTreeMap::new();
        for (index, Position { partition, .. }) in wanted.iter().enumerate() {
            if let Some(leader) = image.partition(partition.topic_id, partition.partition).and_then(|it| it.leader) {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        let mut results = BTreeMap::new();
        for (leader, indexes) in by_leader {
            for asked in indexes.chunks(MAX_POSITIONS) {
                let positions = asked.iter().map(|index| wanted[*index]).collect();
                let request = PositionsRequest { cluster_id: image.cluster_id.clone(), leader, positions };
                let found = if leader == self.broker.id() {
                    self.find_with_log_starts(request).await
                } else {
                    let Some(other) = image.broker(leader) else { continue };
                    let channel = NodeChannel::new(&NodeAddress::new(leader, &other.peer), Plane::Data);
                    positions::find_with_log_starts(channel, request, REQUEST_TIMEOUT).await
                };
                let found =
                    found.inspect_err(|error| self.transfer_failures().record(Transfer::Positions, leader, error));
                // A silent leader costs one timeout, however many positions it has.
                let Ok(found) = found else { break };
                let found = asked.iter().zip(found);
                results.extend(found.filter_map(|(index, info)| Some((*index, info.ok()?))));
            }
        }
        results
    }
}
