//! Lists, describes, creates and deletes topics, and adds partitions.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::make;
use vltava_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_protocol::messages::delete_topics_request::DeleteTopicState;
use vltava_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use vltava_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeTopicPartitionsRequest,
};

use super::{Admin, AdminError, ApiError, To, check_error};
use crate::ClientError;
use crate::messages::{METADATA_VERSION, metadata_request};

const DESCRIBE_TOPIC_PARTITIONS_VERSION: i16 = 0;
const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_PARTITIONS_VERSION: i16 = 3;
const DELETE_TOPICS_VERSION: i16 = 6;

impl Admin {
    /// Lists these topics (all if `None`) with their partitions, in order of name. Each has its own error code.
    pub async fn topics(&mut self, names: Option<&[String]>) -> Result<Vec<MetadataResponseTopic>, AdminError> {
        let request = metadata_request(names, false);
        let mut topics = self.call(To::Any, METADATA_VERSION, &request, |_| Ok(())).await?.topics;
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(topics)
    }

    /// Describes these topics, including their eligible leader replicas (KIP-966), in order of name. A missing topic
    /// has an error code. Empty `names` return no topics. A broker without DescribeTopicPartitions reports no eligible
    /// leader replicas.
    pub async fn describe_topics(
        &mut self,
        names: &[String],
        page: i32,
    ) -> Result<Vec<DescribeTopicPartitionsResponseTopic>, AdminError> {
        let mut found: BTreeMap<String, DescribeTopicPartitionsResponseTopic> = BTreeMap::new();
        if names.is_empty() {
            return Ok(vec![]);
        }
        let mut cursor = None;
        loop {
            let topics = names.iter().map(|name| make!(TopicRequest { name: name.as_str().into() })).collect();
            let request = make!(DescribeTopicPartitionsRequest { topics, response_partition_limit: page, cursor });
            let response = match self.call(To::Any, DESCRIBE_TOPIC_PARTITIONS_VERSION, &request, |_| Ok(())).await {
                Err(error) if error.is_unsupported() => {
                    return Ok(self.topics(Some(names)).await?.into_iter().map(described).collect());
                }
                response => response?,
            };
            for topic in response.topics {
                let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
                match found.get_mut(&name) {
                    Some(begun) => begun.partitions.extend(topic.partitions),
                    None => _ = found.insert(name, topic),
                }
            }
            match response.next_cursor {
                None => break,
                Some(next) => {
                    cursor = Some(make!(Cursor { topic_name: next.topic_name, partition_index: next.partition_index }));
                }
            }
        }
        Ok(found.into_values().collect())
    }

    /// Creates one topic.
    pub async fn create_topic(&mut self, topic: CreatableTopic) -> Result<(), AdminError> {
        let timeout_ms = self.timeout_ms();
        let request = make!(CreateTopicsRequest { topics: vec![topic], timeout_ms });
        self.call(To::Any, CREATE_TOPICS_VERSION, &request, |response| {
            first_failure(response.topics.iter().map(|topic| (topic.error_code, topic.error_message.as_ref())))
        })
        .await?;
        Ok(())
    }

    /// Adds partitions. Fails with the error of the first rejected topic.
    pub async fn create_partitions(&mut self, topics: Vec<CreatePartitionsTopic>) -> Result<(), AdminError> {
        let timeout_ms = self.timeout_ms();
        let request = make!(CreatePartitionsRequest { topics, timeout_ms });
        self.call(To::Any, CREATE_PARTITIONS_VERSION, &request, |response| {
            first_failure(response.results.iter().map(|topic| (topic.error_code, topic.error_message.as_ref())))
        })
        .await?;
        Ok(())
    }

    /// Deletes topics by name. Fails with the error of the first rejected topic.
    pub async fn delete_topics(&mut self, names: &[String]) -> Result<(), AdminError> {
        let request = self.deletion(names);
        self.call(To::Any, DELETE_TOPICS_VERSION, &request, |response| {
            first_failure(response.responses.iter().map(|topic| (topic.error_code, topic.error_message.as_ref())))
        })
        .await?;
        Ok(())
    }

    /// Deletes topics by name. Returns a result for each topic.
    pub async fn delete_each_topic(
        &mut self,
        names: &[String],
    ) -> Result<BTreeMap<String, Result<(), ApiError>>, AdminError> {
        let mut outcomes = BTreeMap::new();
        let mut left: BTreeSet<String> = names.iter().cloned().collect();
        while !left.is_empty() {
            let request = self.deletion(&std::mem::take(&mut left));
            let response = match self.call(To::Any, DELETE_TOPICS_VERSION, &request, |_| Ok(())).await {
                Ok(response) => response,
                Err(error) if outcomes.is_empty() => return Err(error),
                // The topics of a failed retry keep their earlier errors.
                Err(_) => break,
            };
            for topic in response.responses {
                let name = topic.name.as_ref().map(ToString::to_string).unwrap_or_default();
                let outcome = check_error!(topic);
                if outcome.as_ref().is_err_and(ApiError::is_transient) {
                    left.insert(name.clone());
                }
                outcomes.insert(name, outcome);
            }
            if !left.is_empty() && !self.pause().await {
                break;
            }
        }
        if names.iter().all(|name| outcomes.contains_key(name)) {
            Ok(outcomes)
        } else {
            Err(ClientError::Incomplete.into())
        }
    }

    fn deletion<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> DeleteTopicsRequest {
        let named = |name: &String| make!(DeleteTopicState { name: Some(name.as_str().into()) });
        make!(DeleteTopicsRequest { topics: names.into_iter().map(named).collect(), timeout_ms: self.timeout_ms() })
    }
}

fn described(topic: MetadataResponseTopic) -> DescribeTopicPartitionsResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| {
        make!(DescribeTopicPartitionsResponsePartition {
            error_code: partition.error_code,
            partition_index: partition.partition_index,
            leader_id: partition.leader_id,
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replica_nodes,
            isr_nodes: partition.isr_nodes,
            offline_replicas: partition.offline_replicas,
        })
    });
    let mut partitions: Vec<_> = partitions.collect();
    partitions.sort_by_key(|partition| partition.partition_index);
    make!(DescribeTopicPartitionsResponseTopic {
        error_code: topic.error_code,
        name: topic.name,
        topic_id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions,
    })
}

type Outcome<'a> = (i16, Option<&'a vltava_protocol::messages::StrBytes>);

/// The first item that did not succeed.
fn first_failure<'a>(mut outcomes: impl Iterator<Item = Outcome<'a>>) -> Result<(), ApiError> {
    outcomes.try_for_each(|(code, message)| ApiError::check(code, message))
}
