//! DescribeLogDirs: the replicas and the free space of each log directory of this broker.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::Operation;
use vltava_metadata::balancer::{CORDONED_LOG_DIRS, is_cordoned};
use vltava_protocol::make;
use vltava_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use vltava_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use vltava_protocol::set_aside::encode_last_copies;
use vltava_types::ErrorCode;

use crate::api::RequestContext;
use crate::api::request::access::Access;
use crate::replica_manager::LogDirStatus;

/// Topic and index of the partitions asked for; `None` asks for all.
type Wanted = Option<BTreeSet<(String, i32)>>;

pub const ACCESS: Access<DescribeLogDirsRequest> = Access::cluster(Operation::Describe);

pub async fn handle(context: &RequestContext<'_>, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let wanted: Wanted = request.topics.as_ref().map(|topics| {
        let partitions = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)));
        partitions.collect()
    });
    let directories = context.broker.replicas.log_dirs();
    let set_aside = context.broker.replicas.set_aside_usage();
    let cordoned =
        context.broker.config.with_image(&context.image).broker_value(CORDONED_LOG_DIRS).value.unwrap_or_default();
    let results = directories.iter().map(|directory| {
        let mut result = describe(context.version, directory, &wanted);
        result.is_cordoned = context.version >= 5 && is_cordoned(&cordoned, &directory.path);
        // Earlier versions have no tagged fields.
        if context.version >= 2 {
            let here = set_aside.iter().filter(|usage| usage.directory == directory.path);
            result.unknown_tagged_fields = encode_last_copies(here.map(|usage| usage.last_copies).sum());
        }
        result
    });
    make!(DescribeLogDirsResponse { results: results.collect() })
}

fn describe(version: i16, directory: &LogDirStatus, wanted: &Wanted) -> DescribeLogDirsResult {
    let mut result = make!(DescribeLogDirsResult { log_dir: directory.path.display().to_string().into() });
    if !directory.online {
        result.error_code = ErrorCode::KafkaStorageError.code();
        return result;
    }
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for partition in &directory.partitions {
        let name = partition.name();
        let index = name.partition.value();
        if wanted.as_ref().is_some_and(|wanted| !wanted.contains(&(name.topic.clone(), index))) {
            continue;
        }
        let lag = partition.high_watermark().value() - partition.log_end_offset().value();
        topics.entry(&name.topic).or_default().push(make!(DescribeLogDirsPartition {
            partition_index: index,
            partition_size: i64::try_from(partition.size_bytes()).unwrap_or(i64::MAX),
            offset_lag: lag.max(0),
        }));
    }
    for future in &directory.futures {
        let name = future.partition.name();
        let index = name.partition.value();
        if wanted.as_ref().is_none_or(|wanted| wanted.contains(&(name.topic.clone(), index))) {
            topics.entry(&name.topic).or_default().push(make!(DescribeLogDirsPartition {
                partition_index: index,
                partition_size: i64::try_from(future.size_bytes).unwrap_or(i64::MAX),
                offset_lag: future.offset_lag,
                is_future_key: true,
            }));
        }
    }
    let topics =
        topics.into_iter().map(|(name, partitions)| make!(DescribeLogDirsTopic { name: name.into(), partitions }));
    result.topics = topics.collect();
    if version >= 4 {
        let byte_count = |bytes: Option<u64>| bytes.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(-1);
        result.total_bytes = byte_count(directory.total_bytes);
        result.usable_bytes = byte_count(directory.usable_bytes);
    }
    result
}
