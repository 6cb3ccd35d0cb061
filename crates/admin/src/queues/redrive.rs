//! Sends a queue's dead letters back to their partitions.
//!
//! Each transaction has some records and the position after their dead letters, so no rerun sends one twice. The
//! position lists the earlier offsets that are still unsent, so no rerun misses one. The transactional id is the queue's,
//! so a new run fences one that is still running.

mod clients;
mod destinations;
mod letter;
mod origins;
mod positions;
mod reader;
mod sender;
mod sources;
mod unsent;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::time::{Instant, sleep_until};
use vltava_client::admin::{ConfigResourceType, Partition};
use vltava_client::{Admin, ConsumerRecord, ProducerRecord};

use super::settings::{self, DEAD_LETTER_TOPIC, ISOLATION_LEVEL};
use crate::Notices;
use crate::health::shell_words;
use crate::place::Place;
pub use clients::Clients;
use destinations::Destinations;
use letter::{DUPLICATE_WINDOW, Duplicates, Letter};
use origins::Origins;
use positions::Positions;
use reader::{Reader, log_ranges, offsets_at};
use sender::Sender;
use sources::Sources;
use unsent::Unsent;

const TRUST_OFFSETS: &str = "vltava.redrive.trust.offsets";

/// A run names no more of the dead letters that it cannot send.
const MAX_NAMED_FAILURES: u64 = 100;

/// How many transactions share the records of one second, if there is a rate.
const TRANSACTIONS_PER_SECOND: u32 = 4;

#[derive(Clone, Debug, Default)]
pub struct Request {
    pub queue: String,
    pub dry_run: bool,
    /// Instead of the queue's current one.
    pub dead_letter_topic: Option<String>,
    /// The partitions and offsets of dead letters to pass over for good.
    pub skip: Vec<(i32, i64)>,
    /// Passes over the dead letters that cannot be sent, for good.
    pub skips_failed: bool,
    /// The topic for all records, instead of their own.
    pub to: Option<String>,
    /// The range in each partition of the dead-letter topic. The end is exclusive.
    pub from: Option<Place>,
    pub until: Option<Place>,
    /// The most records to send in a second.
    pub rate: Option<NonZeroU32>,
    /// Topics that dead letters may name although the queue does not read them.
    pub allowed_topics: Vec<String>,
    pub allows_compacted: bool,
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
    destinations: Destinations<'a>,
    /// The rate allows no transaction before this.
    next_send: Instant,
    /// The dead letters that could not be sent, with those that were skipped for it.
    failures: u64,
    /// Those of the request that have matched no dead letter so far.
    unused_skips: BTreeSet<(i32, i64)>,
    /// The value of [`TRUST_OFFSETS`].
    trusts_offsets: bool,
    has_named_unverified: bool,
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
    Fail,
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
        destinations: Destinations::new(request),
        next_send: Instant::now(),
        failures: 0,
        unused_skips: request.skip.iter().copied().collect(),
        trusts_offsets: false,
        has_named_unverified: false,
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
        self.trusts_offsets = configs.get(TRUST_OFFSETS).is_none_or(|it| !it.trim().eq_ignore_ascii_case("false"));
        self.destinations.check_request(&mut self.admin, topic).await?;
        self.send_all(topic, notices).await?;
        for (partition, offset) in &self.unused_skips {
            notices.notice(format!(
                "warning: cannot skip {partition}:{offset}, which is no unsent dead letter in {topic}"
            ))?;
        }
        let failed: u64 = self.counts.values().map(|counts| counts.failed).sum();
        ensure!(
            failed == 0,
            "dead letters that cannot be sent: {failed}; each redrive tries them again, until one has --skip-failed"
        );
        Ok(())
    }

    async fn send_all(&mut self, topic: &str, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let Request { queue, dry_run, from, until, .. } = self.request;
        // A record that fails again during this run gets a dead letter beyond these ends.
        let (topic_id, ranges) = log_ranges(&mut self.admin, topic).await?;
        for place in [from, until].into_iter().flatten() {
            if let Some(warning) = place.warning(ranges.values().map(|log| log.end)) {
                ensure!(!place.resembles_unix_time(), "nothing was sent: {}", warning.trim_start_matches("warning: "));
                notices.notice(warning)?;
            }
        }
        let starts = offsets_at(&mut self.admin, topic, &ranges, from.unwrap_or(Place::Offset(0))).await?;
        let ends = offsets_at(&mut self.admin, topic, &ranges, until.unwrap_or(Place::LATEST)).await?;
        ensure!(starts.iter().all(|(index, start)| *start <= ends[index]), "--until is before --from");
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
            let mut unsent = Unsent::new(position, positions.gaps(index))?;
            if unsent.next(0) < log.start {
                let first = unsent.next(0);
                let last = log.start - 1;
                notices.notice(format!("warning: offsets {first} to {last} of {topic}-{index} were deleted"))?;
                unsent.remove(0..log.start);
            }
            let wanted = unsent.next(starts[&index])..ends[&index];
            if wanted.is_empty() {
                continue;
            }
            // A position names the dead letter before it, also while an earlier gap is filled.
            let before_position = match wanted.start < position {
                true => Reader::new(self.clients, topic, index, position - 1..position)?.next().await?,
                false => None,
            };
            let before_position = before_position.and_then(|(mut records, _)| records.pop());
            let offsets = log.start.max(wanted.start - DUPLICATE_WINDOW)..wanted.end;
            let mut reader = Reader::new(self.clients, topic, index, offsets)?;
            let mut duplicates = Duplicates::default();
            let mut start = wanted.start;
            let mut origins = positions.origins(index, position);
            while let Some((records, next)) = reader.next().await? {
                for (records, end) in self.transactions(&records, next) {
                    let verdicts =
                        self.judge(records, &wanted, &unsent, &mut duplicates, &mut origins, notices).await?;
                    let before = unsent.clone();
                    remove_done(&mut unsent, start..end, &verdicts);
                    start = start.max(end);
                    if unsent != before {
                        let last = if end < position { before_position.as_ref() } else { records.last() };
                        let mut position = vec![positions.record(index, unsent.position, last, &origins)];
                        if before.has_gaps() || unsent.has_gaps() || !positions.gaps(index).is_empty() {
                            position.push(positions.gaps_record(index, unsent.encode_gaps()?));
                        }
                        self.commit(&verdicts, position).await?;
                    }
                    self.count(verdicts);
                }
            }
        }
        Ok(())
    }

    /// Splits a read that ends at `next`, as the rate requires. Each part has the offset after it.
    fn transactions<'r>(&self, records: &'r [ConsumerRecord], next: i64) -> Vec<(&'r [ConsumerRecord], i64)> {
        let size = self.request.rate.map_or(usize::MAX, |rate| rate.get().div_ceil(TRANSACTIONS_PER_SECOND) as usize);
        let mut parts = Vec::new();
        let mut rest = records;
        while rest.len() > size {
            parts.push((&rest[..size], rest[size].offset.0));
            rest = &rest[size..];
        }
        parts.push((rest, next));
        parts
    }

    /// Decides on the queue's wanted dead letters. The others only reveal duplicates.
    async fn judge<'r>(
        &mut self,
        records: &'r [ConsumerRecord],
        wanted: &Range<i64>,
        unsent: &Unsent,
        duplicates: &mut Duplicates,
        origins: &mut Origins,
        notices: &mut dyn Notices,
    ) -> anyhow::Result<Vec<(Letter<'r>, Verdict)>> {
        let mut verdicts = Vec::new();
        for record in records {
            let Some(letter) = Letter::of_group(record, &self.request.queue) else { continue };
            let offset = letter.record.offset.0;
            let mut is_of_earlier_topic = false;
            if let Some((partition, _)) = letter.source.as_ref().filter(|_| letter.is_kafkas()) {
                let topic_id = self.sources.topic_id(&mut self.admin, partition).await?;
                is_of_earlier_topic = offset < origins.recreated_at(&partition.0, topic_id);
            }
            let is_duplicate =
                duplicates.check(&letter, is_of_earlier_topic) && (self.trusts_offsets || !letter.is_kafkas());
            let is_unverified = letter.is_unverifiable() && !self.trusts_offsets;
            let verdict = if !wanted.contains(&offset) || !unsent.contains(offset) {
                continue;
            } else if is_duplicate {
                name_uncertain_duplicate(&letter, notices)?;
                Verdict::Duplicate
            } else if self.unused_skips.remove(&(letter.record.partition, offset)) {
                Verdict::Skip
            } else if is_unverified {
                let cause = format!(
                    "Apache Kafka wrote it with only an offset, which has another record if the topic was recreated. If \
                     it was not, run `vltava configs set group {} {TRUST_OFFSETS}=true`",
                    shell_words(&[&self.request.queue])
                );
                self.fail(&letter, &cause, notices)?
            } else {
                let restored = self.restore(&letter).await;
                match restored.with_context(|| format!("stopped at dead letter {}", letter.name()))? {
                    Ok(record) => Verdict::Send(record),
                    Err(cause) => self.fail(&letter, &cause, notices)?,
                }
            };
            let is_unverified = matches!(verdict, Verdict::Send(_)) && letter.is_unverifiable();
            if is_unverified && !std::mem::replace(&mut self.has_named_unverified, true) {
                notices.notice(format!(
                    "warning: Apache Kafka's dead letters, such as {}, name only an offset. If their topic was deleted \
                     and created again since, that offset has another record. The group config {TRUST_OFFSETS}=false \
                     refuses them",
                    letter.name()
                ))?;
            }
            verdicts.push((letter, verdict));
        }
        Ok(verdicts)
    }

    /// The inner error says why the record cannot be sent.
    async fn restore(&mut self, letter: &Letter<'_>) -> anyhow::Result<Result<ProducerRecord, String>> {
        let Self { admin, sources, destinations, request, .. } = self;
        let Some((partition @ (topic, _), offset)) = &letter.source else {
            return Ok(Err("its headers do not name a record".to_owned()));
        };
        admin.restart_time_limit();
        let other_topic = request.to.as_ref().filter(|to| *to != topic);
        // A copy that goes to another topic does not touch its own.
        if other_topic.is_none() || !letter.is_copy {
            let mut refusal = sources.refuse_missing(admin, partition).await?;
            if refusal.is_none() {
                refusal = destinations.refuse_source(admin, topic).await?;
            }
            if refusal.is_none() && other_topic.is_none() {
                refusal = destinations.refuse_write(admin, topic).await?;
            }
            if let Some(cause) = refusal {
                return Ok(Err(cause));
            }
        }
        let restored = sources.restore(admin, letter, partition, *offset).await?;
        Ok(restored.map(|record| match other_topic {
            Some(to) => ProducerRecord { topic: to.clone(), partition: None, ..record },
            None => record,
        }))
    }

    fn fail(&mut self, letter: &Letter<'_>, cause: &str, notices: &mut dyn Notices) -> anyhow::Result<Verdict> {
        self.failures += 1;
        if self.failures <= MAX_NAMED_FAILURES {
            notices.notice(format!("cannot send dead letter {}: {cause}", letter.name()))?;
        } else if self.failures == MAX_NAMED_FAILURES + 1 {
            notices.notice("further dead letters that cannot be sent are only counted".to_owned())?;
        }
        Ok(if self.request.skips_failed { Verdict::Skip } else { Verdict::Fail })
    }

    /// Waits for the rate before the transaction, which would hold back the readers of its partitions.
    async fn commit(
        &mut self,
        verdicts: &[(Letter<'_>, Verdict)],
        position: Vec<ProducerRecord>,
    ) -> anyhow::Result<()> {
        let Some(sender) = &mut self.sender else { return Ok(()) };
        let mut records = Vec::new();
        for (letter, verdict) in verdicts {
            if let Verdict::Send(record) = verdict {
                records.push((letter.name(), record.clone()));
            }
        }
        if let Some(rate) = self.request.rate {
            sleep_until(self.next_send).await;
            self.next_send = Instant::now() + Duration::from_secs(records.len() as u64) / rate.get();
        }
        sender.commit(&records, position).await
    }

    fn count(&mut self, verdicts: Vec<(Letter<'_>, Verdict)>) {
        for (letter, verdict) in verdicts {
            let counts = self.counts.entry(letter.source.map(|(partition, _)| partition)).or_default();
            match verdict {
                Verdict::Send(_) => counts.sent += 1,
                Verdict::Duplicate => counts.duplicates += 1,
                Verdict::Skip => counts.skipped += 1,
                Verdict::Fail => counts.failed += 1,
            }
        }
    }
}

fn name_uncertain_duplicate(letter: &Letter<'_>, notices: &mut dyn Notices) -> anyhow::Result<()> {
    let Some(((topic, index), offset)) = letter.source.as_ref().filter(|_| letter.is_kafkas()) else { return Ok(()) };
    notices.notice(format!(
        "warning: dead letter {} is not sent, because an earlier one names offset {offset} of {}-{index} too. If that \
         topic was recreated between them, it is no duplicate",
        letter.name(),
        topic.escape_debug()
    ))?;
    Ok(())
}

/// All `offsets` are done, except for the dead letters that have failed.
fn remove_done(unsent: &mut Unsent, mut offsets: Range<i64>, verdicts: &[(Letter<'_>, Verdict)]) {
    for (letter, _) in verdicts.iter().filter(|(_, verdict)| matches!(verdict, Verdict::Fail)) {
        unsent.remove(offsets.start..letter.record.offset.0);
        offsets.start = letter.record.offset.0 + 1;
    }
    unsent.remove(offsets);
}
