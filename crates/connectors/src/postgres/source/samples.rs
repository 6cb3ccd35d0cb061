//! A few of the rows that were read, by id and hash. An index finds them again, which shows whether they still exist.

use std::collections::BTreeMap;
use std::fmt;

use tokio_postgres::{Client, SimpleQueryMessage};

use super::table::Table;

const MAX_SAMPLES: usize = 16;

/// The hashes of rows by their ids.
#[derive(Clone, Default)]
pub(crate) struct Samples(BTreeMap<i64, i32>);

/// The rows with ids up to an offset.
#[derive(Clone, Copy)]
pub(crate) struct Covered<'a> {
    pub(crate) table: &'a Table,
    /// As SQL.
    pub(crate) id: &'a str,
    pub(crate) last_id: i64,
    /// A hash of the columns' names and types, on which the hash of a row depends.
    pub(crate) columns: u32,
}

/// The ids of the samples that still have a row.
pub(crate) struct Comparison {
    unchanged: Vec<i64>,
    changed: Vec<i64>,
    /// An expression such as `now()` changes every row, so a changed sample then shows nothing.
    has_expressions: bool,
    /// The ids of all samples, in ascending order.
    ids: Vec<i64>,
}

impl Comparison {
    /// The first row alone does not count against it, because a reload often begins with the same seed row.
    pub(crate) fn shows_replacement(&self) -> bool {
        let seed = self.ids.first().filter(|_| self.ids.len() > 1);
        !self.has_expressions && self.unchanged.iter().all(|id| Some(id) == seed)
    }

    pub(crate) fn has_newest(&self) -> bool {
        self.unchanged.last().max(self.changed.last()) == self.ids.last()
    }
}

impl Samples {
    /// Reads what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let sample = |text: &str| {
            let (id, hash) = text.split_once(':')?;
            Some((id.parse().ok()?, u32::from_str_radix(hash, 16).ok()?.cast_signed()))
        };
        text.split_whitespace().take(MAX_SAMPLES).map(sample).collect::<Option<_>>().map(Self)
    }

    pub(crate) async fn first_row(client: &Client, rows: Covered<'_>) -> anyhow::Result<Self> {
        let id = rows.id;
        let relation = &rows.table.relation;
        select(client, rows, &format!("{id} = (SELECT min({id}) FROM {relation} s)")).await
    }

    /// The same rows as they are now, the last row, and some before it.
    pub(crate) async fn take_again(&self, client: &Client, rows: Covered<'_>) -> anyhow::Result<Self> {
        let newest = self.0.last_key_value().map_or(0, |(id, _)| *id);
        let earlier = (0..63).filter_map(|power| rows.last_id.checked_sub(1 << power)).filter(|id| *id > newest);
        let ids: Vec<_> = self.0.keys().copied().chain(earlier).chain([rows.last_id]).collect();
        select(client, rows, &rows.among(&ids)).await
    }

    /// `None` without a sample up to the offset.
    pub(crate) async fn compare(&self, client: &Client, rows: Covered<'_>) -> anyhow::Result<Option<Comparison>> {
        let ids: Vec<_> = self.0.range(..=rows.last_id).map(|(id, _)| *id).collect();
        if ids.is_empty() {
            return Ok(None);
        }
        let found = select(client, rows, &rows.among(&ids)).await?.0;
        let (unchanged, changed) = found.keys().partition(|id| found.get(*id) == self.0.get(*id));
        let has_expressions = rows.table.is_computed && has_expressions(client, rows.table).await?;
        Ok(Some(Comparison { unchanged, changed, has_expressions, ids }))
    }

    /// Keeps the first and the last sample, and more of the recent ones than of the old. The sample of a deleted row can
    /// stay: it shows when its id is used again.
    pub(crate) fn merge(&mut self, newer: Self) {
        self.0.extend(newer.0);
        while self.0.len() > MAX_SAMPLES {
            let ids: Vec<_> = self.0.keys().copied().collect();
            let last = ids[ids.len() - 1];
            let relative_gap =
                |ids: &&[i64]| (u128::from(ids[2].abs_diff(ids[0])) << 32) / u128::from(last.abs_diff(ids[0]));
            let closest = ids.windows(3).min_by_key(relative_gap).expect("there are more than two samples");
            self.0.remove(&closest[1]);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let samples: Vec<_> = self.0.iter().map(|(id, hash)| format!("{id}:{hash:x}")).collect();
        formatter.write_str(&samples.join(" "))
    }
}

impl Covered<'_> {
    pub(crate) fn condition(self) -> String {
        format!("{} <= {}", self.id, self.last_id)
    }

    /// A condition for at least one id.
    fn among(self, ids: &[i64]) -> String {
        format!("{} IN ({})", self.id, ids.iter().map(i64::to_string).collect::<Vec<_>>().join(", "))
    }
}

/// Whether a node of the plan yields anything but columns and constants.
async fn has_expressions(client: &Client, table: &Table) -> anyhow::Result<bool> {
    let plan = client.simple_query(&format!("EXPLAIN (VERBOSE, COSTS OFF) SELECT * FROM {} s", table.relation)).await?;
    let mut outputs = plan.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0)?.trim_start().strip_prefix("Output:"),
        _ => None,
    });
    Ok(outputs.any(|output| ["(", "CURRENT_", "LOCALTIME"].iter().any(|sign| output.contains(sign))))
}

/// A join can repeat an id, so its rows have one hash.
async fn select(client: &Client, rows: Covered<'_>, condition: &str) -> anyhow::Result<Samples> {
    let id = rows.id;
    let relation = &rows.table.relation;
    let select =
        format!("SELECT {id}::int8, min(hashtext(ROW(s.*)::text)) FROM {relation} s WHERE {condition} GROUP BY 1");
    let found = client.query_typed(&select, &[]).await?;
    found.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect::<anyhow::Result<_>>().map(Samples)
}
