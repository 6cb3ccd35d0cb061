//! WriteTxnMarkers: how an operator ends a hanging transaction (KIP-664). Coordinators send their markers over gRPC.

use std::collections::BTreeMap;

use futures::future::join_all;
use vltava_acl::{Operation, Resource};
use vltava_protocol::make;
use vltava_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use vltava_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use vltava_types::{EndTxnMarker, ErrorCode, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::error_responses::{ErrorResponse, Failure};
use crate::api::request::routing::hosted_partition_by_name;
use crate::transactions::{check_enabled, write_marker};

/// The most markers of one request that wait for replication concurrently.
const MAX_CONCURRENT_MARKERS: usize = 256;

pub const ACCESS: Access<WriteTxnMarkersRequest> = Access::checked(|context, _| {
    if context.allows(Operation::Alter, Resource::CLUSTER) {
        return Ok(());
    }
    context.authorize(Operation::ClusterAction, Resource::CLUSTER)
})
.audited(changes::write_txn_markers);

pub async fn handle(context: &RequestContext<'_>, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    // By producer id, topic and partition. As in Kafka, the last result for a partition wins.
    let mut results: BTreeMap<i64, BTreeMap<&str, BTreeMap<i32, ErrorCode>>> = BTreeMap::new();
    for requested in &request.markers {
        let marker = EndTxnMarker {
            producer: ProducerIdAndEpoch::new(requested.producer_id, requested.producer_epoch),
            is_commit: requested.transaction_result,
            bumps_epoch: requested.transaction_version >= 2,
            coordinator_epoch: requested.coordinator_epoch,
            serial: None,
        };
        for topic in &requested.topics {
            for indexes in topic.partition_indexes.chunks(MAX_CONCURRENT_MARKERS) {
                let written = join_all(indexes.iter().map(|index| write(context, &topic.name, *index, marker))).await;
                let errors = written.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None));
                let partitions = results.entry(requested.producer_id).or_default().entry(&topic.name).or_default();
                partitions.extend(indexes.iter().copied().zip(errors));
            }
        }
    }
    let markers = results.into_iter().map(|(producer_id, topics)| {
        make!(WritableTxnMarkerResult { producer_id, topics: topics.into_iter().map(topic_result).collect() })
    });
    make!(WriteTxnMarkersResponse { markers: markers.collect() })
}

impl ErrorResponse for WriteTxnMarkersRequest {
    fn error_response(self, failure: &Failure) -> WriteTxnMarkersResponse {
        let markers = self.markers.iter().map(|marker| {
            let topics = marker.topics.iter().map(|topic| {
                let errors = topic.partition_indexes.iter().map(|index| (*index, failure.error));
                topic_result((&topic.name, errors.collect()))
            });
            make!(WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() })
        });
        make!(WriteTxnMarkersResponse { markers: markers.collect() })
    }
}

fn topic_result((name, errors): (&str, BTreeMap<i32, ErrorCode>)) -> WritableTxnMarkerTopicResult {
    let partitions = errors.into_iter().map(|(partition_index, error)| {
        make!(WritableTxnMarkerPartitionResult { partition_index, error_code: error.code() })
    });
    make!(WritableTxnMarkerTopicResult { name: name.into(), partitions: partitions.collect() })
}

async fn write(context: &RequestContext<'_>, topic: &str, index: i32, marker: EndTxnMarker) -> Result<(), ErrorCode> {
    check_enabled(&context.image)?;
    // As in Kafka, a partition without a replica here is unknown.
    let partition = hosted_partition_by_name(context.broker, &context.image, topic, index)
        .map_err(|_| ErrorCode::UnknownTopicOrPartition)?;
    context.image.mirrors.check_writable(partition.id().topic_id).map_err(|error| error.code)?;
    let leader_epoch = partition.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
    write_marker(context.broker, partition.id(), leader_epoch, marker).await
}
