//! Inspects one segment: its batches, and whether its indexes agree with them.

use std::collections::BTreeSet;
use std::path::Path;

use vltava_host::fs;
use vltava_protocol::batch::BatchHeader;
use vltava_types::{LeaderEpoch, Offset};

use super::{CheckpointedState, Depth, Inspection, SegmentSummary};
use crate::StorageError;
use crate::error::AtPath;
use crate::file::lazy_file::LazyFile;
use crate::file::names::{LOG_SUFFIX, OFFSET_INDEX_SUFFIX, TIME_INDEX_SUFFIX, file_path};
use crate::segment::index::{OffsetEntry, OffsetIndex, TimeEntry, TimeIndex};
use crate::segment::scan::{Scan, ScannedBatch};

/// The results of a segment's inspection that the partition's checks need.
pub(super) struct Walked {
    pub end_offset: Offset,
    /// Whether there are bytes after the last whole batch.
    pub has_torn_tail: bool,
    /// Where each epoch begins, in order.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// Inspects a single `.log` file, without its neighbours.
pub(super) fn inspect_alone(
    path: &Path,
    state: CheckpointedState,
    depth: Depth,
    inspection: &mut Inspection,
) -> Result<(), StorageError> {
    let base_offset =
        path.file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".log")?.parse().ok())
            .map(Offset)
            .ok_or_else(|| StorageError::corrupt(path, 0, "a segment is named by its base offset and ends in .log"))?;
    let directory = path.parent().unwrap_or(Path::new("."));
    inspect(directory, base_offset, None, state, depth, inspection).map(drop)
}

/// `next_base_offset` is where the segment after it begins.
pub(super) fn inspect(
    directory: &Path,
    base_offset: Offset,
    next_base_offset: Option<Offset>,
    state: CheckpointedState,
    depth: Depth,
    inspection: &mut Inspection,
) -> Result<Walked, StorageError> {
    let path = file_path(directory, base_offset, LOG_SUFFIX);
    let bytes = fs::metadata(&path).at(&path)?.len();
    let file = LazyFile::for_reading(path.clone())?;
    let mut walked = Walked { end_offset: base_offset, has_torn_tail: false, epochs: vec![] };
    let mut summary = SegmentSummary {
        path: path.clone(),
        base_offset,
        end_offset: base_offset,
        bytes,
        batches: 0,
        records: 0,
        codecs: BTreeSet::new(),
    };
    let is_covered = next_base_offset.is_some_and(|next| state.covers(next));
    let mut indexes = Indexes::open(directory, base_offset, bytes, is_covered || state.clean_shutdown, inspection)?;
    let mut scan = Scan::new(&file, 0, bytes, Scan::LONG);
    loop {
        let batch = match scan.next() {
            Ok(Some(batch)) => batch,
            Ok(None) => break,
            Err(StorageError::Corrupt { position, reason, .. }) => {
                walked.has_torn_tail = true;
                let severity = state.severity(next_base_offset.unwrap_or(walked.end_offset.plus(1)));
                let what = format!(
                    "no whole batch follows offset {}: at position {position}, {} bytes remain ({reason})",
                    walked.end_offset.plus(-1),
                    bytes - position
                );
                inspection.find(severity, &path, what);
                break;
            }
            Err(error) => return Err(error),
        };
        let header = &batch.header;
        let severity = state.severity(header.next_offset());
        if let Some(what) = order_problem(&batch, walked.end_offset, next_base_offset) {
            inspection.find(severity, &path, what);
        }
        if depth == Depth::Everything && !scan.crc_is_valid(&batch)? {
            let what = format!(
                "the batch of offsets {} to {} at position {} does not match its CRC",
                header.base_offset,
                header.last_offset(),
                batch.position
            );
            inspection.find(severity, &path, what);
        }
        indexes.check(&batch)?;
        record_epoch(&mut walked.epochs, header);
        walked.end_offset = walked.end_offset.max(header.next_offset());
        summary.batches += 1;
        summary.records += u64::try_from(header.record_count).unwrap_or(0);
        summary.codecs.insert(header.compression().map_or("unknown", |codec| codec.name()));
    }
    indexes.finish(walked.has_torn_tail, inspection)?;
    summary.end_offset = walked.end_offset;
    inspection.segments.push(summary);
    Ok(walked)
}

fn order_problem(batch: &ScannedBatch, end_offset: Offset, next_base_offset: Option<Offset>) -> Option<String> {
    let header = &batch.header;
    let base = header.base_offset;
    let position = batch.position;
    if header.last_offset_delta < 0 || base < end_offset {
        return Some(format!(
            "the batch at position {position} begins at offset {base}, below the expected offset {end_offset}"
        ));
    }
    let next = next_base_offset.filter(|next| header.next_offset() > *next)?;
    Some(format!(
        "the batch at position {position} ends at offset {}, inside the next segment, which begins at {next}",
        header.last_offset()
    ))
}

fn record_epoch(epochs: &mut Vec<(LeaderEpoch, Offset)>, header: &BatchHeader) {
    let epoch = header.partition_leader_epoch;
    if epoch > LeaderEpoch::NONE && epochs.last().is_none_or(|(last, _)| *last < epoch) {
        epochs.push((epoch, header.base_offset));
    }
}

/// Compares both indexes with the batches during a scan. Reports the first mismatch of each index.
struct Indexes {
    offset_index: Option<OffsetIndex>,
    time_index: Option<TimeIndex>,
    next_offset_entry: u64,
    /// Whether a batch has begun at the position of that entry.
    is_within_entry: bool,
    next_time_entry: u64,
    largest_timestamp: i64,
    offset_problem: Option<String>,
    time_problem: Option<String>,
    directory: std::path::PathBuf,
    base_offset: Offset,
    is_covered: bool,
}

impl Indexes {
    fn open(
        directory: &Path,
        base_offset: Offset,
        segment_bytes: u64,
        is_covered: bool,
        inspection: &mut Inspection,
    ) -> Result<Self, StorageError> {
        let mut path_if_exists = |suffix, entry_bytes: u64| {
            let path = file_path(directory, base_offset, suffix);
            match fs::metadata(&path) {
                Ok(metadata) => {
                    if metadata.len() % entry_bytes != 0 {
                        inspection.note(&path, "the index ends with a partial entry");
                    }
                    Some(path)
                }
                // A new log gets its indexes when it needs them.
                Err(_) if segment_bytes == 0 => None,
                Err(_) => {
                    inspection.note(&path, "the index is missing, and will be rebuilt");
                    None
                }
            }
        };
        let offset_path = path_if_exists(OFFSET_INDEX_SUFFIX, 8);
        let time_path = path_if_exists(TIME_INDEX_SUFFIX, 12);
        let base = base_offset.value();
        let offset_index = offset_path.map(|path| OffsetIndex::for_reading(path, base)).transpose()?;
        let time_index = time_path.map(|path| TimeIndex::for_reading(path, base)).transpose()?;
        let mut indexes = Self {
            offset_problem: None,
            time_problem: None,
            next_offset_entry: 0,
            is_within_entry: false,
            next_time_entry: 0,
            largest_timestamp: i64::MIN,
            directory: directory.to_owned(),
            base_offset,
            is_covered,
            offset_index,
            time_index,
        };
        if let Some(index) = &indexes.offset_index
            && !index.is_sane(segment_bytes)?
        {
            indexes.offset_problem = Some("its entries do not increase, or point outside the segment".to_owned());
        }
        if let Some(index) = &indexes.time_index
            && !index.is_sane()?
        {
            indexes.time_problem = Some("its entries do not increase".to_owned());
        }
        Ok(indexes)
    }

    fn check(&mut self, batch: &ScannedBatch) -> Result<(), StorageError> {
        let header = &batch.header;
        while self.offset_problem.is_none()
            && let Some(entry) = self.offset_entry()?
            && u64::from(entry.position) <= batch.position
        {
            // Up to release 3.9.0, Kafka indexed several batches with the position of the first and the offset of the last.
            self.is_within_entry |= u64::from(entry.position) == batch.position;
            if self.is_within_entry && header.last_offset().value() < entry.offset {
                break;
            }
            if !std::mem::take(&mut self.is_within_entry) || entry.offset != header.last_offset().value() {
                self.offset_problem = Some(format!(
                    "its entry for offset {} points to position {}, but no batch there ends with that offset",
                    entry.offset, entry.position
                ));
            }
            self.next_offset_entry += 1;
        }
        // An empty batch keeps its timestamps, but they belong to no record.
        if header.record_count > 0 {
            self.largest_timestamp = self.largest_timestamp.max(header.max_timestamp.value());
        }
        while self.time_problem.is_none()
            && let Some(entry) = self.time_entry()?
            && entry.offset <= header.last_offset().value()
        {
            if self.largest_timestamp > entry.timestamp {
                self.time_problem = Some(format!(
                    "its largest timestamp up to offset {} is {}, but a batch has {}",
                    entry.offset, entry.timestamp, self.largest_timestamp
                ));
            }
            self.next_time_entry += 1;
        }
        Ok(())
    }

    fn finish(mut self, has_torn_tail: bool, inspection: &mut Inspection) -> Result<(), StorageError> {
        let past_the_end = |entry: String| format!("its entry for {entry} lies beyond the last batch");
        if self.offset_problem.is_none()
            && let Some(entry) = self.offset_entry()?
        {
            self.offset_problem = Some(past_the_end(format!("offset {}", entry.offset)));
        }
        if self.time_problem.is_none()
            && let Some(entry) = self.time_entry()?
        {
            self.time_problem = Some(past_the_end(format!("timestamp {}", entry.timestamp)));
        }
        let problems = [(OFFSET_INDEX_SUFFIX, self.offset_problem), (TIME_INDEX_SUFFIX, self.time_problem)];
        for (suffix, problem) in problems {
            let Some(problem) = problem else { continue };
            let path = file_path(&self.directory, self.base_offset, suffix);
            if self.is_covered && !has_torn_tail {
                inspection.corruption(&path, format!("the index disagrees with its segment: {problem}"));
            } else {
                inspection.note(&path, format!("the index disagrees with its segment and will be rebuilt: {problem}"));
            }
        }
        Ok(())
    }

    fn offset_entry(&self) -> Result<Option<OffsetEntry>, StorageError> {
        match &self.offset_index {
            Some(index) if self.next_offset_entry < index.len() => index.entry(self.next_offset_entry).map(Some),
            _ => Ok(None),
        }
    }

    fn time_entry(&self) -> Result<Option<TimeEntry>, StorageError> {
        match &self.time_index {
            Some(index) if self.next_time_entry < index.len() => index.entry(self.next_time_entry).map(Some),
            _ => Ok(None),
        }
    }
}
