//! The text of `vltava quorum recover`: where the log ends, what may be missing, and what to do next.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::json;
use vltava_broker::config::BrokerConfig;
use vltava_cli::commands::report::Report;
use vltava_metadata::controller::TRANSACTION_STATE_TOPIC;
use vltava_metadata::recovery::CLEANUP_PAUSED_UNTIL;
use vltava_node::RecoveryPlan;
use vltava_storage::{PartitionName, StoppedLog};
use vltava_types::BrokerId;

/// A longer list ends with the number of the remaining names.
const MAX_NAMES: usize = 20;

pub const AFTER_DRY_RUN: &str = "Nothing was changed. Compare all nodes that have data, and recover only the one with \
                                 the highest term and, among those, the highest offset.";

/// One row, to be compared with those of the other survivors.
pub fn summary(node_id: BrokerId, plan: &RecoveryPlan) -> Report {
    let image = &plan.surviving.image;
    let written_at = plan.surviving.written_at.and_then(|at| jiff::Timestamp::from_second(at.value() / 1000).ok());
    let mut report =
        Report::new(&["node", "term", "offset", "written_at", "cluster", "topics", "partitions", "voters"]);
    report.push(vec![
        json!(node_id.value()),
        json!(image.term),
        json!(image.offset.0),
        json!(written_at.map(|at| at.to_string())),
        json!(image.cluster_id),
        json!(image.topics.len()),
        json!(image.partitions().count()),
        json!(Vec::from_iter(plan.voters.iter().map(|id| id.value()))),
    ]);
    report
}

pub fn risks(node_id: BrokerId, plan: &RecoveryPlan) -> Vec<String> {
    let image = &plan.surviving.image;
    let mut risks = vec![
        format!(
            "Changes after offset {} to topics, assignments, configs (retention too), ACLs, users, quotas and mirrors.",
            image.offset.0
        ),
        "Records and group offsets that only the lost disks held.".to_owned(),
    ];
    if plan.surviving.is_damaged {
        risks.push("Later entries of this metadata log, which are damaged.".to_owned());
    }
    risks.extend(partition_risks(node_id, plan));
    if image.topic_by_name(TRANSACTION_STATE_TOPIC).is_some() {
        risks.push("Parts of transactions. Afterwards, `vltava doctor` finds those that hang.".to_owned());
    }
    if !image.remote.topics.is_empty() {
        let uploads = "Later uploads to the object store. They stay in the old directory for `vltava restore`, and the \
                       cluster uploads nothing until you run `vltava store fork`.";
        risks.push(uploads.to_owned());
    }
    risks
}

fn partition_risks(node_id: BrokerId, plan: &RecoveryPlan) -> impl Iterator<Item = String> {
    let image = &plan.surviving.image;
    let assignment = |log: &StoppedLog| {
        let topic_id = log.topic_id.or_else(|| image.topic_id(&log.partition.topic))?;
        image.partition(topic_id, log.partition.partition).filter(|state| state.replicas.contains(&node_id))
    };
    let mut elsewhere: BTreeSet<_> =
        image.partitions().map(|(id, _)| PartitionName::new(&image.topics[&id.topic_id].name, id.partition)).collect();
    let mut unassigned = BTreeSet::new();
    let mut newer = BTreeSet::new();
    for log in &plan.logs {
        let Some(state) = assignment(log) else {
            unassigned.insert(log.partition.clone());
            continue;
        };
        if state.is_leader_candidate(node_id) {
            elsewhere.remove(&log.partition);
        }
        if log.last_epoch > Some(state.leader_epoch) {
            newer.insert(log.partition.clone());
        }
    }
    let lists = [
        ("Records of partitions without an in-sync replica on this node, unless another broker has them", elsewhere),
        ("Logs that this metadata does not assign to this node. They are kept, but not served", unassigned),
        ("Elections, which shows that a newer metadata log existed. These logs have later epochs", newer),
    ];
    lists
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(risk, names)| format!("{risk}: {}.", list(&by_topic(names))))
}

/// One name for each topic, so that a topic with many partitions does not hide the others.
fn by_topic(partitions: BTreeSet<PartitionName>) -> BTreeSet<String> {
    let partitions = Vec::from_iter(partitions);
    let names = partitions.chunk_by(|one, next| one.topic == next.topic).map(|of_topic| match of_topic {
        [only] => only.to_string(),
        _ => format!("{} ({} partitions)", of_topic[0].topic, of_topic.len()),
    });
    names.collect()
}

pub fn kept(old_log: Option<PathBuf>) -> String {
    old_log.map(|path| format!("The old metadata log is kept in {}\n", path.display())).unwrap_or_default()
}

pub fn next_steps(config: &BrokerConfig, plan: &RecoveryPlan) -> String {
    let mut text = format!(
        "The quorum is recovered on node {}. Next:\n\
         1. Start this node.\n\
         2. Run `vltava quorum rejoin` on every other node that has data.\n\
         3. Start the other nodes, the empty ones too. A partition has no leader until all its brokers have started.",
        config.node_id
    );
    if !plan.voters.contains(&config.node_id) && !vltava_server::zookeeper::uses_discovery(config) {
        text += &format!(
            "\n   This node is not one of the voters ({}). Add {} to their controller.quorum.bootstrap.servers first, or \
             they will not find it.",
            list(&plan.voters),
            config.peer.advertised
        );
    }
    text + &format!(
        "\n4. Check the topics' retention and cleanup.policy. Retention and compaction are paused for {} hours from now, \
         so disks fill up. To resume sooner, run `vltava configs unset broker default {CLEANUP_PAUSED_UNTIL}`.\n\
         5. The balancer is paused. Check `vltava balancer plan`, and then run `vltava balancer resume`.",
        RecoveryPlan::CLEANUP_PAUSE_HOURS
    )
}

fn list(names: &BTreeSet<impl ToString>) -> String {
    let first = Vec::from_iter(names.iter().take(MAX_NAMES).map(ToString::to_string)).join(", ");
    if names.len() <= MAX_NAMES { first } else { format!("{first} and {} more", names.len() - MAX_NAMES) }
}
