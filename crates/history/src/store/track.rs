//! The values of one series at one resolution, compressed. A slot is an interval's number since the epoch.

use super::varint;

/// Runs of equal values. Each older run is encoded relative to its successor, so reading costs only what it returns.
#[derive(Debug, Default)]
pub struct Track {
    newest: Option<Run>,
    /// Read from the end.
    older: Vec<u8>,
}

/// The slots `start..end`, which is never empty, have one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    pub start: i64,
    pub end: i64,
    pub value: i64,
}

/// The newest first.
pub struct Runs<'a> {
    next: Option<Run>,
    bytes: std::iter::Rev<std::slice::Iter<'a, u8>>,
}

impl Track {
    pub const fn newest(&self) -> Option<Run> {
        self.newest
    }

    pub fn end(&self) -> i64 {
        self.newest.map_or(0, |run| run.end)
    }

    pub const fn allocated_bytes(&self) -> usize {
        self.older.capacity()
    }

    /// Ignores the slots before [`Self::end`].
    pub fn push(&mut self, mut run: Run) {
        run.start = run.start.max(self.end());
        if run.end <= run.start {
            return;
        }
        match self.newest {
            Some(newest) if newest.end == run.start && newest.value == run.value => run.start = newest.start,
            Some(newest) => {
                // Doubling would waste up to half of the store's memory.
                if self.older.capacity() - self.older.len() < 16 {
                    self.older.reserve_exact(32 + self.older.len() / 8);
                }
                let length = self.older.len();
                newest.encode(run, &mut self.older);
                self.older[length..].reverse();
            }
            None => {}
        }
        self.newest = Some(run);
    }

    /// The runs from a slot on, the oldest first.
    pub fn since(&self, start: i64) -> Vec<Run> {
        let runs = self.runs().take_while(|run| start < run.end);
        let mut runs = Vec::from_iter(runs.map(|run| Run { start: run.start.max(start), ..run }));
        runs.reverse();
        runs
    }

    /// Forgets the runs that end before a slot.
    pub fn forget_before(&mut self, start: i64) {
        if self.end() <= start {
            *self = Self::default();
            return;
        }
        let mut runs = self.runs();
        let mut unneeded = self.older.len();
        while runs.next.is_some_and(|run| start < run.end) {
            unneeded = runs.bytes.len();
            runs.next();
        }
        if unneeded > 0 {
            self.older.drain(..unneeded);
            self.older.shrink_to_fit();
        }
    }

    /// Forgets the slots from `end` on.
    pub fn truncate(&mut self, end: i64) {
        for run in std::mem::take(self).since(0) {
            self.push(Run { end: run.end.min(end), ..run });
        }
    }

    fn runs(&self) -> Runs<'_> {
        Runs { next: self.newest, bytes: self.older.iter().rev() }
    }
}

impl Run {
    pub fn encode(self, successor: Self, bytes: &mut Vec<u8>) {
        let gap = successor.start - self.end;
        varint::put(bytes, ((self.end - self.start - 1) as u64) << 1 | u64::from(gap > 0));
        if gap > 0 {
            varint::put(bytes, gap as u64);
        }
        varint::put_signed(bytes, self.value.wrapping_sub(successor.value));
    }

    pub fn decode<'a>(successor: Self, bytes: &mut impl Iterator<Item = &'a u8>) -> Option<Self> {
        let header = varint::take(bytes)?;
        let gap = if header & 1 == 1 { varint::take(bytes)? } else { 0 };
        let end = successor.start.checked_sub_unsigned(gap)?;
        let start = end.checked_sub_unsigned((header >> 1) + 1)?;
        Some(Self { start, end, value: successor.value.wrapping_add(varint::take_signed(bytes)?) })
    }
}

impl Iterator for Runs<'_> {
    type Item = Run;

    fn next(&mut self) -> Option<Run> {
        let run = self.next?;
        self.next = Run::decode(run, &mut self.bytes);
        Some(run)
    }
}
