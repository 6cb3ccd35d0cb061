//! The commands about partitions: `vltava offsets`, `producers`, `log-dirs`, `elect` and `reassign`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use clap::{Args, Subcommand, ValueEnum};
use futures::future::join_all;
use serde_json::{Value, json};
use vltava_admin::moves::name;
use vltava_client::admin::{EARLIEST, ElectionType, LATEST, Partition};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_types::ErrorCode;

use super::report::Report;
use super::{Common, Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot, together};
use crate::lookup::{find_topics, partitions_of};

#[derive(Debug, Args)]
pub struct OffsetsArguments {
    #[command(flatten)]
    common: Listing,
    /// The topics; all if not given.
    topics: Vec<String>,
}

/// The first and the next offset of each partition.
pub async fn offsets(arguments: OffsetsArguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = arguments.common.admin(console).await?;
    let mut failures = Failures::to("look up");
    let partitions = partitions_of(&find_topics(&mut admin, &arguments.topics, &mut failures).await?);
    // Skip partitions without a leader, because waiting for one would use up the timeout of the others.
    let online = || partitions.iter().filter(|(_, has_leader)| **has_leader).map(|(partition, _)| partition.clone());
    let at = |place: i64| online().map(|partition| (partition, place)).collect::<BTreeMap<_, _>>();
    let starts = admin.list_offsets(&at(EARLIEST)).await.map_err(cannot("list offsets"))?;
    let ends = admin.list_offsets(&at(LATEST)).await.map_err(cannot("list offsets"))?;
    let columns = ["topic", "partition", "log_start_offset", "log_end_offset", "records", "error"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "error" && !value.is_null());
    let offline = Err(ApiError { code: ErrorCode::LeaderNotAvailable, message: None });
    for partition in partitions.keys() {
        let start = starts.get(partition).unwrap_or(&offline);
        let end = ends.get(partition).unwrap_or(&offline);
        let error = start.as_ref().err().or(end.as_ref().err()).map(|error| error.code.name());
        let start = start.as_ref().ok();
        let end = end.as_ref().ok();
        let records = start.zip(end).map(|(start, end)| end - start);
        report.push(vec![
            json!(partition.0),
            json!(partition.1),
            json!(start),
            json!(end),
            json!(records),
            json!(error),
        ]);
    }
    arguments.common.show_partial(&report, failures, console)
}

#[derive(Debug, Args)]
pub struct ProducersArguments {
    #[command(flatten)]
    common: Listing,
    topic: String,
    /// One partition only.
    #[arg(short, long)]
    partition: Option<i32>,
}

/// Shows the producer state that leaders keep to detect duplicate batches.
pub async fn producers(arguments: ProducersArguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = arguments.common.admin(console).await?;
    let mut failures = Failures::to("look up");
    let mut partitions =
        partitions_of(&find_topics(&mut admin, std::slice::from_ref(&arguments.topic), &mut failures).await?);
    partitions.retain(|(_, index), _| arguments.partition.is_none_or(|wanted| wanted == *index));
    if let Some(index) = arguments.partition.filter(|_| partitions.is_empty() && failures.is_empty()) {
        failures.add(format_args!("{}-{index}", arguments.topic), "there is no such partition");
    }
    let mut online = vec![];
    for (partition, has_leader) in partitions {
        if has_leader { online.push(partition) } else { failures.add(name(&partition), "there is no leader") }
    }
    let producers = admin.describe_producers(&online).await.map_err(cannot("describe producers"))?;
    let columns =
        ["topic", "partition", "producer_id", "producer_epoch", "last_sequence", "last_timestamp", "transaction_start"];
    let mut report = Report::new(&columns).with_text(|name, row| match (name, row) {
        ("last_timestamp", [.., last_timestamp, _start]) => vltava_admin::restore::time(last_timestamp.as_i64()?),
        _ => None,
    });
    for ((topic, partition), producers) in producers {
        for producer in failures.check(format_args!("{topic}-{partition}"), producers).unwrap_or_default() {
            let start = producer.current_txn_start_offset;
            report.push(vec![
                json!(topic),
                json!(partition),
                json!(producer.producer_id),
                json!(producer.producer_epoch),
                json!(producer.last_sequence),
                json!(producer.last_timestamp),
                json!((start >= 0).then_some(start)),
            ]);
        }
    }
    arguments.common.show_partial(&report, failures, console)
}

#[derive(Debug, Args)]
pub struct LogDirsArguments {
    #[command(flatten)]
    common: Listing,
    /// Only this broker. May be repeated.
    #[arg(long)]
    broker: Vec<i32>,
    /// Only this topic. May be repeated.
    #[arg(short, long)]
    topic: Vec<String>,
}

/// Shows the size and the log directory of each replica.
pub async fn log_dirs(arguments: LogDirsArguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = arguments.common.admin(console).await?;
    let cluster = admin.describe_cluster(true).await.map_err(cannot("list brokers"))?;
    let columns = ["broker", "log_dir", "topic", "partition", "bytes", "offset_lag", "error"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "error" && !value.is_null());
    let mut failures = Failures::to("describe");
    if !arguments.topic.is_empty() {
        find_topics(&mut admin, &arguments.topic, &mut failures).await?;
    }
    let live = cluster.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id);
    let mut asked: BTreeSet<i32> = live.collect();
    for id in arguments.broker.iter().filter(|id| !asked.contains(*id)) {
        let is_registered = cluster.brokers.iter().any(|broker| broker.broker_id == *id);
        failures
            .add(format_args!("broker {id}"), if is_registered { "it is fenced" } else { "there is no such broker" });
    }
    asked.retain(|id| arguments.broker.is_empty() || arguments.broker.contains(id));
    let answers = join_all(asked.into_iter().map(|broker| {
        let mut admin = admin.fork();
        async move { (broker, admin.describe_log_dirs(broker).await) }
    }));
    for (broker, directories) in answers.await {
        for directory in failures.check(format_args!("broker {broker}"), directories).unwrap_or_default() {
            let path = directory.log_dir.as_str();
            if let Err(error) = ApiError::check(directory.error_code, None) {
                let error = json!(error.code.name());
                report.push(vec![
                    json!(broker),
                    json!(path),
                    json!(null),
                    json!(null),
                    json!(null),
                    json!(null),
                    error,
                ]);
            }
            let is_wanted =
                |name: &str| arguments.topic.is_empty() || arguments.topic.iter().any(|topic| topic == name);
            for topic in directory.topics.iter().filter(|topic| is_wanted(&topic.name)) {
                for partition in &topic.partitions {
                    report.push(vec![
                        json!(broker),
                        json!(path),
                        json!(topic.name.as_str()),
                        json!(partition.partition_index),
                        json!(partition.partition_size),
                        json!(partition.offset_lag),
                        json!(null),
                    ]);
                }
            }
        }
    }
    arguments.common.show_partial(&report, failures, console)
}

#[derive(Debug, Args)]
pub struct ElectArguments {
    #[command(flatten)]
    common: Common,
    election: Election,
    /// Topics, or partitions as topic:partition; all that need an election if not given.
    partitions: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Election {
    /// The first replica, if it is in sync.
    Preferred,
    /// Any live replica, where none is eligible. May lose records.
    Unclean,
}

/// Runs leader elections.
pub async fn elect(arguments: ElectArguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = arguments.common.admin(console).await?;
    let mut wanted: Vec<Partition> = vec![];
    let mut failures = Failures::to("look up");
    for name in &arguments.partitions {
        match name.rsplit_once(':').and_then(|(topic, index)| Some((topic, index.parse().ok()?))) {
            Some((topic, index)) => wanted.push((topic.to_owned(), index)),
            None => {
                let topics = find_topics(&mut admin, std::slice::from_ref(name), &mut failures).await?;
                wanted.extend(partitions_of(&topics).into_keys());
            }
        }
    }
    // An empty list would ask for elections in all partitions.
    if wanted.is_empty() && !arguments.partitions.is_empty() {
        return failures.finish();
    }
    let election = match arguments.election {
        Election::Preferred => ElectionType::Preferred,
        Election::Unclean => ElectionType::Unclean,
    };
    let scope = (!wanted.is_empty()).then_some(&wanted[..]);
    if arguments.election == Election::Unclean {
        crate::losses::of_unclean_election(&mut admin, scope, console).await?;
    }
    let outcomes = admin.elect_leaders(election, scope).await.map_err(cannot("elect leaders"))?;
    let mut report = Report::new(&["topic", "partition", "outcome"])
        .with_alarm(|name, value| name == "outcome" && *value != json!("elected") && *value != json!("not needed"));
    let mut failed = 0;
    for ((topic, partition), outcome) in &outcomes {
        let word = match outcome {
            Ok(()) => "elected".to_owned(),
            Err(error) if error.code == ErrorCode::ElectionNotNeeded => "not needed".to_owned(),
            Err(error) => {
                failed += 1;
                error.to_string()
            }
        };
        report.push(vec![json!(topic), json!(partition), json!(word)]);
    }
    arguments.common.show(&report, console)?;
    let elections = (failed > 0).then(|| anyhow::anyhow!("{failed} of {} elections failed", outcomes.len()));
    together([failures.finish(), elections.map_or(Ok(()), Err)])
}

#[derive(Debug, Subcommand)]
pub enum ReassignCommand {
    /// List the moves in progress.
    List {
        #[command(flatten)]
        common: Listing,
    },
    /// Move a partition to other brokers.
    Move {
        #[command(flatten)]
        common: Common,
        topic: String,
        partition: i32,
        /// The target brokers; the first is the preferred leader.
        #[arg(short, long, required = true, value_delimiter = ',')]
        replicas: Vec<i32>,
        /// Allow fewer replicas than the partition has.
        #[arg(long)]
        allow_destructive: bool,
    },
    /// Cancel the move of a partition.
    Cancel {
        #[command(flatten)]
        common: Common,
        topic: String,
        partition: i32,
    },
}

pub async fn reassign(command: ReassignCommand, console: &mut Console<'_>) -> Outcome {
    let may_shrink = matches!(command, ReassignCommand::Move { allow_destructive: true, .. });
    let (common, partition, replicas) = match command {
        ReassignCommand::List { common } => return list_moves(&common, console).await,
        ReassignCommand::Move { common, topic, partition, replicas, .. } => {
            (common, (topic, partition), Some(replicas))
        }
        ReassignCommand::Cancel { common, topic, partition } => (common, (topic, partition), None),
    };
    let name = format!("{}-{}", partition.0, partition.1);
    let what = if replicas.is_some() { format!("move {name}") } else { format!("cancel the move of {name}") };
    let mut admin = common.admin(console).await?;
    if !may_shrink && let Some(replicas) = &replicas {
        let factor = replication_factor(&mut admin, &partition).await.map_err(cannot(&what))?;
        ensure!(
            factor <= replicas.len(),
            "that lowers the replication factor of {name} from {factor} to {}, which needs --allow-destructive",
            replicas.len()
        );
    }
    let moves = BTreeMap::from([(partition, replicas)]);
    let outcomes = admin.alter_reassignments(&moves, true).await.map_err(cannot(&what))?;
    for outcome in outcomes.into_values() {
        outcome.map_err(|error| cannot(&what)(error.into()))?;
    }
    Ok(console.complain(if moves.values().all(Option::is_none) {
        "cancelled"
    } else {
        "begun; see `vltava reassign list`"
    })?)
}

/// During a move, the smaller of the old and the new one. Zero if the partition does not exist.
async fn replication_factor(admin: &mut Admin, (topic, index): &Partition) -> Result<usize, AdminError> {
    let moving = admin.list_reassignments(None).await?;
    let mut moving = moving.iter().filter(|it| it.name.as_str() == topic).flat_map(|it| &it.partitions);
    if let Some(it) = moving.find(|it| it.partition_index == *index) {
        return Ok(it.replicas.len().saturating_sub(it.adding_replicas.len().max(it.removing_replicas.len())));
    }
    let topics = admin.topics(Some(std::slice::from_ref(topic))).await?;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.find(|it| it.partition_index == *index).map_or(0, |it| it.replica_nodes.len()))
}

async fn list_moves(common: &Listing, console: &mut Console<'_>) -> Outcome {
    let topics = common.admin(console).await?.list_reassignments(None).await.map_err(cannot("list moves"))?;
    let mut report = Report::new(&["topic", "partition", "replicas", "adding", "removing"]);
    for topic in topics {
        for partition in topic.partitions {
            let ids = |ids: &[i32]| -> Value { json!(ids) };
            report.push(vec![
                json!(topic.name.as_str()),
                json!(partition.partition_index),
                ids(&partition.replicas),
                ids(&partition.adding_replicas),
                ids(&partition.removing_replicas),
            ]);
        }
    }
    common.show(&report, console)
}
