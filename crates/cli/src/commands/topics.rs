//! `vltava topics`.

mod elections;
mod show;
mod sizes;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use vltava_admin::elections::Elections;
use vltava_admin::forecast::Change;
use vltava_admin::moves::replication::Replication;
use vltava_admin::{schemas, topics};
use vltava_client::AdminError;
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;
use vltava_types::ErrorCode;

use super::report::{Format, Report};
use super::{Changing, Common, Listing, Outcome, changing, config, moves, registry};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::lookup::{find_topics, topic_name};
use crate::time_limit::restart_if_answered;
use sizes::Sizes;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List topics with their sizes.
    List {
        #[command(flatten)]
        common: Listing,
        /// Internal topics too.
        #[arg(long)]
        internal: bool,
        /// Show the bytes on the leaders' disks and in tiered storage.
        #[arg(long)]
        sizes: bool,
    },
    /// Show the partitions of topics, or of all, and why any of them has no leader.
    Describe {
        #[command(flatten)]
        common: Listing,
        topics: Vec<String>,
        /// Show the bytes on the leaders' disks and in tiered storage.
        #[arg(long)]
        sizes: bool,
    },
    /// Show a topic's configs, offsets, size and readers.
    Show(show::Arguments),
    /// Create topics.
    Create(Create),
    /// Raise the number of partitions of a topic.
    Grow {
        #[command(flatten)]
        common: Changing,
        topic: String,
        /// The new number of partitions.
        #[arg(short, long)]
        partitions: i32,
    },
    /// Add or remove replicas of a topic, and wait until they are in sync.
    SetReplicationFactor {
        #[command(flatten)]
        common: Common,
        topic: String,
        /// The new number of replicas.
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        factor: u16,
        /// Allow lowering it.
        #[arg(long)]
        allow_destructive: bool,
    },
    /// Delete topics with all their records.
    Delete {
        #[command(flatten)]
        common: Changing,
        #[arg(required = true)]
        topics: Vec<String>,
        /// Allow deleting _schemas, and with it the schema registry.
        #[arg(long)]
        delete_schemas: bool,
    },
}

#[derive(Debug, Args)]
pub struct Create {
    #[command(flatten)]
    common: Common,
    #[arg(required = true)]
    topics: Vec<String>,
    /// The number of partitions; the cluster's default if not given.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of replicas; the cluster's default if not given.
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A config of the topic, such as retention.ms=7d. May be repeated.
    #[arg(short, long = "config", value_name = "NAME=VALUE", value_parser = config)]
    configs: Vec<(String, String)>,
    /// Succeed if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List { common, internal, sizes } => {
            let mut admin = common.admin(console).await?;
            let topics = admin.topics(None).await.map_err(cannot("list topics"))?;
            let shown: Vec<_> = topics.into_iter().filter(|topic| internal || !topic.is_internal).collect();
            let sizes = match common.time_for("size", &admin) {
                _ if sizes => Some(Sizes::look_up(&admin, &shown, console).await?),
                Some(limit) => {
                    Some(Sizes::on_leaders(&admin, &shown, limit, common.selection.names("size"), console).await?)
                }
                None => None,
            };
            common.show(&list(&shown, sizes.as_ref()), console)
        }
        Command::Describe { common, topics, sizes } => {
            let mut failures = Failures::to("describe");
            let mut admin = common.admin(console).await?;
            let found = find_topics(&mut admin, &topics, &mut failures).await?;
            let sizes = if sizes { Some(Sizes::look_up(&admin, &found, console).await?) } else { None };
            let elections = elections::look_up(&admin, &found, console).await?;
            if common.output == Format::Table && !elections.is_empty() {
                common.show(&describe(&found, sizes.as_ref(), None), console)?;
                console.text(elections::sections(&elections, console.colours))?;
                return failures.finish();
            }
            let field = (common.output != Format::Table).then_some(&elections);
            common.show_partial(&describe(&found, sizes.as_ref(), field), failures, console)
        }
        Command::Show(arguments) => Box::pin(show::run(arguments, console)).await,
        Command::Create(arguments) => create(arguments, console).await,
        Command::Grow { common, topic, partitions } => {
            let mut admin = common.admin(console).await?;
            let change = Change::Partitions { topic: topic.clone(), count: partitions };
            if !common.announce(&[change], &mut admin, console).await? {
                return Ok(());
            }
            let grown = topics::grow(&mut admin, &topic, partitions).await;
            grown.map_err(cannot(format!("grow {topic}")))?;
            Ok(console.complain(format_args!("{topic} has {partitions} partitions now"))?)
        }
        Command::SetReplicationFactor { common, topic, factor, allow_destructive } => {
            let mut admin = common.admin(console).await?;
            let mut replication = Replication::read(&mut admin).await?;
            let planned = replication.plan(&topic, factor.into());
            let planned = planned.with_context(|| format!("cannot change the replication factor of {topic}"))?;
            ensure!(
                allow_destructive || planned.iter().all(|one| one.to.len() > one.from.len()),
                "that deletes replicas of {topic}; to lower its replication factor, add --allow-destructive"
            );
            if planned.is_empty() {
                Box::pin(replication.keep(&topic, &mut admin)).await?;
            }
            Box::pin(moves::resize(planned, &replication.assignment, &mut admin, &common, console)).await?;
            Ok(console.complain(format_args!("{topic} has replication factor {factor} now"))?)
        }
        Command::Delete { common, topics, delete_schemas } => {
            if !delete_schemas
                && topics.iter().any(|topic| topic == schemas::TOPIC)
                && Box::pin(registry::Registry::default().find(&common, &[])).await?.is_some()
            {
                anyhow::bail!(
                    "_schemas holds the schema registry, and without it records cannot be decoded; to delete it anyway, add --delete-schemas"
                );
            }
            let mut admin = common.admin(console).await?;
            let changes = Vec::from_iter(topics.iter().cloned().map(Change::DeleteTopic));
            if !common.announce(&changes, &mut admin, console).await? {
                return Ok(());
            }
            let outcomes = topics::delete(&mut admin, &topics, delete_schemas).await;
            let mut failures = Failures::to("delete");
            for (topic, outcome) in outcomes.map_err(cannot(format!("delete {}", topics.join(", "))))? {
                if failures.check(&topic, outcome).is_some() {
                    console.complain(format_args!("deleted {topic}"))?;
                }
            }
            failures.finish()
        }
    }
}

async fn create(arguments: Create, console: &mut Console<'_>) -> Outcome {
    let mut admin = arguments.common.admin(console).await?;
    let mut failures = Failures::to("create");
    for name in &arguments.topics {
        let outcome =
            topics::create(&mut admin, name, arguments.partitions, arguments.replication_factor, &arguments.configs)
                .await;
        restart_if_answered(&mut admin, &outcome);
        match outcome {
            Ok(()) => {
                let change = Change::CreateTopic { name: name.clone(), configs: arguments.configs.clone() };
                changing::announce(&[change], true, &mut admin, &arguments.common, console).await?;
                console.complain(format_args!("created {name}"))?;
            }
            Err(AdminError::Api(error)) if arguments.if_not_exists && error.code == ErrorCode::TopicAlreadyExists => {
                console.complain(format_args!("{name} already exists"))?;
            }
            Err(error) => failures.add(name, error),
        }
    }
    failures.finish()
}

fn list(topics: &[MetadataResponseTopic], sizes: Option<&Sizes>) -> Report {
    let is_bad = |name: &str, value: &Value| name == "under_replicated" && *value != json!(0);
    let mut columns = vec!["topic", "partitions", "replication_factor", "under_replicated"];
    columns.extend(sizes.iter().flat_map(|sizes| sizes.columns()));
    let mut report = Report::new(&columns).with_alarm(is_bad);
    for topic in topics {
        let replicas = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).max();
        let behind = topic.partitions.iter().filter(|p| p.isr_nodes.len() < p.replica_nodes.len()).count();
        let mut row = vec![
            json!(topic.name.as_ref().map(ToString::to_string)),
            json!(topic.partitions.len()),
            json!(replicas.unwrap_or(0)),
            json!(behind),
        ];
        let indexes = Vec::from_iter(topic.partitions.iter().map(|partition| partition.partition_index));
        row.extend(sizes.iter().flat_map(|sizes| sizes.cells(topic_name(topic), &indexes)));
        report.push(row);
    }
    report
}

/// `elections` adds a nested field, which a table cannot show.
fn describe(topics: &[MetadataResponseTopic], sizes: Option<&Sizes>, elections: Option<&Elections>) -> Report {
    let is_bad = |name: &str, value: &Value| match name {
        "leader" => value.is_null(),
        "out_of_sync" => value.as_array().is_some_and(|replicas| !replicas.is_empty()),
        _ => false,
    };
    let mut columns = vec!["topic", "partition", "leader", "leader_epoch", "replicas", "isr", "out_of_sync"];
    columns.extend(sizes.iter().flat_map(|sizes| sizes.columns()));
    columns.extend(elections.map(|_| "election"));
    let mut report = Report::new(&columns).with_alarm(is_bad);
    for topic in topics {
        let mut partitions: Vec<_> = topic.partitions.iter().collect();
        partitions.sort_by_key(|partition| partition.partition_index);
        for partition in partitions {
            let missing: Vec<_> =
                partition.replica_nodes.iter().filter(|replica| !partition.isr_nodes.contains(replica)).collect();
            let mut row = vec![
                json!(topic.name.as_ref().map(ToString::to_string)),
                json!(partition.partition_index),
                json!((partition.leader_id >= 0).then_some(partition.leader_id)),
                json!(partition.leader_epoch),
                json!(partition.replica_nodes),
                json!(partition.isr_nodes),
                json!(missing),
            ];
            row.extend(sizes.iter().flat_map(|sizes| sizes.cells(topic_name(topic), &[partition.partition_index])));
            row.extend(elections.map(|all| json!(all.get(&(topic_name(topic).to_owned(), partition.partition_index)))));
            report.push(row);
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use vltava_protocol::make;
    use vltava_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    use super::super::report::Format;
    use super::{describe, list};

    fn topic() -> MetadataResponseTopic {
        let partition = |index, leader, isr: &[i32]| {
            make!(MetadataResponsePartition {
                partition_index: index,
                leader_id: leader,
                leader_epoch: 7,
                replica_nodes: vec![1, 2],
                isr_nodes: isr.to_vec(),
            })
        };
        make!(MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition(1, -1, &[]), partition(0, 1, &[1, 2])]
        })
    }

    #[test]
    fn lists_count_under_replicated_partitions() {
        expect![[r#"
            TOPIC  PARTITIONS  REPLICATION FACTOR  UNDER REPLICATED
            t               2                   2                 1
        "#]]
        .assert_eq(&list(&[topic()], None).show(Format::Table, false));
    }

    #[test]
    fn descriptions_name_replicas_out_of_sync() {
        expect![[r#"
            TOPIC  PARTITION  LEADER  LEADER EPOCH  REPLICAS  ISR  OUT OF SYNC
            t              0       1             7  1,2       1,2  -
            t              1       -             7  1,2       -    1,2
        "#]]
        .assert_eq(&describe(&[topic()], None, None).show(Format::Table, false));
    }
}
