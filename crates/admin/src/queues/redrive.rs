//! Sends a queue's dead letters back to their partitions.
//!
//! Each transaction has some records and the position after their dead letters, so no rerun sends one twice. The
//! transactional id is the queue's, so a new run fences one that is still running.

mod clients;
mod letter;
mod positions;
mod reader;
mod sender;
mod sources;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use vltava_client::admin::{ConfigResourceType, Partition};
use vltava_client::{Admin, ConsumerRecord, ProducerRecord};

use super::settings::{self, DEAD_LETTER_TOPIC, ISOLATION_LEVEL};
use crate::Notices;
pub use clients::Clients;
use letter::{DUPLICATE_WINDOW, Duplicates, Letter};
use positions::Positions;
use reader::{Reader, log_ranges};
use sender::Sender;
use sources::Sources;

#[derive(Clone, Debug, Default)]
pub struct Request {
    pub queue: String,
    pub dry_run: bool,
    /// Instead of the queue's current one.
    pub dead_letter_topic: Option<String>,
    /// The partitions and offsets of dead letters to pass over for good.
    pub skip: Vec<(i32, i64)>,
}

/// A run that fails may have sent some dead letters.
pub struct Redriven {
    /// Of the committed transactions, by source partition. `None` stands for dead letters that name none.
    pub counts: BTreeMap<Option<Partition>, Counts>,
    pub outcome: anyhow::Result<()>,
}

struct Redrive<'a> {
    request: &'a Request,
    clients: &'a Clients,
    admin: Admin,
    /// `None` in a dry run.
    sender: Option<Sender>,
    sources: Sources,
    /// Those of the request that have matched no dead letter so far.
    unused_skips: BTreeSet<(i32, i64)>,
    counts: BTreeMap<Option<Partition>, Counts>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub sent: u64,
    pub duplicates: u64,
    pub skipped: u64,
    pub failed: u64,
}

enum Verdict {
    Send(ProducerRecord),
    Duplicate,
    Skip,
    Fail(String),
}

/// Ends early, with an error, once `stop` completes. The next run continues after the last commit.
pub async fn run(
    admin: Admin,
    clients: &Clients,
    request: &Request,
    stop: impl Future<Output = ()>,
    notices: &mut dyn Notices,
) -> Redriven {
    let mut redrive = Redrive {
        request,
        clients,
        admin,
        sender: None,
        sources: Sources::default(),
        unused_skips: request.skip.iter().copied().collect(),
        counts: BTreeMap::new(),
    };
    let outcome = tokio::select! {
        biased;
        () = stop => Err(anyhow!("interrupted; run the command again to continue")),
        outcome = redrive.run(notices) => outcome,
    };
    if let Some(sender) = redrive.sender {
        sender.close().await;
    }
    Redriven { counts: redrive.counts, outcome }
}

impl Redrive<'_> {
    async fn run(&mut self, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let Request { queue: name, dead_letter_topic, .. } = self.request;
        let configs = settings::describe(&mut self.admin, ConfigResourceType::Group, name).await?;
        let topic = dead_letter_topic.as_ref().or(configs.get(DEAD_LETTER_TOPIC)).filter(|name| !name.is_empty());
        let topic = topic.with_context(|| format!("{name} has no dead-letter topic; see `vltava queues configure`"))?;
        if configs.get(ISOLATION_LEVEL).is_none_or(|level| level != "read_committed") {
            notices.notice(format!(
            "warning: {name} can get records twice if this command is interrupted; {ISOLATION_LEVEL}=read_committed \
                 prevents that"
        ))?;
        }
        self.send_all(topic, notices).await?;
        for (partition, offset) in &self.unused_skips {
            notices.notice(format!(
                "warning: cannot skip {partition}:{offset}, which is no unsent dead letter in {topic}"
            ))?;
        }
        let failed: u64 = self.counts.values().map(|counts| counts.failed).sum();
        ensure!(
            failed == 0,
            "dead letters that cannot be sent: {failed}; they stay in {topic}, and a redrive passes them"
        );
        Ok(())
    }

    async fn send_all(&mut self, topic: &str, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let Request { queue, dry_run, .. } = self.request;
        // A record that fails again during this run gets a dead letter beyond these ends.
        let (topic_id, ranges) = log_ranges(&mut self.admin, topic).await?;
        let mut positions = Positions::new(queue, topic, topic_id);
        if !dry_run {
            self.sender = Some(Sender::open(self.clients, queue).await?);
        }
        positions.load(self.clients, &mut self.admin, *dry_run).await?;
        for (index, log) in ranges {
            let position = positions.get(self.clients, (topic, index), &log, notices).await?;
            ensure!(
                position <= log.end,
                "{topic}-{index} ends before offset {position}, which another redrive reached"
            );
            if position == log.end {
                continue;
            }
            if position < log.start {
                let last = log.start - 1;
                notices.notice(format!("warning: offsets {position} to {last} of {topic}-{index} were deleted"))?;
            }
            let offsets = log.start.max(position - DUPLICATE_WINDOW)..log.end;
            let (mut reader, mut duplicates) =
                (Reader::new(self.clients, topic, index, offsets)?, Duplicates::default());
            while let Some((records, next)) = reader.next().await? {
                let verdicts = self.judge(&records, position, &mut duplicates).await?;
                if position < next {
                    self.send(verdicts, positions.record(index, next, records.last()), notices).await?;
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
        for record in records {
            let Some(letter) = Letter::of_group(record, &self.request.queue) else { continue };
            let (is_duplicate, offset) = (duplicates.check(&letter), letter.record.offset.0);
            let verdict = if offset < position {
                continue;
            } else if is_duplicate {
                Verdict::Duplicate
            } else if self.unused_skips.remove(&(letter.record.partition, offset)) {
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
        notices: &mut dyn Notices,
    ) -> anyhow::Result<()> {
        let mut records = Vec::new();
        for (letter, verdict) in &verdicts {
            let name = format!("{}:{}", letter.record.partition, letter.record.offset);
            match verdict {
                Verdict::Send(record) => records.push((name, record.clone())),
                Verdict::Fail(cause) => notices.notice(format!("cannot send dead letter {name}: {cause}"))?,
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
}
