//! `vltava queues redrive`: sends a queue's dead letters back to their partitions.
//!
//! Each transaction has some records and the position after their dead letters, so no rerun sends one twice. The
//! transactional id is the queue's, so a new run fences one that is still running.

mod letter;
mod positions;
mod reader;
mod sender;
mod sources;

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use serde_json::json;
use vltava_client::admin::{ConfigResourceType, Partition};
use vltava_client::{Admin, ConsumerRecord, ProducerRecord};

use super::Queue;
use super::settings::{self, DEAD_LETTER_TOPIC, ISOLATION_LEVEL};
use crate::commands::Outcome;
use crate::commands::report::Report;
use crate::console::Console;
use crate::failures::some_of;
use crate::signals::Signals;
use letter::{DUPLICATE_WINDOW, Duplicates, Letter};
use positions::Positions;
use reader::{Reader, log_ranges};
use sender::Sender;
use sources::Sources;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    queue: Queue,
    /// Show what would be sent, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Read this topic instead of the queue's current dead-letter topic.
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Pass over this dead letter for good. May be repeated.
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = position)]
    skip: Vec<(i32, i64)>,
}

struct Redrive<'a> {
    arguments: &'a Arguments,
    admin: Admin,
    /// `None` in a dry run.
    sender: Option<Sender>,
    sources: Sources,
    /// Of the committed transactions, by source partition. `None` stands for dead letters that name none.
    counts: BTreeMap<Option<Partition>, Counts>,
}

#[derive(Default)]
struct Counts {
    sent: u64,
    duplicates: u64,
    skipped: u64,
    failed: u64,
}

enum Verdict {
    Send(ProducerRecord),
    Duplicate,
    Skip,
    Fail(String),
}

pub async fn run(arguments: &Arguments, console: &mut Console<'_>) -> Outcome {
    let Queue { common, name } = &arguments.queue;
    let mut admin = common.admin(console).await?;
    let configs = settings::describe(&mut admin, ConfigResourceType::Group, name).await?;
    let topic = arguments.dead_letter_topic.as_ref().or(configs.get(DEAD_LETTER_TOPIC)).filter(|name| !name.is_empty());
    let topic = topic.with_context(|| format!("{name} has no dead-letter topic; see `vltava queues configure`"))?;
    if configs.get(ISOLATION_LEVEL).is_none_or(|level| level != "read_committed") {
        console.complain(format_args!(
            "warning: {name} can get records twice if this command is interrupted; {ISOLATION_LEVEL}=read_committed \
             prevents that"
        ))?;
    }
    let mut redrive = Redrive { arguments, admin, sender: None, sources: Sources::default(), counts: BTreeMap::new() };
    let mut signals = Signals::new()?;
    let outcome = tokio::select! {
        biased;
        () = signals.next() => Err(anyhow!("interrupted; run the command again to continue")),
        outcome = redrive.send_all(topic, console) => outcome,
    };
    if let Some(sender) = redrive.sender.take() {
        sender.close().await;
    }
    if outcome.is_ok() || !redrive.counts.is_empty() {
        redrive.report(console)?;
    }
    outcome?;
    let failed: u64 = redrive.counts.values().map(|counts| counts.failed).sum();
    ensure!(failed == 0, "dead letters that cannot be sent: {failed}; they stay in {topic}, and a redrive passes them");
    Ok(())
}

impl Redrive<'_> {
    async fn send_all(&mut self, topic: &str, console: &mut Console<'_>) -> Outcome {
        let Arguments { queue, dry_run, .. } = self.arguments;
        // A record that fails again during this run gets a dead letter beyond these ends.
        let (topic_id, ranges) = log_ranges(&mut self.admin, topic).await?;
        let mut positions = Positions::new(&queue.name, topic, topic_id);
        if !dry_run {
            self.sender = Some(Sender::open(queue).await?);
        }
        positions.load(&queue.common, &mut self.admin, *dry_run).await?;
        for (index, log) in ranges {
            let position = positions.get(index);
            ensure!(
                position <= log.end,
                "{topic}-{index} ends before offset {position}, which another redrive reached"
            );
            if position == log.end {
                continue;
            }
            if position < log.start {
                let last = log.start - 1;
                console
                    .complain(format_args!("warning: offsets {position} to {last} of {topic}-{index} were deleted"))?;
            }
            let offsets = log.start.max(position - DUPLICATE_WINDOW)..log.end;
            let (mut reader, mut duplicates) =
                (Reader::new(&queue.common, topic, index, offsets)?, Duplicates::default());
            while let Some((records, next)) = reader.next().await? {
                let verdicts = self.judge(&records, position, &mut duplicates).await?;
                if position < next {
                    self.send(verdicts, positions.record(index, next), console).await?;
                }
            }
        }
        Ok(())
    }

    /// Decides on the queue's dead letters from `position` on. The earlier ones only reveal duplicates.
    async fn judge<'r>(
        &mut self,
        records: &'r [ConsumerRecord],
        position: i64,
        duplicates: &mut Duplicates,
    ) -> anyhow::Result<Vec<(Letter<'r>, Verdict)>> {
        let mut verdicts = Vec::new();
        for letter in records.iter().filter_map(|record| Letter::of_group(record, &self.arguments.queue.name)) {
            let (is_duplicate, offset) = (duplicates.check(&letter), letter.record.offset.0);
            let verdict = if offset < position {
                continue;
            } else if is_duplicate {
                Verdict::Duplicate
            } else if self.arguments.skip.contains(&(letter.record.partition, offset)) {
                Verdict::Skip
            } else {
                let restored = self.sources.restore(&mut self.admin, &letter).await;
                let context = || format!("stopped at dead letter {}:{offset}", letter.record.partition);
                restored.with_context(context)?.map_or_else(Verdict::Fail, Verdict::Send)
            };
            verdicts.push((letter, verdict));
        }
        Ok(verdicts)
    }

    /// Failures are named before the commit, after which no run sees them again.
    async fn send(
        &mut self,
        verdicts: Vec<(Letter<'_>, Verdict)>,
        position: ProducerRecord,
        console: &mut Console<'_>,
    ) -> Outcome {
        let mut records = Vec::new();
        for (letter, verdict) in &verdicts {
            let name = format!("{}:{}", letter.record.partition, letter.record.offset);
            match verdict {
                Verdict::Send(record) => records.push((name, record.clone())),
                Verdict::Fail(cause) => console.complain(format_args!("cannot send dead letter {name}: {cause}"))?,
                Verdict::Duplicate | Verdict::Skip => {}
            }
        }
        if let Some(sender) = &mut self.sender {
            sender.commit(&records, position).await?;
        }
        for (letter, verdict) in verdicts {
            let counts = self.counts.entry(letter.source.map(|(partition, _)| partition)).or_default();
            match verdict {
                Verdict::Send(_) => counts.sent += 1,
                Verdict::Duplicate => counts.duplicates += 1,
                Verdict::Skip => counts.skipped += 1,
                Verdict::Fail(_) => counts.failed += 1,
            }
        }
        Ok(())
    }

    fn report(&self, console: &mut Console<'_>) -> Outcome {
        let mut report = Report::new(&["topic", "partition", "sent", "duplicates", "skipped", "failed"]);
        let mut topics = Vec::new();
        for (source, Counts { sent, duplicates, skipped, failed }) in &self.counts {
            let (topic, index) = source.clone().unzip();
            report.push(vec![
                json!(topic),
                json!(index),
                json!(sent),
                json!(duplicates),
                json!(skipped),
                json!(failed),
            ]);
            topics.extend(topic.filter(|_| *sent > 0));
        }
        self.arguments.queue.common.show(&report, console)?;
        topics.dedup();
        if !topics.is_empty() {
            console.complain(format_args!("other groups that read {} get these records again", some_of(topics)))?;
        }
        if self.arguments.dry_run {
            console.complain("nothing is sent with --dry-run")?;
        }
        Ok(())
    }
}

fn position(text: &str) -> Result<(i32, i64), &'static str> {
    let parsed = text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed.ok_or("expected a partition and an offset of the dead-letter topic, such as 0:42")
}
