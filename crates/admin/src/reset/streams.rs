//! Plans and performs the reset of a stream application.

use std::collections::BTreeMap;

use vltava_client::Admin;
use vltava_client::admin::Partition;
use vltava_types::ErrorCode;

use super::{Target, apply, new_offsets, plan_partitions};
use crate::Notices;
use crate::failures::{Failures, cannot};
use crate::forecast::Change;
use crate::groups::{Group, if_found};
use crate::lookup::partitions;
use crate::place::Place;
use crate::progress::OffsetKind;

/// The last two are those of Kafka Streams' foreign-key joins.
const INTERNAL_SUFFIXES: &[&str] =
    &["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// What a reset changes.
pub struct Reset {
    pub offsets: BTreeMap<Partition, i64>,
    pub internal_topics: Vec<String>,
}

impl Reset {
    /// Changes nothing. Without `inputs`, every topic with a committed offset that is not internal is an input.
    pub async fn plan(
        admin: &mut Admin,
        id: &str,
        inputs: Option<&[String]>,
        to: Place,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Self> {
        Ok(Self::plan_with_changes(admin, id, inputs, to, notices).await?.0)
    }

    /// As [`Reset::plan`], with the changes that a forecast judges.
    pub async fn plan_with_changes(
        admin: &mut Admin,
        id: &str,
        inputs: Option<&[String]>,
        to: Place,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<(Self, Vec<Change>)> {
        let group = if_found(Group::describe(admin, id).await).map_err(cannot(format!("describe {id}")))?;
        let members = group.map_or(0, |group| group.members.len());
        anyhow::ensure!(
            members == 0,
            "{id} is still active, with {members} member(s); stop all instances, and wait for session.timeout.ms if one \
             did not leave its group"
        );
        let groups = admin.list_groups(&[], &[]).await.map_err(cannot("list groups"))?;
        let groups: Vec<&str> = groups.iter().map(|group| group.group_id.as_str()).collect();
        let topics = admin.topics(None).await.map_err(cannot("list topics"))?;
        let internal_topics: Vec<String> = (topics.iter().filter_map(|topic| topic.name.as_ref()))
            .map(ToString::to_string)
            .filter(|topic| is_internal(topic, id, &groups) && !inputs.unwrap_or_default().contains(topic))
            .collect();
        let committed = admin.committed_offsets(id).await.map_err(cannot(format!("read the offsets of {id}")))?;
        let old = BTreeMap::from_iter(committed.into_iter().map(|(partition, it)| (partition, Some(it.offset))));
        let partitions = match inputs {
            Some([]) => vec![],
            Some(inputs) => partitions(admin, inputs).await?,
            None => old.keys().filter(|(topic, _)| !internal_topics.contains(topic)).cloned().collect(),
        };
        let plan = plan_partitions(admin, id, partitions, Target::Place(to), &old, notices).await?;
        if old.is_empty() && internal_topics.is_empty() {
            notices
                .notice(format!("warning: {id} has no offsets and no internal topics; is that its application.id?"))?;
        }
        let reset = Self { offsets: new_offsets(&plan), internal_topics };
        let mut changes = Vec::from_iter(reset.internal_topics.iter().cloned().map(Change::DeleteTopic));
        changes.push(Change::Reset { group: id.to_owned(), kind: OffsetKind::Committed, plan });
        Ok((reset, changes))
    }

    /// The commit comes first, because the coordinator refuses it if an instance has started meanwhile.
    pub async fn execute(&self, admin: &mut Admin, id: &str) -> anyhow::Result<()> {
        if !self.offsets.is_empty() {
            apply(admin, id, OffsetKind::Committed, &self.offsets).await?;
        }
        if !self.internal_topics.is_empty() {
            let failed = cannot("delete the internal topics (repeat the reset before you start the application)");
            let mut failures = Failures::to("delete");
            for (topic, outcome) in admin.delete_each_topic(&self.internal_topics).await.map_err(failed)? {
                // Another client may have deleted the topic since the plan was made.
                if !outcome.as_ref().is_err_and(|error| error.code == ErrorCode::UnknownTopicOrPartition) {
                    failures.check(topic, outcome);
                }
            }
            let advice = "repeat the reset before you start the application";
            failures.finish().map_err(|error| anyhow::anyhow!("{error}\nthe rest is done; {advice}"))?;
        }
        Ok(())
    }
}

/// Decides by name alone. The topics of `orders-eu` also begin with `orders-`, so the group with the longest id owns a
/// topic.
fn is_internal(topic: &str, id: &str, groups: &[&str]) -> bool {
    let has_prefix = |id: &str| {
        let rest = topic.strip_prefix(id).and_then(|rest| rest.strip_prefix('-'));
        rest.is_some_and(|rest| INTERNAL_SUFFIXES.iter().any(|suffix| rest.ends_with(suffix)))
    };
    has_prefix(id) && !groups.iter().any(|other| other.len() > id.len() && has_prefix(other))
}

#[cfg(test)]
mod tests {
    use super::is_internal;

    #[test]
    fn topics_of_an_application_with_a_longer_id_are_kept() {
        let check = |topic| is_internal(topic, "orders", &["orders", "orders-eu", "orders-totals"]);
        assert!(check("orders-totals-changelog"));
        assert!(check("orders-by-day-repartition"));
        assert!(!check("orders-eu-totals-changelog"));
        assert!(!check("orders-changelog"));
        assert!(!check("orders-output"));
        assert!(!check("ordersx-totals-changelog"));
    }
}
