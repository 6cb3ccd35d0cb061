//! What a store's changes since its savepoint have replaced. The buffers are reused, so a change allocates nothing.

pub(super) struct UndoLog<T> {
    /// The changed keys, one after the other.
    keys: Vec<u8>,
    /// Where each key starts, and what it had before.
    entries: Vec<(usize, T)>,
}

impl<T> UndoLog<T> {
    pub(super) const fn new() -> Self {
        Self { keys: Vec::new(), entries: Vec::new() }
    }

    pub(super) fn clear(&mut self) {
        self.keys.clear();
        self.entries.clear();
    }

    pub(super) fn push(&mut self, key: &[u8], replaced: T) {
        self.entries.push((self.keys.len(), replaced));
        self.keys.extend_from_slice(key);
    }

    /// Removes the newest change.
    pub(super) fn pop(&mut self) -> Option<(Vec<u8>, T)> {
        let (start, replaced) = self.entries.pop()?;
        Some((self.keys.drain(start..).collect(), replaced))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let ends = self.entries.iter().skip(1).map(|(start, _)| *start).chain([self.keys.len()]);
        self.entries.iter().zip(ends).map(|((start, _), end)| &self.keys[*start..end])
    }
}
