//! Decides which topics a redrive may read and write.
//!
//! Whoever can write to the dead-letter topic chooses its headers, and the redrive acts with the operator's rights. A topic
//! that a header names therefore counts only if the queue reads it or the operator has named it. A comparison with the
//! original record would not do: it lets a reader of another topic repeat that topic's records.
//!
//! Kafka's APIs need Describe on the group and DescribeConfigs on the topic, which a redrive's user may lack. The brokers
//! then answer a [`Question`]. A topic that cannot be checked either way is refused.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use vltava_client::Admin;
use vltava_client::admin::ConfigResourceType;

use super::Request;
use crate::failures::{cannot, is_denied};
use crate::inventory::REDRIVE_SUFFIX;
use crate::lookup::topic_exists;
use crate::queues::settings::describe;
use crate::redrive_checks::{Question, REDRIVE_CHECKS};
use crate::rpc::{Channel, Failure, LOCAL_TIMEOUT};

pub struct Destinations<'a> {
    request: &'a Request,
    /// By topic, the results of [`Self::refuse_source`] and of [`Self::refuse_write`].
    source_refusals: BTreeMap<String, Option<String>>,
    write_refusals: BTreeMap<String, Option<String>>,
}

impl<'a> Destinations<'a> {
    pub const fn new(request: &'a Request) -> Self {
        Self { request, source_refusals: BTreeMap::new(), write_refusals: BTreeMap::new() }
    }

    /// Fails unless the topic of `--to` can take the records.
    pub async fn check_request(&mut self, admin: &mut Admin, dead_letter_topic: &str) -> anyhow::Result<()> {
        let request = self.request;
        let Some(to) = &request.to else { return Ok(()) };
        let is_own = matches!(to.strip_prefix(dead_letter_topic), Some("" | REDRIVE_SUFFIX));
        ensure!(!is_own && !to.starts_with("__"), "cannot send to {to}: it is internal, or belongs to the redrive");
        ensure!(topic_exists(admin, to).await?, "cannot send to {to}: it does not exist");
        self.refuse_write(admin, to).await?.map_or(Ok(()), |cause| Err(anyhow!("cannot send to {to}: {cause}")))
    }

    /// Why the existing topic that a dead letter names may be neither read nor written.
    pub async fn refuse_source(&mut self, admin: &mut Admin, topic: &str) -> anyhow::Result<Option<String>> {
        let Request { queue, allowed_topics, .. } = self.request;
        if allowed_topics.iter().any(|allowed| allowed == topic) {
            return Ok(None);
        }
        if let Some(refusal) = self.source_refusals.get(topic) {
            return Ok(refusal.clone());
        }
        let is_read = match admin.share_offsets(queue).await.map_err(cannot(format!("list the topics of {queue}"))) {
            Ok(offsets) => Ok(Ok(offsets.topics().iter().any(|read| read == topic))),
            Err(error) if is_denied(&error) => {
                ask(admin, &Question::IsRead { queue: queue.clone(), topic: topic.to_owned() }).await
            }
            Err(error) => Err(error),
        };
        let refusal = match is_read.with_context(|| format!("if the queue reads {topic}, add --allow-topic {topic}"))? {
            Ok(true) => None,
            Ok(false) => Some(format!("{queue} does not read {topic}; if it did before, add --allow-topic {topic}")),
            Err(cause) => Some(format!(
                "cannot tell whether {queue} reads {topic}: {cause}; give the user Describe on the group, name a topic \
                 with --to, or add --allow-topic {topic}"
            )),
        };
        self.source_refusals.insert(topic.to_owned(), refusal.clone());
        Ok(refusal)
    }

    /// Why no record may be sent to an existing topic.
    pub async fn refuse_write(&mut self, admin: &mut Admin, topic: &str) -> anyhow::Result<Option<String>> {
        if self.request.allows_compacted {
            return Ok(None);
        }
        if let Some(refusal) = self.write_refusals.get(topic) {
            return Ok(refusal.clone());
        }
        let is_compacted = match describe(admin, ConfigResourceType::Topic, topic).await {
            Ok(configs) => Ok(configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))),
            Err(error) if is_denied(&error) => ask(admin, &Question::IsCompacted { topic: topic.to_owned() }).await?,
            Err(error) => return Err(error),
        };
        let refusal = match is_compacted {
            Ok(false) => None,
            Ok(true) => Some(format!(
                "{topic} is compacted, so old values would replace newer ones, and deleted keys would return; name \
                 another topic with --to, or add --allow-compacted"
            )),
            Err(cause) => Some(format!(
                "cannot tell whether {topic} is compacted: {cause}; give the user DescribeConfigs on the topic, or add \
                 --allow-compacted"
            )),
        };
        self.write_refusals.insert(topic.to_owned(), refusal.clone());
        Ok(refusal)
    }
}

/// Asks all brokers, because FindCoordinator needs Describe on the group. The inner error is a refusal to answer, and the
/// outer one an outage.
async fn ask(admin: &mut Admin, question: &Question) -> anyhow::Result<Result<bool, Failure>> {
    let mut channel = Channel::new(admin.fork(), REDRIVE_CHECKS);
    loop {
        let (answers, retriable) = match channel.call_all::<bool>(question, LOCAL_TIMEOUT).await {
            Ok(outcome) => outcome,
            Err(refusal) => return Ok(Err(refusal)),
        };
        if !answers.is_empty() {
            // A silent broker may have used up the time.
            admin.restart_time_limit();
            return Ok(Ok(answers.contains(&true)));
        }
        let failure = retriable.unwrap_or_else(|| Failure::retriable("no broker is live"));
        channel.back_off(failure).await.context("cannot check the destination; see `vltava doctor`")?;
    }
}
