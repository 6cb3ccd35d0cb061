//! Copies the configs that the source sets for its groups. Those that only this cluster sets stay.

use std::collections::BTreeSet;

use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::mirrors::Failure;
use vltava_admin_messages::mirrors::omissions::Omission;
use vltava_client::admin::ConfigResourceType;
use vltava_metadata::configs::{ConfigSource, group_config};
use vltava_metadata::controller::{AlterConfigs, ConfigOperation, ControllerRequest, ControllerResponse};
use vltava_metadata::{ConfigImage, ConfigResource};
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResult;
use vltava_types::{ErrorCode, TopicId};

use super::commit::failure;
use super::{GROUPS_PER_REQUEST, Pass, Reading, has_members, is_queue};
use crate::node::{refused, unanswered};
use crate::source::{Source, check};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

impl Pass<'_> {
    /// Covers the groups that read the mirrored topics, and those that have only configs so far.
    pub(super) async fn copy_configs(&mut self, source: &mut Source, reading: &Reading) -> Result<(), Failure> {
        let mut names = BTreeSet::from_iter(source.configured_groups().await?);
        names.retain(|name| self.coordinates(name));
        let mut queues = BTreeSet::new();
        for (group, offsets) in &reading.groups {
            if offsets.iter().any(|offset| self.topics.contains_key(offset.topic.as_str())) {
                queues.extend(is_queue(group).then_some(group.group_id.as_str()));
            } else if !offsets.is_empty() {
                names.remove(group.group_id.as_str());
            }
        }
        let mut all = queues.clone();
        all.extend(names.iter().map(String::as_str));
        let all = Vec::from_iter(all);
        for chunk in all.chunks(GROUPS_PER_REQUEST) {
            for described in source.configs(None, ConfigResourceType::Group, chunk).await? {
                let group = described.resource_name.as_str();
                if let Some(why) = self.copy_configs_of(&described).await? {
                    // The configs of a consumer group are only timings.
                    let item = format!("{group}: {why}");
                    let is_noticed = queues.contains(group);
                    self.copied.omissions.insert(Omission { kind: Kind::GroupConfigs, item, is_noticed });
                }
            }
        }
        Ok(())
    }

    /// Returns why the group does not get the source's configs.
    async fn copy_configs_of(&mut self, described: &DescribeConfigsResult) -> Result<Option<String>, Failure> {
        match check(described.error_code, "DescribeConfigs on the group") {
            Err(failure) if !failure.is_retriable => return Ok(Some(failure.message)),
            checked => checked?,
        }
        let group = described.resource_name.as_str();
        let resource = ConfigResource::Group(group.to_owned());
        let image = self.node.image();
        let mut wanted = ConfigImage::new();
        for entry in described.configs.iter().filter(|entry| entry.config_source == ConfigSource::Group.code()) {
            let (name, Some(value)) = (entry.name.as_str(), entry.value.as_deref()) else { continue };
            if group_config(name).is_some_and(|config| config.parse(value).is_ok()) {
                wanted.insert(name.to_owned(), value.to_owned());
            } else {
                let item = format!("{group}: {name} is not valid here");
                self.copied.omissions.insert(Omission::named(Kind::GroupConfigs, item));
            }
        }
        let current = image.configs.get(&resource).into_iter().flat_map(|configs| configs.keys());
        let kept = current.filter(|name| !wanted.contains_key(*name));
        self.copied
            .warnings
            .extend(kept.map(|name| format!("group {group} keeps {name}, which the source does not set")));
        let dead_letters = wanted.get(DEAD_LETTER_TOPIC).map(|topic| topic.trim().to_owned());
        wanted.retain(|name, value| image.config(&resource, name) != Some(value.as_str()));
        if let Some(name) = wanted.keys().next() {
            if self.is_in_use(group).await? {
                return Ok(Some(format!("it is in use here, with another {name}")));
            }
            let operations = wanted.into_iter().map(|(name, value)| ConfigOperation::Set { name, value }).collect();
            let request =
                AlterConfigs { resources: vec![(resource, operations)], replace_all: false, validate_only: false };
            let Some(ControllerResponse::AlterConfigs(results)) =
                self.node.ask(ControllerRequest::AlterConfigs(request)).await
            else {
                return Err(unanswered());
            };
            match results.into_iter().try_for_each(|(_, result)| result) {
                // The source may have wider bounds. That must not hold back the offsets.
                Err(error) if error.code == ErrorCode::InvalidConfig => return Ok(Some(error.message)),
                outcome => outcome.map_err(refused)?,
            }
        }
        let Some(topic) = dead_letters.filter(|topic| !topic.is_empty()) else { return Ok(None) };
        let Some(id) = image.topic_id(&topic) else {
            return Ok(Some(format!("its dead-letter topic {topic} does not exist here")));
        };
        if self.is_final && image.mirrors.topics.contains_key(&id) && !self.topics.contains_key(topic.as_str()) {
            self.copied.warnings.insert(format!("the dead letters of queue {group} wait until {topic} is promoted"));
        }
        Ok(None)
    }

    /// Whether the group has members here, or reads a topic that is not a mirror.
    async fn is_in_use(&self, group: &str) -> Result<bool, Failure> {
        let listed = self.node.groups.list().await.map_err(failure)?;
        let Some(listed) = listed.iter().find(|listed| listed.group_id.as_str() == group) else { return Ok(false) };
        let topics: Vec<TopicId> = if is_queue(listed) {
            self.node.groups.queue(group).await.map_err(failure)?.keys().map(|id| id.topic_id).collect()
        } else {
            let stored = self.node.groups.fetch(listed.group_id.clone()).await.map_err(failure)?;
            stored.topics.iter().filter_map(|topic| self.image.topic_id(&topic.name)).collect()
        };
        let image = self.node.image();
        let is_own = |id: &TopicId| image.topic(*id).is_some() && !image.mirrors.topics.contains_key(id);
        Ok(has_members(listed) || topics.iter().any(is_own))
    }
}
