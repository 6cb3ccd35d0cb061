//! Lets a broker tell whether the metadata continues what it has followed, or was restored from a backup (ADR 29).
//!
//! Offsets and terms cannot show that, because a restored quorum uses them again. It runs in new processes, though.

use vltava_types::{IncarnationId, MetadataOffset};

/// A broker that has missed more starts of controllers takes its history for forgotten.
const MAX_CONTROLLERS: usize = 256;

/// A change of the metadata: the controller's process that decided it, and the offset of the image before it.
pub type Change = (IncarnationId, MetadataOffset);

/// The last change of each recent controller process, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<Change>);

impl Lineage {
    pub(crate) fn replay(&mut self, change: Change) {
        self.0.retain(|(controller, _)| *controller != change.0);
        if self.0.len() == MAX_CONTROLLERS {
            self.0.remove(0);
        }
        self.0.push(change);
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        self.0.iter().copied()
    }

    /// `None` below `controller.version` 4.
    #[must_use]
    pub fn last(&self) -> Option<Change> {
        self.0.last().copied()
    }

    /// Whether the metadata lacks a change that was once its last.
    #[must_use]
    pub fn has_forgotten(&self, (controller, offset): Change) -> bool {
        !self.0.iter().rev().any(|last| last.0 == controller && offset <= last.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(process: u128, offset: i64) -> Change {
        (IncarnationId(vltava_types::Uuid(process.to_be_bytes())), MetadataOffset(offset))
    }

    #[test]
    fn a_restored_history_lacks_later_changes_however_long_it_grows() {
        let mut restored = Lineage::default();
        for (process, offset) in [(1, 5), (2, 6), (1, 7), (4, 900)] {
            restored.replay(change(process, offset));
        }
        let asked = [(1, 5), (2, 6), (1, 7), (1, 8), (3, 8)];
        let forgotten = asked.map(|(process, offset)| restored.has_forgotten(change(process, offset)));
        assert_eq!(forgotten, [false, false, false, true, true]);
    }

    #[test]
    fn only_the_latest_controllers_are_kept() {
        let mut lineage = Lineage::default();
        (0..300).for_each(|process| lineage.replay(change(process, 1)));
        assert_eq!([43, 44].map(|process| lineage.has_forgotten(change(process, 1))), [true, false]);
    }
}
