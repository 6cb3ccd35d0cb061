//! Decides whether an offset still counts the ids of the rows that a table, a view or a query has now.
//!
//! The offset lists the files that held the rows and has samples of them, so it also covers the time when the worker is
//! down. Another file is no evidence of other rows, because maintenance rewrites files too. The rows count as replaced
//! only if the samples show it. An offset without an identity, as earlier releases and operators write it, belongs to the
//! rows that are found first.

use serde_json::Value;
use tokio_postgres::{Client, Column};

use super::probe::Probe;
use super::samples::{Comparison, Covered, Samples};
use super::select::Place;
use super::storage::{File, Relation, Storage};
use crate::{Kind, Setting};

pub(super) const REREAD: Setting = Setting::with_default(
    "vltava.recreated.table.reread",
    Kind::Boolean,
    "true",
    "With mode=incrementing: whether a table whose rows were replaced is read from its first row.",
);

const FILES: &str = "table_files";
const XMIN: &str = "table_xmin";
const COLUMNS: &str = "table_columns";
const SAMPLES: &str = "table_samples";

/// A row's transaction id has 32 bits, so it can only be compared with one that is less than 2^31 away.
const MAX_TRANSACTION_AGE: i64 = 2_000_000_000;

/// One changed sample in a partition is no more than an update.
const MIN_CHANGED_SAMPLES: usize = 2;

#[derive(Clone)]
pub(super) struct Identity {
    files: Vec<File>,
    /// All earlier transactions had ended while the rows were in these files, so none of them has filled a later one.
    xmin: i64,
    /// [`Covered::columns`] when the samples were taken.
    columns: u32,
    samples: Samples,
}

/// What has become of the rows up to an offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Kept,
    PossiblyReplaced,
    Replaced,
}

impl Identity {
    /// Without samples.
    pub(super) fn new(storage: &Storage) -> Self {
        let files = storage.filled().map(|relation| relation.file).collect();
        Self { files, xmin: storage.xmin, columns: 0, samples: Samples::default() }
    }

    pub(super) fn from_offset(offset: &Value) -> Option<Self> {
        Some(Self {
            files: offset.get(FILES)?.as_str()?.split_whitespace().map(File::parse).collect::<Option<_>>()?,
            xmin: offset.get(XMIN)?.as_i64()?,
            columns: offset.get(COLUMNS)?.as_u64()?.try_into().ok()?,
            samples: Samples::parse(offset.get(SAMPLES)?.as_str()?)?,
        })
    }

    pub(super) fn to_offset(&self, place: Place) -> Value {
        let (mut offset, files) = (place.to_offset(), self.files.iter().map(File::to_string).collect::<Vec<_>>());
        (offset[FILES], offset[XMIN]) = (files.join(" ").into(), self.xmin.into());
        (offset[COLUMNS], offset[SAMPLES]) = (self.columns.into(), self.samples.to_string().into());
        offset
    }

    /// Renews the samples, so that updates do not wear them out. If that fails, the old ones stay.
    pub(super) async fn sample(&mut self, client: &Client, rows: Covered<'_>) -> anyhow::Result<()> {
        let (probe, is_first) = (Probe::new(client, rows.table), self.samples.is_empty());
        let Some(found) = probe.run(self.samples.take_again(client, rows)).await? else { return Ok(()) };
        self.columns = rows.columns;
        self.samples.merge(found);
        if is_first {
            self.samples.merge(probe.run(Samples::first_row(client, rows)).await?.unwrap_or_default());
        }
        Ok(())
    }

    /// The files that hold rows now, and did not before.
    pub(super) fn new_files(&self, storage: &Storage) -> Vec<File> {
        storage.filled().map(|relation| relation.file).filter(|file| !self.knows(*file)).collect()
    }

    /// The same rows in their current files. An empty relation keeps its last file, so that a refill is noticed.
    pub(super) fn moved_to(&self, storage: &Storage) -> Self {
        let files = storage.relations.iter().filter_map(|relation| match relation.is_empty {
            true => self.files.iter().copied().find(|known| known.is_predecessor_of(relation.file)),
            false => Some(relation.file),
        });
        Self { files: files.collect(), xmin: storage.xmin, ..self.clone() }
    }

    /// After the greatest id has grown without passing the offset, which a lagging standby also shows.
    pub(super) async fn judge_reused_ids(&self, client: &Client, rows: Covered<'_>) -> anyhow::Result<Verdict> {
        let samples = Probe::new(client, rows.table).run(self.samples.compare(client, rows)).await?.flatten();
        let is_replaced = self.columns == rows.columns && samples.is_some_and(|samples| samples.shows_replacement());
        Ok(if is_replaced { Verdict::Replaced } else { Verdict::PossiblyReplaced })
    }

    /// `None` while the table has no row to judge by.
    pub(super) async fn judge_new_files(
        &self,
        client: &Client,
        storage: &Storage,
        rows: Covered<'_>,
    ) -> anyhow::Result<Option<Verdict>> {
        let probe = Probe::new(client, rows.table);
        let (is_partial, files) = (storage.filled().any(|relation| self.knows(relation.file)), self.new_files(storage));
        let new = storage.filled().filter(|relation| files.contains(&relation.file));
        let (added, rewritten): (Vec<_>, Vec<_>) = new.partition(|new| is_partial && self.is_added_partition(new.file));
        let samples = probe.run(self.samples.compare(client, rows)).await?.flatten();
        let mut verdict = Verdict::Kept;
        for relation in added {
            // It may stand in for a dropped partition. Without an unchanged sample, an update explains the others as well.
            if let Some(samples) = samples.as_ref().filter(|samples| !samples.unchanged.is_empty())
                && probe.run(has_only_changed_samples(client, relation.file, samples, rows)).await? == Some(true)
            {
                return Ok(Some(Verdict::Replaced));
            }
            // A query through the parent would scan the older partitions, so then it is taken to continue the ids.
            if relation.is_readable_alone && has_covered_rows(&probe, relation, rows).await? == Some(true) {
                verdict = Verdict::PossiblyReplaced;
            }
        }
        if rewritten.is_empty() {
            return Ok(Some(verdict));
        }
        match probe.run(is_any_row_covered(client, rows)).await? {
            Some(Some(true)) => {}
            Some(Some(false)) => return Ok(Some(Verdict::Kept)),
            Some(None) => return Ok(None),
            None => return Ok(Some(Verdict::PossiblyReplaced)),
        }
        if !is_partial && samples.as_ref().is_some_and(Comparison::shows_survival) {
            return Ok(Some(Verdict::Kept));
        }
        for relation in rewritten {
            if self.has_older_row(&probe, storage, relation).await?
                || has_covered_rows(&probe, relation, rows).await? == Some(false)
            {
                continue;
            }
            let is_replaced = match &samples {
                // Hashes of other columns show nothing, but a migration into a new table would have kept the ids.
                Some(samples) if self.columns != rows.columns => {
                    !self.has_relation(relation.file) && !samples.has_newest()
                }
                Some(samples) if is_partial => {
                    probe.run(has_only_changed_samples(client, relation.file, samples, rows)).await? == Some(true)
                }
                Some(samples) => samples.shows_replacement(),
                None => false,
            };
            verdict = verdict.max(if is_replaced { Verdict::Replaced } else { Verdict::PossiblyReplaced });
        }
        Ok(Some(verdict))
    }

    /// `VACUUM FULL` and `CLUSTER` keep the rows' transaction ids, and no row survives `TRUNCATE`.
    async fn has_older_row(&self, probe: &Probe<'_>, storage: &Storage, relation: &Relation) -> anyhow::Result<bool> {
        let is_comparable = (0..MAX_TRANSACTION_AGE).contains(&storage.xmin.saturating_sub(self.xmin));
        let name = relation.readable_name.as_deref().filter(|_| is_comparable && self.has_relation(relation.file));
        let Some(name) = name else { return Ok(false) };
        let (oid, xid) = (relation.file.oid, self.xmin.rem_euclid(1 << 32));
        Ok(probe.exists(name, &format!("s.tableoid = {oid} AND age(s.xmin) > age('{xid}'::xid)")).await? == Some(true))
    }

    fn knows(&self, file: File) -> bool {
        self.files.iter().any(|known| known.is_same(file))
    }

    fn has_relation(&self, file: File) -> bool {
        self.files.iter().any(|known| known.oid == file.oid)
    }

    fn is_added_partition(&self, file: File) -> bool {
        self.files.iter().any(|known| known.root == file.root)
            && !self.files.iter().any(|known| known.is_predecessor_of(file))
    }
}

/// See [`Covered::columns`].
pub(super) fn hash_columns(columns: &[Column]) -> u32 {
    columns.iter().fold(0, |hash, column| {
        let text = format!("{} {} {},", column.name(), column.type_().name(), column.type_modifier());
        crc32c::crc32c_append(hash, text.as_bytes())
    })
}

/// `None` if there is no row at all.
async fn is_any_row_covered(client: &Client, rows: Covered<'_>) -> anyhow::Result<Option<bool>> {
    let (all, covered) = (format!("SELECT 1 FROM {} s", rows.table.relation), rows.condition());
    let select =
        format!("SELECT CASE WHEN EXISTS ({all} WHERE {covered}) THEN true WHEN EXISTS ({all}) THEN false END");
    Ok(client.query_typed_one(&select, &[]).await?.try_get(0)?)
}

/// `None` if that is unknown.
async fn has_covered_rows(probe: &Probe<'_>, relation: &Relation, rows: Covered<'_>) -> anyhow::Result<Option<bool>> {
    let Some(name) = relation.readable_name.as_deref().filter(|_| relation.is_in_table) else { return Ok(None) };
    probe.exists(name, &format!("s.tableoid = {} AND {}", relation.file.oid, rows.condition())).await
}

/// Whether several changed samples can be in a partition, and no unchanged one. The planner knows that behind a view too.
async fn has_only_changed_samples(
    client: &Client,
    file: File,
    samples: &Comparison,
    rows: Covered<'_>,
) -> anyhow::Result<bool> {
    if samples.has_expressions
        || samples.changed.len() < MIN_CHANGED_SAMPLES
        || (!samples.unchanged.is_empty() && can_hold(client, file, &samples.unchanged, rows).await?)
    {
        return Ok(false);
    }
    let mut count = 0;
    for id in &samples.changed {
        count += usize::from(can_hold(client, file, &[*id], rows).await?);
    }
    Ok(count >= MIN_CHANGED_SAMPLES)
}

async fn can_hold(client: &Client, file: File, ids: &[i64], rows: Covered<'_>) -> anyhow::Result<bool> {
    let storage = Storage::of_rows(client, rows.table, rows.id, &rows.among(ids)).await?;
    Ok(storage.relations.iter().any(|relation| relation.file == file))
}
