//! The store as a sequence of frames, each with its length and its CRC-32C.
//!
//! A file first has each series with its names and all its tracks. Later frames add only the new samples, under the
//! series' number. Loading computes the coarser tracks from those. A frame that fails its CRC loses only itself.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Bound;
use std::slice::Iter;

use super::series::{Series, TIERS};
use super::track::Run;
use super::{MAX_INTERVAL, Store, varint};
use crate::{Client, Metric, Subject, metrics};

/// A frame ends with the series that takes it beyond this size.
const FRAME_BYTES: usize = 64 << 10;
const MAX_FRAME_BYTES: usize = 1 << 20;
const HEADER_BYTES: usize = 8;

/// The kinds of entry. A reader skips the rest of a frame at one that it does not know.
const SERIES: u8 = 1;
const SAMPLES: u8 = 2;
const LEFT_OUT: u8 = 3;

/// What the file has.
#[derive(Debug, Default)]
pub(super) struct Progress {
    next_number: u64,
    left_out: BTreeMap<&'static str, i64>,
    /// Whether it has values that the store has taken back.
    pub is_outdated: bool,
    pub lacks_samples: bool,
}

/// One pass over the store, which may record between two frames.
#[derive(Debug, Default)]
pub struct Pass {
    /// An index into [`metrics::ALL`].
    metric: usize,
    after: Option<Subject>,
}

impl Pass {
    /// Encodes what earlier passes have not. `None` if the file must be written anew.
    pub fn appending(store: &mut Store) -> Option<Self> {
        store.file.lacks_samples = false;
        (!store.file.is_outdated).then(Self::default)
    }

    /// Encodes everything, for a new file.
    pub fn rewriting(store: &mut Store) -> Self {
        store.all_mut().for_each(|series| series.saved = None);
        store.file = Progress::default();
        Self::default()
    }

    pub fn next_frame(&mut self, store: &mut Store) -> Option<Vec<u8>> {
        let mut frame = vec![0; HEADER_BYTES];
        'metrics: while let Some(metric) = metrics::ALL.get(self.metric) {
            if let Some(all) = store.by_metric.get_mut(metric.name).filter(|_| !metric.is_evidence) {
                let start = self.after.take().map_or(Bound::Unbounded, Bound::Excluded);
                for (subject, series) in all.range_mut((start, Bound::Unbounded)) {
                    put_series(&mut frame, subject, series, &mut store.file);
                    if frame.len() >= FRAME_BYTES {
                        self.after = Some(subject.clone());
                        break 'metrics;
                    }
                }
                if let Some(&last) = store.left_out.get(metric.name)
                    && store.file.left_out.insert(metric.name, last) != Some(last)
                {
                    frame.push(LEFT_OUT);
                    put_text(&mut frame, Some(metric.name));
                    varint::put_signed(&mut frame, last);
                }
            }
            self.metric += 1;
        }
        let (header, entries) = frame.split_at_mut(HEADER_BYTES);
        if entries.is_empty() {
            return None;
        }
        header[..4].copy_from_slice(&(entries.len() as u32).to_be_bytes());
        header[4..].copy_from_slice(&crc32c::crc32c(entries).to_be_bytes());
        Some(frame)
    }
}

/// Reads what it can. The next pass must be [`Pass::rewriting`].
pub fn load(mut file: impl Read) -> Store {
    let mut loaded = BTreeMap::new();
    let mut store = Store::default();
    while let Some((crc, entries)) = read_frame(&mut file) {
        if crc == crc32c::crc32c(&entries) {
            let mut bytes = entries.iter();
            while take_entry(&mut bytes, &mut loaded, &mut store).is_some() {}
        }
    }
    // A series that has expired and come back has two numbers. The later one is what the store had.
    for (subject, series) in loaded.into_values() {
        store.end = store.end.max(series.end());
        store.by_metric.entry(series.metric.name).or_default().insert(subject, series);
    }
    store.roll_up();
    store.apply_limits();
    store.file.is_outdated = true;
    store
}

fn read_frame(file: &mut impl Read) -> Option<(u32, Vec<u8>)> {
    let mut length = [0; 4];
    let mut crc = [0; 4];
    file.read_exact(&mut length).ok()?;
    file.read_exact(&mut crc).ok()?;
    let length = u32::from_be_bytes(length) as usize;
    if !(1..=MAX_FRAME_BYTES).contains(&length) {
        return None;
    }
    let mut entries = vec![0; length];
    file.read_exact(&mut entries).ok()?;
    Some((u32::from_be_bytes(crc), entries))
}

fn put_series(frame: &mut Vec<u8>, subject: &Subject, series: &mut Series, file: &mut Progress) {
    let end = series.tracks[0].end();
    let number = match series.saved {
        Some((_, saved_end)) if end <= saved_end => return,
        Some((number, saved_end)) => {
            frame.push(SAMPLES);
            varint::put(frame, number);
            put_runs(frame, &series.tracks[0].since(saved_end));
            number
        }
        None => {
            file.next_number += 1;
            frame.push(SERIES);
            varint::put(frame, file.next_number);
            put_text(frame, Some(series.metric.name));
            put_subject(frame, subject);
            series.tracks.iter().for_each(|track| put_runs(frame, &track.since(0)));
            file.next_number
        }
    };
    series.saved = Some((number, end));
}

/// Entries of unknown metrics, which another release has written, are dropped.
fn take_entry(
    bytes: &mut Iter<'_, u8>,
    loaded: &mut BTreeMap<u64, (Subject, Series)>,
    store: &mut Store,
) -> Option<()> {
    match *bytes.next()? {
        SERIES => {
            let number = varint::take(bytes)?;
            let metric = take_metric(bytes)?;
            let subject = take_subject(bytes)?;
            let mut series = metric.map(Series::new);
            for tier in 0..TIERS.len() {
                let runs = take_runs(bytes)?;
                if let Some(series) = &mut series {
                    runs.into_iter().for_each(|run| series.tracks[tier].push(run));
                }
            }
            loaded.extend(series.map(|series| (number, (subject, series))));
        }
        SAMPLES => {
            let number = varint::take(bytes)?;
            let runs = take_runs(bytes)?;
            if let Some((_, series)) = loaded.get_mut(&number) {
                runs.into_iter().for_each(|run| series.tracks[0].push(run));
            }
        }
        LEFT_OUT => {
            let metric = take_metric(bytes)?;
            let last = varint::take_signed(bytes)?;
            store.left_out.extend(metric.map(|metric| (metric.name, last.clamp(0, MAX_INTERVAL))));
        }
        _ => return None,
    }
    Some(())
}

/// Their number, the end of the last one, and then the newest first.
fn put_runs(frame: &mut Vec<u8>, runs: &[Run]) {
    let end = runs.last().map_or(0, |run| run.end);
    varint::put(frame, runs.len() as u64);
    varint::put_signed(frame, end);
    let mut successor = Run { start: end, end, value: 0 };
    for run in runs.iter().rev() {
        run.encode(successor, frame);
        successor = *run;
    }
}

fn take_runs(bytes: &mut Iter<'_, u8>) -> Option<Vec<Run>> {
    let count = varint::take(bytes)?;
    let end = varint::take_signed(bytes).filter(|end| *end <= MAX_INTERVAL)?;
    let mut successor = Run { start: end, end, value: 0 };
    let mut runs = vec![];
    for _ in 0..count {
        successor = Run::decode(successor, bytes)?;
        runs.push(successor);
    }
    runs.reverse();
    Some(runs)
}

fn put_subject(frame: &mut Vec<u8>, subject: &Subject) {
    for number in [subject.node, subject.partition] {
        put_text(frame, number.map(|number| number.to_string()).as_deref());
    }
    for name in [&subject.group, &subject.topic, &subject.label] {
        put_text(frame, name.as_deref());
    }
    match &subject.client {
        Some(client) => {
            for name in [&client.user, &client.address, &client.client_id] {
                put_text(frame, Some(name));
            }
        }
        None => put_text(frame, None),
    }
}

fn take_subject(bytes: &mut Iter<'_, u8>) -> Option<Subject> {
    let node = take_text(bytes)?.and_then(|text| text.parse().ok());
    let partition = take_text(bytes)?.and_then(|text| text.parse().ok());
    let group = take_text(bytes)?;
    let topic = take_text(bytes)?;
    let label = take_text(bytes)?;
    let client = match take_text(bytes)? {
        Some(user) => Some(Box::new(Client { user, address: take_text(bytes)??, client_id: take_text(bytes)?? })),
        None => None,
    };
    Some(Subject { node, group, topic, partition, client, label })
}

fn take_metric(bytes: &mut Iter<'_, u8>) -> Option<Option<&'static Metric>> {
    let name = take_text(bytes)??;
    Some(metrics::ALL.iter().find(|metric| metric.name == name))
}

/// The length plus one, or zero for no text.
fn put_text(frame: &mut Vec<u8>, text: Option<&str>) {
    varint::put(frame, text.map_or(0, |text| text.len() as u64 + 1));
    frame.extend_from_slice(text.unwrap_or_default().as_bytes());
}

fn take_text(bytes: &mut Iter<'_, u8>) -> Option<Option<String>> {
    let Some(length) = varint::take(bytes)?.checked_sub(1) else { return Some(None) };
    let (text, rest) = bytes.as_slice().split_at_checked(usize::try_from(length).ok()?)?;
    *bytes = rest.iter();
    Some(Some(str::from_utf8(text).ok()?.to_owned()))
}
