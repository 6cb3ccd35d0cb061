//! Decides which topics a redrive may read and write.
//!
//! Whoever can write to the dead-letter topic chooses its headers, and the redrive acts with the operator's rights. A topic
//! that a header names therefore counts only if the queue reads it or the operator has named it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use vltava_client::admin::ConfigResourceType;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::Request;
use crate::Notices;
use crate::failures::{Failed, cannot};
use crate::inventory::REDRIVE_SUFFIX;
use crate::queues::settings::{describe, topic_exists};

pub struct Destinations<'a> {
    request: &'a Request,
    /// Looked up for the first dead letter that needs them.
    queue_topics: Option<BTreeSet<String>>,
    /// The user may not describe the queue, which earlier releases did not need.
    is_queue_hidden: bool,
    is_compacted: BTreeMap<String, bool>,
}

impl<'a> Destinations<'a> {
    pub const fn new(request: &'a Request) -> Self {
        Self { request, queue_topics: None, is_queue_hidden: false, is_compacted: BTreeMap::new() }
    }

    /// Fails unless the topic of `--to` can take the records.
    pub async fn check_request(
        &mut self,
        admin: &mut Admin,
        dead_letter_topic: &str,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()> {
        let request = self.request;
        let Some(to) = &request.to else { return Ok(()) };
        let is_own = matches!(to.strip_prefix(dead_letter_topic), Some("" | REDRIVE_SUFFIX));
        ensure!(!is_own && !to.starts_with("__"), "cannot send to {to}: it is internal, or belongs to the redrive");
        ensure!(topic_exists(admin, to).await?, "cannot send to {to}: it does not exist");
        self.refuse_write(admin, to, notices)
            .await?
            .map_or(Ok(()), |cause| Err(anyhow!("cannot send to {to}: {cause}")))
    }

    /// Why the topic that a dead letter names may be neither read nor written.
    pub async fn refuse_source(
        &mut self,
        admin: &mut Admin,
        topic: &str,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Option<String>> {
        let Request { queue, allowed_topics, .. } = self.request;
        if self.is_queue_hidden || allowed_topics.iter().any(|allowed| allowed == topic) {
            return Ok(None);
        }
        if self.queue_topics.is_none() {
            let offsets = admin.share_offsets(queue).await;
            if let Err(AdminError::Api(ApiError { code: ErrorCode::GroupAuthorizationFailed, .. })) = offsets {
                self.is_queue_hidden = true;
                let danger = "so records go to any topic that a dead letter names";
                notices.notice(format!("warning: the user lacks Describe on {queue}, {danger}"))?;
                return Ok(None);
            }
            let offsets = offsets.map_err(cannot(format!("list the topics of {queue}")));
            let offsets = offsets.with_context(|| format!("if the queue reads {topic}, add --allow-topic {topic}"))?;
            self.queue_topics = Some(offsets.topics().into_iter().collect());
        }
        let is_read = self.queue_topics.as_ref().is_some_and(|topics| topics.contains(topic));
        Ok((!is_read).then(|| format!("{queue} does not read {topic}; if it did before, add --allow-topic {topic}")))
    }

    /// Why no record may be sent to an existing topic.
    pub async fn refuse_write(
        &mut self,
        admin: &mut Admin,
        topic: &str,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Option<String>> {
        const DANGER: &str = "old values would replace newer ones, and deleted keys would return";
        if self.request.allows_compacted {
            return Ok(None);
        }
        if !self.is_compacted.contains_key(topic) {
            let is_compacted = match describe(admin, ConfigResourceType::Topic, topic).await {
                Ok(configs) => configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
                // Earlier releases did not need this right.
                Err(error) if is_denied(&error) => {
                    notices.notice(format!("warning: {error:#}; if {topic} is compacted, {DANGER}"))?;
                    false
                }
                Err(error) => return Err(error),
            };
            self.is_compacted.insert(topic.to_owned(), is_compacted);
        }
        let advice = "name another topic with --to, or add --allow-compacted";
        Ok(self.is_compacted[topic].then(|| format!("{topic} is compacted, so {DANGER}; {advice}")))
    }
}

fn is_denied(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<Failed>().map(|failed| &failed.cause);
    matches!(cause, Some(AdminError::Api(ApiError { code: ErrorCode::TopicAuthorizationFailed, .. })))
}
