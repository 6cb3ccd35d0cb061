//! What the stream has shown of a table since the last survey. A migration that is undone before the next one leaves no
//! other trace.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::survey::CatalogSurvey;
use super::tables::{Difference, TableState};

/// Each with the id of its table.
pub(crate) type Sightings = BTreeSet<(u32, Sighting)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Sighting {
    /// Records have had a key with this checksum.
    Key(u32),
    /// A transaction has changed this partition, and the change was published as its root's.
    Partition { id: u32, transaction: u32 },
    /// Records may have had the enum's label with this checksum.
    Label(u32),
}

impl Sighting {
    /// Whether a comparison of surveys would find its end anyway. `labels` are those of the last one.
    pub(crate) fn is_known(self, state: Option<&TableState>, labels: &BTreeSet<u32>) -> bool {
        state.is_some_and(|state| match self {
            Self::Key(checksum) => state.key_checksum == checksum,
            Self::Partition { id, .. } => state.parts.iter().any(|(part, ..)| *part == id),
            Self::Label(checksum) => labels.contains(&checksum),
        })
    }

    /// `survey` is newer than the sighting.
    pub(crate) fn contradiction(self, table: u32, survey: &CatalogSurvey) -> Option<Difference> {
        let table = survey.captured.get(&table)?;
        match self {
            Self::Key(checksum) => (![0, checksum].contains(&table.key_checksum)).then_some(Difference::KeyChanged),
            Self::Label(checksum) => (!survey.labels.contains(&checksum)).then_some(Difference::ColumnsChanged),
            Self::Partition { id, transaction } => {
                let Some(part) = table.parts.iter().find(|part| part.id == id) else {
                    return Some(Difference::PartitionRemoved);
                };
                // The transaction that has created a partition truncates it without giving it a new file. One that has
                // attached it may have detached it first.
                let is_linked_since = part.link.wrapping_sub(transaction).cast_signed() >= 0;
                is_linked_since.then_some(Difference::PartitionPossiblyTruncated)
            }
        }
    }
}
