//! Which bytes of a segment may be served without another check of their CRC.

use std::ops::Range;

/// The ranges of a segment file whose CRC this process has verified.
#[derive(Debug)]
pub(crate) struct Checked {
    /// Everything from here on was appended by this process.
    appended_from: u64,
    /// The range that was read most recently.
    read: Range<u64>,
    /// The positions of the first and the last batch without records that were appended or read.
    empty_batches: Option<(u64, u64)>,
}

impl Default for Checked {
    fn default() -> Self {
        Self { appended_from: u64::MAX, read: 0..0, empty_batches: None }
    }
}

impl Checked {
    pub fn on_append(&mut self, position: u64) {
        self.appended_from = self.appended_from.min(position);
    }

    /// Merges adjacent ranges. Otherwise keeps only the new range, because consumers read forwards.
    pub fn on_read(&mut self, region: Range<u64>) {
        let touches = region.start <= self.read.end && self.read.start <= region.end;
        self.read = if touches && !self.read.is_empty() {
            self.read.start.min(region.start)..self.read.end.max(region.end)
        } else {
            region
        };
    }

    pub fn on_empty_batch(&mut self, position: u64) {
        let (first, last) = self.empty_batches.unwrap_or((position, position));
        self.empty_batches = Some((first.min(position), last.max(position)));
    }

    /// Whether these bytes may be sent straight from the file.
    pub fn is_sendable(&self, region: &Range<u64>) -> bool {
        self.covers(region) && self.empty_batches.is_none_or(|(first, last)| last < region.start || region.end <= first)
    }

    pub fn covers(&self, region: &Range<u64>) -> bool {
        let start = if self.read.contains(&region.start) { self.read.end } else { region.start };
        region.end <= start || self.appended_from <= start
    }
}
