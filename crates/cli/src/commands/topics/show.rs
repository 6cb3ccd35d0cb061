//! `vltava topics show`: one topic's configs, offsets, size and readers. A part that fails leaves the others.

use std::collections::BTreeMap;

use anyhow::anyhow;
use clap::Args;
use serde_json::{Value, json};
use vltava_admin::failures::together;
use vltava_admin::groups::overview::{self, Reader};
use vltava_admin::units;
use vltava_client::Admin;
use vltava_client::admin::{ByPartition, EARLIEST, LATEST};
use vltava_protocol::messages::metadata_response::MetadataResponseTopic;

use super::sizes::Sizes;
use crate::commands::configs::Entity;
use crate::commands::groups::readers;
use crate::commands::report::{Format, Report, yaml_value};
use crate::commands::{Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::lookup::{find_topics, partitions_of, topic_name};

const SECTIONS: [&str; 3] = ["configs", "partitions", "readers"];

#[derive(Debug, Args)]
pub struct Arguments {
    topic: String,
    #[command(flatten)]
    common: Listing,
}

pub async fn run(Arguments { topic, common }: Arguments, console: &mut Console<'_>) -> Outcome {
    let mut admin = common.admin(console).await?;
    let mut failures = Failures::to("show");
    let found = find_topics(&mut admin, std::slice::from_ref(&topic), &mut failures).await?;
    let Some(described) = found.first() else { return failures.finish() };
    let (configs, configs_outcome) = match Entity::topic(&topic).summarize(&mut admin).await {
        Ok(configs) => (configs, Ok(())),
        Err(error) => (Report::new(&["config", "value"]), Err(error)),
    };
    let sizes = Sizes::on_leaders(&admin, &found, admin.time_left() / 4, true, console).await?;
    let limit = admin.time_left() / 2;
    let measured = Box::pin(overview::lags(&mut admin, Some(&topic), limit)).await;
    let (readers, has_all_readers) = readers(measured, console)?;
    let readers = readers_report(&readers);
    let readers_outcome = if has_all_readers { Ok(()) } else { Err(anyhow!("the readers of {topic} are incomplete")) };
    let (offsets, offsets_outcome) = match offsets(&mut admin, &found).await {
        Ok(offsets) => (offsets, Ok(())),
        Err(error) => (Default::default(), Err(error)),
    };
    let partitions = partitions_report(described, &offsets, &sizes, &mut failures);
    let size = sizes.cells(&topic, &Vec::from_iter(described.partitions.iter().map(|it| it.partition_index))).remove(0);
    let reports = common.selection.apply_each(&[&configs, &partitions, &readers])?;
    let mut fields = vec![("topic", json!(topic)), ("size", size.clone())];
    fields.extend(SECTIONS.into_iter().zip(reports.iter().map(Report::to_value)));
    match common.output {
        Format::Table => {
            console.line(format_args!("topic: {topic}"))?;
            console.line(format_args!("size: {}", size.as_u64().map_or_else(|| "unknown".to_owned(), units::size)))?;
            let complete = [configs_outcome.is_ok(), true, has_all_readers];
            for ((name, report), is_complete) in SECTIONS.into_iter().zip(&reports).zip(complete) {
                let content = match (report.is_empty(), is_complete) {
                    (true, true) => " none\n".to_owned(),
                    (true, false) => " unknown\n".to_owned(),
                    (false, _) => format!("\n{}", report.show(Format::Table, console.colours)),
                };
                console.text(format!("\n{name}:{content}"))?;
            }
        }
        Format::Json => console.text(serde_json::to_string_pretty(&Value::from_iter(fields))? + "\n")?,
        Format::Yaml => {
            for (name, value) in fields {
                console.text(format_args!("{name}: {}\n", yaml_value(&value)))?;
            }
        }
    }
    together([configs_outcome, offsets_outcome, readers_outcome, failures.finish()])
}

/// The log start offsets and the high watermarks. Waiting for a partition without a leader would use up the timeout.
async fn offsets(admin: &mut Admin, topics: &[MetadataResponseTopic]) -> anyhow::Result<[ByPartition<i64>; 2]> {
    let mut online = partitions_of(topics);
    online.retain(|_, has_leader| *has_leader);
    let at = |place| BTreeMap::from_iter(online.keys().map(|partition| (partition.clone(), place)));
    let starts = admin.list_offsets(&at(EARLIEST)).await.map_err(cannot("list offsets"))?;
    Ok([starts, admin.list_offsets(&at(LATEST)).await.map_err(cannot("list offsets"))?])
}

fn partitions_report(
    topic: &MetadataResponseTopic,
    offsets: &[ByPartition<i64>; 2],
    sizes: &Sizes,
    failures: &mut Failures,
) -> Report {
    let columns = ["partition", "leader", "replicas", "isr", "log_start_offset", "log_end_offset", "size"];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "leader" && value.is_null());
    for (index, partition) in BTreeMap::from_iter(topic.partitions.iter().map(|it| (it.partition_index, it))) {
        let key = (topic_name(topic).to_owned(), index);
        let found: Option<Result<Vec<_>, _>> = offsets.iter().map(|all| all.get(&key).cloned()).collect();
        let found =
            found.and_then(|found| failures.check(format_args!("{}-{index}", key.0), found)).unwrap_or_default();
        let mut row = vec![
            json!(index),
            json!((partition.leader_id >= 0).then_some(partition.leader_id)),
            json!(partition.replica_nodes),
            json!(partition.isr_nodes),
            json!(found.first()),
            json!(found.last()),
        ];
        row.extend(sizes.cells(&key.0, &[index]));
        report.push(row);
    }
    report
}

fn readers_report(readers: &BTreeMap<String, Reader>) -> Report {
    let mut report = Report::new(&["group", "type", "state", "lag"]);
    for (name, reader) in readers {
        report.push(vec![json!(name), json!(reader.kind.name()), json!(reader.state), json!(reader.lag)]);
    }
    report
}
