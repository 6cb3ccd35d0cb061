//! `vltava set-aside`: lists, exports, adopts and drops set-aside data. The broker may be running.

mod contents;

use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use vltava_cli::commands::report::{Format, Report, Selection};
use vltava_cli::commands::{Common, Outcome, republish};
use vltava_cli::console::Console;
use vltava_storage::{PartitionName, SetAsideItem, SetAsideStore, request_adoption};
use vltava_types::{TopicId, Uuid};

use crate::log::discovery;
use contents::{Contents, StoredRecord, Transaction};

#[derive(Debug, Subcommand)]
pub enum SetAsideCommand {
    /// List the items with their reasons, sizes and ages.
    List {
        /// A log directory, or a directory that contains log directories, such as ./vltava-cluster.
        directory: PathBuf,
        /// How to show results.
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
        #[command(flatten)]
        selection: Selection,
    },
    /// Write the intact records of an item to standard output, as JSON lines.
    Export {
        /// An item's path, or a partition's directory.
        item: PathBuf,
    },
    /// Append the records of an item to a topic, or give a partition's only complete log its topic id.
    Adopt(Box<Adopt>),
    /// Delete items for good.
    Drop {
        /// The items' paths.
        #[arg(required = true)]
        items: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub struct Adopt {
    /// An item's path, or a partition's directory.
    item: PathBuf,
    /// Append the records to this topic, at new offsets. The item is kept.
    #[arg(long, required_unless_present = "topic_id")]
    topic: Option<String>,
    /// The partition to append to [default: the one with the number of the records' own].
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The partition whose records to take, if the item has several.
    #[arg(long, value_name = "TOPIC-PARTITION")]
    from: Option<String>,
    /// Set one setting of the producer by Kafka's name, such as max.request.size=8388608. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Also append the records that the topic's retention will delete at once.
    #[arg(long, requires = "topic")]
    allow_destructive: bool,
    /// Serve a partition's directory in place from the broker's next start on, under the id that the broker has logged.
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "partition", "from", "settings"])]
    topic_id: Option<Uuid>,
    #[command(flatten)]
    common: Common,
}

/// Returns the exit code.
pub async fn run(command: SetAsideCommand, console: &mut Console<'_>) -> u8 {
    let outcome = match command {
        SetAsideCommand::List { directory, output, selection } => list(&directory, output, &selection, console),
        SetAsideCommand::Export { item } => export(&item, console),
        SetAsideCommand::Adopt(arguments) => adopt(&arguments, console).await,
        SetAsideCommand::Drop { items } => drop_items(&items, console),
    };
    let Err(error) = outcome else { return 0 };
    let _ = console.complain(format_args!("vltava: {error:#}"));
    1
}

fn list(path: &Path, format: Format, selection: &Selection, console: &mut Console<'_>) -> Outcome {
    let directories = discovery::find_logs(path).with_context(|| format!("cannot list {}", path.display()))?;
    ensure!(!directories.is_empty(), "found no log directory in {}", path.display());
    let mut report = Report::new(&["path", "reason", "topic_id", "bytes", "age_seconds", "replaced"]);
    for directory in directories {
        for item in SetAsideStore::open(&directory)?.items() {
            report.push(vec![
                json!(item.path.display().to_string()),
                json!(item.reason.name()),
                json!(item.topic_id.map(|id| id.to_string())),
                json!(item.bytes),
                json!(item.age.as_secs()),
                json!(item.was_replaced),
            ]);
        }
    }
    Ok(console.text(selection.apply(&report)?.show(format, console.colours))?)
}

fn export(item: &Path, console: &mut Console<'_>) -> Outcome {
    let contents = Contents::survey(item, console)?;
    let mut out = BufWriter::new(&mut console.out);
    for stored in contents.records()? {
        let StoredRecord { log, transaction, record } = stored?;
        let headers = record.headers.iter().map(|header| json!([text(&header.key), header.value.as_ref().map(text)]));
        let line = json!({
            "log": log,
            "offset": record.offset.value(),
            "timestamp": record.timestamp.value(),
            "transaction": transaction,
            "key": record.key.as_ref().map(text),
            "value": record.value.as_ref().map(text),
            "headers": headers.collect::<Value>(),
        });
        writeln!(out, "{line}")?;
    }
    Ok(out.flush()?)
}

fn text(bytes: &Bytes) -> Value {
    std::str::from_utf8(bytes).map_or_else(|_| json!({ "base64": BASE64_STANDARD.encode(bytes) }), Value::from)
}

async fn adopt(arguments: &Adopt, console: &mut Console<'_>) -> Outcome {
    let Adopt { item, topic, partition, from, settings, allow_destructive, topic_id, common } = arguments;
    let Some(topic) = topic else {
        let topic_id = TopicId(topic_id.expect("clap requires one of the two options"));
        request_adoption(item, topic_id).context("cannot adopt in place (--topic copies the records)")?;
        return Ok(console.line("Restart the broker. It adopts the log if no other replica has all its records.")?);
    };
    let contents = Contents::survey(item, console)?;
    let logs: Vec<&str> = contents.logs.iter().map(String::as_str).collect();
    let log = match (from.as_deref(), &logs[..]) {
        (_, []) => bail!("{} has no intact records", item.display()),
        (None, [log]) => *log,
        (Some(log), _) if logs.contains(&log) => log,
        _ => bail!("choose one of these partitions with --from: {}", logs.join(", ")),
    };
    let own = log.parse().ok().map(|name: PartitionName| name.partition.value());
    let partition = partition.or(own).context("the directory's name has no partition; choose one with --partition")?;
    let is_copied =
        |stored: &StoredRecord| stored.log == log && matches!(stored.transaction, None | Some(Transaction::Committed));
    if !allow_destructive {
        // A record that cannot be read stops the copy only when its turn comes.
        let records = contents.records()?.map_while(Result::ok).filter(is_copied);
        republish::check_expiry(common, settings, topic, records.map(|stored| stored.record)).await?;
    }
    let mut undecided = 0_u64;
    let mut is_wanted = |stored: &StoredRecord| {
        undecided += u64::from(stored.log == log && stored.transaction == Some(Transaction::Open));
        is_copied(stored)
    };
    let records = contents.records()?.filter(|stored| stored.as_ref().map_or(true, &mut is_wanted));
    republish::run(common, settings, topic, partition, records.map(|stored| Ok(stored?.record)), console).await?;
    if undecided > 0 {
        console.complain(format_args!(
            "warning: left out {undecided} records of transactions without a marker; `export` has them"
        ))?;
    }
    Ok(())
}

fn drop_items(paths: &[PathBuf], console: &mut Console<'_>) -> Outcome {
    // A wrong path stops the command before it deletes anything.
    for item in paths.iter().map(|path| SetAsideItem::at(path)).collect::<Result<Vec<_>, _>>()? {
        for (log, (first, last)) in contents::offsets(&item.path) {
            console.complain(format_args!("deleting {log}: offsets {first} to {last}"))?;
        }
        item.delete()?;
        console.line(format_args!("Dropped {}.", item.path.display()))?;
    }
    Ok(())
}
