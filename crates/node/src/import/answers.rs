//! Answers the questions of [`super::comparison`] from a broker's logs, and reads those answers.

use std::ops::Range;

use vltava_kraft::comparison::{Content, Entry, Page, Summary};
use vltava_peer::import::{self as wire, Answer, EpochStart, Kind, OffsetRange, Question};
use vltava_replication::{EpochCache, EpochEntry};
use vltava_storage::StorageError;
use vltava_storage::import::Contents;
use vltava_types::{LeaderEpoch, Offset, ProducerId};

use super::{Examination, queues};

/// A log that the import carries over.
pub(super) struct Replica {
    /// Indexes [`Examination::contents`].
    pub directory_index: usize,
    /// Indexes that directory's logs.
    pub log_index: usize,
    pub cleanup_policy: CleanupPolicy,
    /// Those that this node has reported as lost, or as a late start.
    pub reported_gaps: Vec<Range<Offset>>,
}

#[derive(Clone, Copy)]
pub(super) struct CleanupPolicy {
    pub compacts: bool,
    pub deletes: bool,
}

/// Blocks on the disk. A broker without the log gives empty answers.
pub(super) fn answer(examination: &Examination, question: &Question) -> Answer {
    let replica = question.log().and_then(|id| examination.replicas.get(&id));
    let answer = match (queues::answer(examination, question), replica) {
        (Some(answer), _) => answer.map_err(|error| format!("{error:#}")),
        (None, Some(replica)) => replica.answer(&examination.contents, question).map_err(|error| error.to_string()),
        (None, None) => Ok(Answer::default()),
    };
    let answer = answer.unwrap_or_else(|error| Answer { error: Some(error), ..Answer::default() });
    Answer { question_id: question.id, ..answer }
}

impl Replica {
    fn answer(&self, contents: &[Contents], question: &Question) -> Result<Answer, StorageError> {
        let log = &contents[self.directory_index].logs[self.log_index];
        if let Some(start) = question.page_start {
            let mut page = Page::starting_at(Offset(start).max(log.start_offset()));
            let reached = log.read(page.end, |header, bytes| page.add(header, bytes))?;
            return Ok(page_to_wire(page.finish(reached)));
        }
        if !question.positions_of.is_empty() {
            let positions = question.positions_of.iter().map(|offset| log.position_of(Offset(*offset)));
            return Ok(Answer { positions: positions.collect::<Result<_, _>>()?, ..Answer::default() });
        }
        let CleanupPolicy { compacts, deletes } = self.cleanup_policy;
        let start = if compacts && !deletes { log.start_offset() } else { log.retained_from() };
        Ok(summary_to_wire(&Summary {
            offsets: start..log.end_offset()?,
            reported_gaps: self.reported_gaps.clone(),
            cleaned_below: if compacts { Offset(i64::MAX) } else { log.cleaned_end() },
            epochs: log.epochs.clone(),
        }))
    }
}

fn summary_to_wire(summary: &Summary) -> Answer {
    let range = |it: &Range<Offset>| OffsetRange { start: it.start.value(), end: it.end.value() };
    let start = |it: &EpochEntry| EpochStart { epoch: it.epoch.0, start_offset: it.start_offset.value() };
    Answer {
        offsets: Some(range(&summary.offsets)),
        reported_gaps: summary.reported_gaps.iter().map(range).collect(),
        cleaned_below: summary.cleaned_below.value(),
        epochs: summary.epochs.entries().iter().map(start).collect(),
        ..Answer::default()
    }
}

pub(super) fn summary_from_wire(answer: Answer) -> Summary {
    let range = |it: OffsetRange| Offset(it.start)..Offset(it.end);
    let entry = |it: EpochStart| EpochEntry { epoch: LeaderEpoch(it.epoch), start_offset: Offset(it.start_offset) };
    Summary {
        offsets: range(answer.offsets.unwrap_or_default()),
        reported_gaps: answer.reported_gaps.into_iter().map(range).collect(),
        cleaned_below: Offset(answer.cleaned_below),
        epochs: EpochCache::from_entries(answer.epochs.into_iter().map(entry)),
    }
}

fn page_to_wire(page: Page) -> Answer {
    let entry = |Entry { offset, transaction, content }| {
        let (kind, key) = match content {
            Content::Value(key) => (Kind::Value, key),
            Content::Tombstone(key) => (Kind::Tombstone, key),
            Content::Keyless => (Kind::Keyless, 0),
            Content::Commit => (Kind::Commit, 0),
            Content::Abort => (Kind::Abort, 0),
        };
        wire::Entry { offset: offset.value(), kind: kind.into(), key, producer_id: transaction.map(|id| id.0) }
    };
    Answer { entries: page.entries.into_iter().map(entry).collect(), page_end: page.end.value(), ..Answer::default() }
}

pub(super) fn page_from_wire(answer: Answer) -> Page {
    let entry = |it: wire::Entry| {
        let content = match it.kind() {
            Kind::Value => Content::Value(it.key),
            Kind::Tombstone => Content::Tombstone(it.key),
            Kind::Keyless => Content::Keyless,
            Kind::Commit => Content::Commit,
            Kind::Abort => Content::Abort,
        };
        Entry { offset: Offset(it.offset), transaction: it.producer_id.map(ProducerId), content }
    };
    Page { entries: answer.entries.into_iter().map(entry).collect(), end: Offset(answer.page_end) }
}
