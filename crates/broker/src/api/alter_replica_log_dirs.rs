//! AlterReplicaLogDirs (KIP-113): moves replicas between the log directories of this broker while they stay online.

use std::path::Path;

use vltava_acl::Operation;
use vltava_protocol::make;
use vltava_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use vltava_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use vltava_types::{ErrorCode, PartitionIndex, TopicPartition};

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::api::request::audit::changes;
use crate::api::request::routing::by_topic;

pub const ACCESS: Access<AlterReplicaLogDirsRequest> =
    Access::cluster(Operation::Alter).audited(changes::alter_replica_log_dirs);

/// Answers once the moves have begun. DescribeLogDirs shows them, as future replicas, until they are done.
pub async fn handle(context: &RequestContext<'_>, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let topics = request.dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (dir, topic)));
    let entries =
        topics.flat_map(|(dir, topic)| topic.partitions.iter().map(|index| (topic.name.as_str(), *index, &dir.path)));
    let results = by_topic(entries).into_iter().map(|(name, paths)| {
        let partition_results = paths.into_iter().map(|(partition_index, path)| {
            let outcome = alter(context, path, name, partition_index);
            let error_code = outcome.err().unwrap_or(ErrorCode::None).code();
            make!(AlterReplicaLogDirPartitionResult { partition_index, error_code })
        });
        make!(AlterReplicaLogDirTopicResult { topic_name: name.into(), partitions: partition_results.collect() })
    });
    make!(AlterReplicaLogDirsResponse { results: results.collect() })
}

fn alter(context: &RequestContext<'_>, path: &str, topic: &str, partition: i32) -> Result<(), ErrorCode> {
    let topic_id = context.image.topic_id(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let partition = TopicPartition { topic_id, partition: PartitionIndex(partition) };
    if context.image.partition(topic_id, partition.partition).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    context.broker.replicas.alter_log_dir(partition, Path::new(path))
}
