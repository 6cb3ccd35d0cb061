//! WriteTxnMarkers: how an operator ends a hanging transaction (KIP-664). Coordinators send their markers over gRPC.

use futures::future::join_all;
use vltava_protocol::make;
use vltava_protocol::messages::write_txn_markers_request::WritableTxnMarkerTopic;
use vltava_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use vltava_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use vltava_types::{EndTxnMarker, ErrorCode, ProducerIdAndEpoch};

use crate::api::RequestContext;
use crate::api::routing::hosted_partition_by_name;
use crate::transactions::{check_enabled, write_marker};

/// Markers of one request that wait for replication at a time.
const MAX_CONCURRENT_MARKERS: usize = 256;

pub async fn handle(context: &RequestContext<'_>, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let mut markers = Vec::new();
    for requested in request.markers {
        let marker = EndTxnMarker {
            producer: ProducerIdAndEpoch::new(requested.producer_id, requested.producer_epoch),
            is_commit: requested.transaction_result,
            bumps_epoch: requested.transaction_version >= 2,
            coordinator_epoch: requested.coordinator_epoch,
            serial: None,
        };
        let mut topics = Vec::new();
        for topic in requested.topics {
            topics.push(write_topic(context, topic, marker).await);
        }
        markers.push(make!(WritableTxnMarkerResult { producer_id: requested.producer_id, topics }));
    }
    make!(WriteTxnMarkersResponse { markers })
}

async fn write_topic(
    context: &RequestContext<'_>,
    topic: WritableTxnMarkerTopic,
    marker: EndTxnMarker,
) -> WritableTxnMarkerTopicResult {
    let mut partitions = Vec::new();
    for indexes in topic.partition_indexes.chunks(MAX_CONCURRENT_MARKERS) {
        let results = join_all(indexes.iter().map(|index| write(context, &topic.name, *index, marker))).await;
        partitions.extend(indexes.iter().zip(results).map(|(index, result)| {
            let error_code = result.err().unwrap_or(ErrorCode::None).code();
            make!(WritableTxnMarkerPartitionResult { partition_index: *index, error_code })
        }));
    }
    make!(WritableTxnMarkerTopicResult { name: topic.name, partitions })
}

async fn write(context: &RequestContext<'_>, topic: &str, index: i32, marker: EndTxnMarker) -> Result<(), ErrorCode> {
    check_enabled(&context.image)?;
    let partition = hosted_partition_by_name(context.broker, &context.image, topic, index)?;
    let leader_epoch = partition.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)?;
    write_marker(context.broker, partition.id(), leader_epoch, marker).await
}
