//! `vltava streams`, and the reset that `kafka-streams-application-reset` shares.

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::json;
use vltava_client::admin::Partition;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::failures::Failures;
use super::groups::offsets_at;
use super::place::{Place, place};
use super::report::Report;
use super::{Common, Outcome, cannot};
use crate::console::Console;
use crate::kafka::group_offsets::Group;

/// The last two are those of Kafka Streams' foreign-key joins.
const INTERNAL_SUFFIXES: &[&str] =
    &["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make a stopped application process its input again: delete its internal topics and rewind its offsets.
    Reset {
        #[command(flatten)]
        common: Common,
        application_id: String,
        /// The topics to rewind; all that the application has offsets for if not given.
        #[arg(short = 't', long = "input-topic", value_name = "TOPIC")]
        input_topics: Vec<String>,
        /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z; UTC without a zone) or an age (15m).
        #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true, default_value = "earliest")]
        to: Place,
        /// Do it, instead of showing what would be done.
        #[arg(long)]
        execute: bool,
    },
}

/// What a reset changes.
pub(crate) struct Reset {
    pub(crate) offsets: BTreeMap<Partition, i64>,
    pub(crate) internal_topics: Vec<String>,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    let Command::Reset { common, application_id: id, input_topics, to, execute } = command;
    let mut admin = common.admin(console).await?;
    let reset = Reset::plan(&mut admin, &id, (!input_topics.is_empty()).then_some(&input_topics), to).await?;
    let is_empty = reset.offsets.is_empty() && reset.internal_topics.is_empty();
    anyhow::ensure!(!is_empty, "{id} has no offsets and no internal topics; is that its application.id?");
    if let Some(warning) = to.warning(reset.offsets.values().copied()).filter(|_| !reset.offsets.is_empty()) {
        console.complain(warning)?;
    }
    if execute {
        reset.execute(&mut admin, &id).await?;
    }
    let mut report = Report::new(&["action", "topic", "partition", "offset"]);
    for ((topic, partition), offset) in &reset.offsets {
        report.push(vec![json!("rewind"), json!(topic), json!(partition), json!(offset)]);
    }
    for topic in &reset.internal_topics {
        report.push(vec![json!("delete"), json!(topic), json!(null), json!(null)]);
    }
    common.show(&report, console)?;
    if !execute {
        console.complain("nothing is changed without --execute")?;
    }
    Ok(())
}

impl Reset {
    /// Changes nothing. Without `inputs`, every topic with a committed offset that is not internal is an input.
    pub(crate) async fn plan(
        admin: &mut Admin,
        id: &str,
        inputs: Option<&[String]>,
        to: Place,
    ) -> anyhow::Result<Self> {
        match Group::describe(admin, id).await {
            Ok(group) => anyhow::ensure!(
                group.members.is_empty(),
                "{id} is still active, with {} member(s); stop all instances, and wait for session.timeout.ms if one \
                 did not leave its group",
                group.members.len()
            ),
            Err(AdminError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => {}
            Err(error) => return Err(cannot(format!("describe {id}"))(error)),
        }
        let groups = admin.list_groups(&[], &[]).await.map_err(cannot("list groups"))?;
        let groups: Vec<&str> = groups.iter().map(|group| group.group_id.as_str()).collect();
        let topics = admin.topics(None).await.map_err(cannot("list topics"))?;
        let internal_topics: Vec<String> = (topics.iter().filter_map(|topic| topic.name.as_ref()))
            .map(ToString::to_string)
            .filter(|topic| is_internal(topic, id, &groups) && !inputs.unwrap_or_default().contains(topic))
            .collect();
        let partitions = match inputs {
            Some([]) => vec![],
            Some(inputs) => super::partitions(admin, inputs).await?,
            None => {
                let committed =
                    admin.committed_offsets(id).await.map_err(cannot(format!("read the offsets of {id}")))?;
                committed.into_keys().filter(|(topic, _)| !internal_topics.contains(topic)).collect()
            }
        };
        Ok(Self { offsets: offsets_at(admin, id, &partitions, to).await?, internal_topics })
    }

    /// The commit comes first, because the coordinator refuses it if an instance has started meanwhile.
    pub(crate) async fn execute(&self, admin: &mut Admin, id: &str) -> Outcome {
        if !self.offsets.is_empty() {
            admin.commit_offsets(id, &self.offsets).await.map_err(cannot(format!("reset the offsets of {id}")))?;
        }
        if !self.internal_topics.is_empty() {
            let failed = cannot("delete the internal topics (repeat the reset before you start the application)");
            let mut failures = Failures::to("delete");
            for (topic, outcome) in admin.delete_each_topic(&self.internal_topics).await.map_err(failed)? {
                // Somebody else may have deleted it since the plan.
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

/// Only names tell. The topics of `orders-eu` also begin with `orders-`, so the group with the longest id owns a topic.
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
