//! Decides whether an offset still counts the ids of the rows that a table, a view or a query has now.
//!
//! The offset lists the files that held the rows and has samples of them, so it also covers the time when the worker is
//! down. Another file is a possible gap, unless it provably has no unread row up to the offset. Equal samples prove nothing,
//! and maintenance rewrites files too, so the samples only decide whether to read the table again. An offset without an
//! identity, as earlier releases and operators write it, belongs to the rows that are found first.

use serde_json::Value;
use tokio_postgres::Client;
use vltava_connect_api::{Kind, Setting};

use super::probe::Probe;
use super::result_columns::ResultColumn;
use super::samples::{Covered, Samples};
use super::select::Place;
use super::storage::{File, Relation, Storage};

pub(crate) const REREAD: Setting = Setting::with_default(
    "vltava.recreated.table.reread",
    Kind::Boolean,
    "true",
    "With mode=incrementing: whether a table whose rows were replaced is read from its first row.",
);

const CLUSTER: &str = "table_cluster";
const FILES: &str = "table_files";
const XMIN: &str = "table_xmin";
const COLUMNS: &str = "table_columns";
const SAMPLES: &str = "table_samples";

/// A row's transaction id has 32 bits, so it can only be compared with one that is less than 2^31 away.
const MAX_TRANSACTION_AGE: i64 = 2_000_000_000;

#[derive(Clone)]
pub(crate) struct Identity {
    /// [`Storage::cluster`] of the files.
    cluster: i64,
    files: Vec<File>,
    /// All earlier transactions had ended while the rows were in these files, so none of them has filled a later one.
    xmin: i64,
    /// [`Covered::columns`] when the samples were taken.
    columns: u32,
    samples: Samples,
}

#[derive(Debug, thiserror::Error)]
#[error("the table_ fields of an offset are malformed or incomplete; set the offset without them")]
pub(crate) struct MalformedIdentity;

/// What has become of the rows up to an offset.
#[derive(Clone, Copy)]
pub(crate) enum Verdict {
    Kept,
    PossiblyReplaced,
    Replaced,
}

impl Identity {
    /// Without samples.
    pub(crate) fn new(storage: &Storage) -> Self {
        let files = storage.filled().map(|relation| relation.file).collect();
        Self { cluster: storage.cluster, files, xmin: storage.xmin, columns: 0, samples: Samples::default() }
    }

    /// `None` for an offset that has only its place, as those of the Java connector.
    pub(crate) fn from_offset(offset: &Value) -> Result<Option<Self>, MalformedIdentity> {
        let is_present = [CLUSTER, FILES, XMIN, COLUMNS, SAMPLES].iter().any(|name| offset.get(name).is_some());
        is_present.then(|| Self::parse(offset).ok_or(MalformedIdentity)).transpose()
    }

    fn parse(offset: &Value) -> Option<Self> {
        Some(Self {
            cluster: offset.get(CLUSTER)?.as_str()?.parse().ok()?,
            files: offset.get(FILES)?.as_str()?.split_whitespace().map(File::parse).collect::<Option<_>>()?,
            xmin: offset.get(XMIN)?.as_i64()?,
            columns: offset.get(COLUMNS)?.as_u64()?.try_into().ok()?,
            samples: Samples::parse(offset.get(SAMPLES)?.as_str()?)?,
        })
    }

    pub(crate) fn to_offset(&self, place: Place) -> Value {
        let mut offset = place.to_offset();
        let files = self.files.iter().map(File::to_string).collect::<Vec<_>>();
        offset[CLUSTER] = self.cluster.to_string().into();
        (offset[FILES], offset[XMIN]) = (files.join(" ").into(), self.xmin.into());
        (offset[COLUMNS], offset[SAMPLES]) = (self.columns.into(), self.samples.to_string().into());
        offset
    }

    /// Renews the samples, so that updates do not wear them out. If that fails, the old ones stay.
    pub(crate) async fn sample(&mut self, client: &Client, rows: Covered<'_>) -> anyhow::Result<()> {
        let probe = Probe::new(client, rows.table);
        let is_first = self.samples.is_empty();
        let Some(found) = probe.run(self.samples.take_again(client, rows)).await? else { return Ok(()) };
        self.columns = rows.columns;
        self.samples.merge(found);
        if is_first {
            self.samples.merge(probe.run(Samples::first_row(client, rows)).await?.unwrap_or_default());
        }
        Ok(())
    }

    /// The files that hold rows now, and did not before.
    pub(crate) fn new_files(&self, storage: &Storage) -> Vec<File> {
        let files = storage.filled().map(|relation| relation.file);
        files.filter(|file| !self.files_in(storage).contains(file)).collect()
    }

    /// The same rows in their current files.
    pub(crate) fn moved_to(&self, storage: &Storage) -> Self {
        Self { columns: self.columns, samples: self.samples.clone(), ..Self::new(storage) }
    }

    /// After the greatest id has grown without passing the offset, which a lagging standby also shows.
    pub(crate) async fn judge_reused_ids(&self, client: &Client, rows: Covered<'_>) -> anyhow::Result<Verdict> {
        let samples = Probe::new(client, rows.table).run(self.samples.compare(client, rows)).await?.flatten();
        let is_replaced = self.columns == rows.columns && samples.is_some_and(|samples| samples.shows_replacement());
        Ok(if is_replaced { Verdict::Replaced } else { Verdict::PossiblyReplaced })
    }

    /// `None` while the table has no row to judge by.
    pub(crate) async fn judge_new_files(
        &self,
        client: &Client,
        storage: &Storage,
        rows: Covered<'_>,
    ) -> anyhow::Result<Option<Verdict>> {
        let probe = Probe::new(client, rows.table);
        let samples = match probe.run(is_any_row_covered(client, rows)).await? {
            Some(None) => return Ok(None),
            Some(Some(false)) => return Ok(Some(Verdict::Kept)),
            Some(Some(true)) => probe.run(self.samples.compare(client, rows)).await?.flatten(),
            None => None,
        };
        let files = self.new_files(storage);
        if self.are_all_read(client, storage, &files, rows).await? {
            return Ok(Some(Verdict::Kept));
        }
        let is_replaced = samples.is_some_and(|samples| match self.columns == rows.columns {
            true => samples.shows_replacement(),
            // Hashes of other columns show nothing, but a migration into a new table would have kept the ids.
            false => !samples.has_newest() && !files.iter().any(|file| self.has_relation(storage, *file)),
        });
        // One partition is no reason to repeat the others.
        let is_whole = files.len() == storage.filled().count();
        Ok(Some(if is_replaced && is_whole { Verdict::Replaced } else { Verdict::PossiblyReplaced }))
    }

    /// Whether each of the files provably has the old rows, or only rows above the offset.
    async fn are_all_read(
        &self,
        client: &Client,
        storage: &Storage,
        files: &[File],
        rows: Covered<'_>,
    ) -> anyhow::Result<bool> {
        let probe = Probe::new(client, rows.table);
        // The planner leaves out the partitions whose bounds are above the offset, also behind a view.
        let Some(planned) = probe.run(Storage::of_rows(client, rows.table, rows.id, &rows.condition())).await? else {
            return Ok(false);
        };
        for relation in planned.relations.iter().filter(|relation| files.contains(&relation.file)) {
            if !self.has_older_row(&probe, storage, relation).await?
                && !has_only_later_rows(&probe, relation, rows).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// `VACUUM FULL` and `CLUSTER` keep the rows' transaction ids, and no row survives `TRUNCATE`.
    async fn has_older_row(&self, probe: &Probe<'_>, storage: &Storage, relation: &Relation) -> anyhow::Result<bool> {
        let is_comparable = (0..MAX_TRANSACTION_AGE).contains(&storage.xmin.saturating_sub(self.xmin))
            && self.has_relation(storage, relation.file);
        let Some(name) = relation.readable_name.as_deref().filter(|_| is_comparable) else { return Ok(false) };
        let oid = relation.file.oid;
        let xid = self.xmin.rem_euclid(1 << 32);
        Ok(probe.exists(name, &format!("s.tableoid = {oid} AND age(s.xmin) > age('{xid}'::xid)")).await? == Some(true))
    }

    fn has_relation(&self, storage: &Storage, file: File) -> bool {
        self.files_in(storage).iter().any(|known| known.oid == file.oid)
    }

    /// Two clusters that one script has set up give the same numbers to different files.
    fn files_in(&self, storage: &Storage) -> &[File] {
        if self.cluster == storage.cluster { &self.files } else { &[] }
    }
}

/// See [`Covered::columns`].
pub(crate) fn hash_columns(columns: &[ResultColumn]) -> u32 {
    columns.iter().fold(0, |hash, column| {
        let text = format!("{} {} {},", column.name, column.sql_type.name(), column.type_modifier);
        crc32c::crc32c_append(hash, text.as_bytes())
    })
}

/// `None` if there is no row at all.
async fn is_any_row_covered(client: &Client, rows: Covered<'_>) -> anyhow::Result<Option<bool>> {
    let all = format!("SELECT 1 FROM {} s", rows.table.relation);
    let covered = rows.condition();
    let select =
        format!("SELECT CASE WHEN EXISTS ({all} WHERE {covered}) THEN true WHEN EXISTS ({all}) THEN false END");
    Ok(client.query_typed_one(&select, &[]).await?.try_get(0)?)
}

/// False without a visible row, because a load that failed may be repeated into the same file.
async fn has_only_later_rows(probe: &Probe<'_>, relation: &Relation, rows: Covered<'_>) -> anyhow::Result<bool> {
    let Some(name) = relation.readable_name.as_deref().filter(|_| relation.is_in_table) else { return Ok(false) };
    // With its bounds, a query through the parent does not scan the other partitions.
    let oid = relation.file.oid;
    let select = format!("SELECT coalesce(pg_get_partition_constraintdef({oid}), 'true')");
    let bounds = async { anyhow::Ok(probe.client.query_typed_one(&select, &[]).await?.try_get::<_, String>(0)?) };
    let Some(bounds) = probe.run(bounds).await? else { return Ok(false) };
    let own = format!("s.tableoid = {oid} AND ({bounds})");
    Ok(probe.exists(name, &own).await? == Some(true)
        && probe.exists(name, &format!("{own} AND {}", rows.condition())).await? == Some(false))
}
