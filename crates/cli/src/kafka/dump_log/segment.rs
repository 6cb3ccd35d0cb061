//! Reads and prints the batches and records of a segment.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use vltava_host::fs;
use vltava_protocol::batch::{
    BatchError, BatchHeader, BatchView, ControlKind, HEADER_SIZE, MAX_BUFFERED_DECOMPRESSED_BYTES, Record, records,
};

use super::{Dump, base_offset, unreadable};
use crate::error::Failure;

pub struct Segment {
    path: PathBuf,
    file: fs::File,
    size: u64,
}

impl Segment {
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let file = fs::OpenOptions::new().read(true).open(path).map_err(|error| unreadable(path, error))?;
        let size = file.metadata().map_err(|error| unreadable(path, error))?.len();
        Ok(Self { path: path.to_owned(), file, size })
    }

    /// `None` unless a whole batch begins here.
    pub fn header_at(&self, position: u64) -> Result<Option<BatchHeader>, Failure> {
        let available = self.size.saturating_sub(position);
        match BatchHeader::parse(&self.read(position, available.min(HEADER_SIZE as u64) as usize)?) {
            Ok(header) => Ok((header.size() as u64 <= available).then_some(header)),
            Err(BatchError::Incomplete { .. }) => Ok(None),
            Err(error) => Err(self.corrupt(position, error)),
        }
    }

    fn read(&self, position: u64, length: usize) -> Result<Bytes, Failure> {
        let mut bytes = vec![0; length];
        fs::read_exact_at(&self.file, &mut bytes, position).map_err(|error| unreadable(&self.path, error))?;
        Ok(bytes.into())
    }

    fn corrupt(&self, position: u64, cause: impl std::fmt::Display) -> Failure {
        unreadable(&self.path, format_args!("the batch at position {position} is invalid: {cause}"))
    }
}

pub fn print(path: &Path, dump: &mut Dump<'_>) -> Result<(), Failure> {
    writeln!(dump.out, "Log starting offset: {}", base_offset(path)?)?;
    let mut segment = Segment::open(path)?;
    segment.size = segment.size.min(dump.max_bytes.unwrap_or(u64::MAX));
    let mut position = 0;
    let mut previous = None::<i64>;
    while let Some(header) = segment.header_at(position)? {
        let bytes = segment.read(position, header.size())?;
        let is_valid = BatchView { header, position: 0, bytes: &bytes }.verify_crc().is_ok();
        writeln!(dump.out, "{}", batch_line(&header, position, is_valid))?;
        if dump.is_deep {
            let corrupt = |error| segment.corrupt(position, error);
            for record in records(&bytes, MAX_BUFFERED_DECOMPRESSED_BYTES).map_err(corrupt)? {
                let record = record.map_err(corrupt)?;
                let offset = record.offset.0;
                if let Some(previous) = previous.replace(offset).filter(|it| it.checked_add(1) != Some(offset)) {
                    dump.report(
                        "Non-consecutive offsets in ",
                        path,
                        format_args!("{previous} is followed by {offset}"),
                    )?;
                }
                print_record(&header, &record, dump)?;
            }
        }
        position += header.size() as u64;
    }
    if position < segment.size && dump.max_bytes.is_none() {
        let name = path.file_name().unwrap_or_default().display();
        writeln!(dump.out, "Found {} invalid bytes at the end of {name}", segment.size - position)?;
    }
    Ok(())
}

/// As Java prints an `OptionalLong`.
pub fn optional(number: Option<i64>) -> String {
    number.map_or_else(|| "OptionalLong.empty".to_owned(), |number| format!("OptionalLong[{number}]"))
}

fn batch_line(header: &BatchHeader, position: u64, is_valid: bool) -> String {
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {} position: {position} {:?}: {} \
         size: {} magic: {} compresscodec: {} crc: {} isvalid: {is_valid}",
        header.base_offset.0,
        header.last_offset().0,
        header.record_count,
        header.base_sequence.0,
        header.last_sequence().0,
        header.producer_id.0,
        header.producer_epoch.0,
        header.partition_leader_epoch.0,
        header.is_transactional(),
        header.is_control(),
        optional(header.delete_horizon().map(|time| time.0)),
        header.timestamp_type(),
        header.max_timestamp.0,
        header.size(),
        header.magic,
        header.compression().map_or("unknown", |codec| codec.name()),
        header.crc,
    )
}

fn print_record(header: &BatchHeader, record: &Record, dump: &mut Dump<'_>) -> Result<(), Failure> {
    let mut parts = vec![];
    if !dump.skips_record_metadata {
        parts.push(metadata(header, record));
        parts.extend(header.is_control().then(|| control(record)));
    }
    if let Some(decoder) = dump.decoder.as_ref().filter(|_| !header.is_control()) {
        let (key, value) = decoder.decode(record)?;
        parts.extend(key.map(|key| format!("key: {key}")));
        parts.extend(value.map(|value| format!("payload: {value}")));
    }
    let line = if parts.is_empty() { String::new() } else { format!("| {}", parts.join(" ")) };
    Ok(writeln!(dump.out, "{}", if dump.is_terminal { line.replace(char::is_control, "\u{fffd}") } else { line })?)
}

fn metadata(header: &BatchHeader, record: &Record) -> String {
    let size = |part: &Option<Bytes>| part.as_ref().map_or(-1, |bytes| bytes.len() as i64);
    let delta = i32::try_from(record.offset.0.wrapping_sub(header.base_offset.0)).ok();
    let delta = delta.filter(|delta| *delta >= 0 && header.base_sequence.0 >= 0);
    let names = Vec::from_iter(record.headers.iter().map(|header| String::from_utf8_lossy(&header.key)));
    format!(
        "offset: {} {:?}: {} keySize: {} valueSize: {} sequence: {} headerKeys: [{}]",
        record.offset.0,
        header.timestamp_type(),
        record.timestamp.0,
        size(&record.key),
        size(&record.value),
        delta.map_or(-1, |delta| header.base_sequence.plus(delta).0),
        names.join(","),
    )
}

fn control(record: &Record) -> String {
    // A marker's value is a version and the coordinator's epoch.
    let epoch = record.value.as_deref().and_then(|value| value.get(2..)?.first_chunk().copied());
    let epoch = epoch.map_or(-1, i32::from_be_bytes);
    match record.key.as_deref().and_then(ControlKind::from_key).unwrap_or(ControlKind::Other(-1)) {
        ControlKind::Abort => format!("endTxnMarker: ABORT coordinatorEpoch: {epoch}"),
        ControlKind::Commit => format!("endTxnMarker: COMMIT coordinatorEpoch: {epoch}"),
        ControlKind::Other(kind) => format!("controlType: UNKNOWN({kind})"),
    }
}
