//! What the catalog and the stored offset say at a start or a survey.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use vltava_connect_api::Offsets;

use crate::cdc::records::definition::TableName;

/// A table as the catalog has it.
#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct CatalogTable {
    pub(crate) oid: u32,
    #[serde(flatten)]
    pub(crate) name: TableName,
    /// The table of which it is a partition.
    pub(crate) parent: Option<u32>,
    /// All tables whose columns it has through `INHERITS`.
    pub(crate) bases: Vec<u32>,
    pub(crate) is_partitioned: bool,
    /// In the order of their numbers. It may be empty unless the table is partitioned or a rule concerns columns.
    pub(crate) columns: Vec<CatalogColumn>,
}

#[derive(Clone, PartialEq, Deserialize)]
pub(crate) struct CatalogColumn {
    pub(crate) number: i16,
    /// `None` if it was dropped.
    pub(crate) name: Option<String>,
    /// Whether every description of the table has had it since it was added.
    pub(crate) is_always_sent: bool,
}

/// What the stored offset says about earlier runs.
pub(crate) enum Past {
    None,
    /// The offset has no memory. It may have the OIDs of the tables that are not newly captured.
    Unrecorded(Option<BTreeSet<u32>>),
    Recorded {
        encoded: Arc<str>,
        is_same_database: bool,
    },
}

/// The fields of an offset that hold the memory of withheld names. They outlast its reset.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Remembered {
    #[serde(rename = "vltava_withheld")]
    pub(crate) encoded: String,
    #[serde(rename = "vltava_database")]
    pub(crate) database: Option<String>,
}

impl Remembered {
    /// Where a reset leaves them, until the connector commits an offset.
    pub(crate) fn partition() -> Value {
        json!({"vltava_withheld": "names"})
    }

    /// Each `topic.prefix` that the connector has had has an offset of its own.
    pub(crate) fn newest(offsets: &Offsets) -> Option<Self> {
        let with_memory = offsets.iter().filter_map(|(_, offset)| Some((offset, Self::deserialize(offset).ok()?)));
        with_memory.max_by_key(|(offset, _)| offset["lsn"].as_u64().unwrap_or(u64::MAX)).map(|(_, memory)| memory)
    }
}

impl CatalogTable {
    /// The numbers and names of the columns that were not dropped.
    pub(super) fn live_columns(&self) -> impl Iterator<Item = (i16, &str)> {
        self.columns.iter().filter_map(|column| Some((column.number, column.name.as_deref()?)))
    }
}
