//! Polls tables or a query for new rows.

pub(super) mod blind_spots;
pub(super) mod columns;
pub(super) mod cursor;
mod exclusions;
pub(super) mod horizon;
pub(super) mod identity;
pub(super) mod probe;
pub(super) mod result_columns;
pub(super) mod samples;
pub(super) mod select;
pub(super) mod storage;
pub(super) mod table;
pub(super) mod tables;

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep_until};
use tokio_postgres::Client;
use tokio_postgres::types::Type as Sql;
use vltava_connect_api::format::{Format, FormatCheck};
use vltava_connect_api::{Config, ConfigError, Kind, Offsets, Setting, Source, SourceBatch};

use super::connection::database::Database;
use super::connection::{Connection, driver, settings};
use columns::Mapping;
use cursor::{Cursor, Limits};
use horizon::{Horizon, Stall, Transaction, Waits};
use identity::{Identity, Verdict};
use samples::Covered;
use select::{Attribute, Mode, Order, Place, stored_format, with_format};
use storage::{File, Storage};
use table::Table;
use tables::Selection;

const MAX_IDLE_WAIT: Duration = Duration::from_millis(500);

/// Rows that wait for a transaction or for the delay need not wait for the next poll too.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to look for [`blind_spots`], which can take a scan of the whole query.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(600);

/// Renewing the samples of a table takes at most one part in this many of the time.
const SAMPLING_PAUSE_FACTOR: u32 = 20;

/// The day on which daylight saving time ends has 25 hours.
const LONGEST_DAY_MICROS: i64 = 25 * 3_600_000_000;

const ATTRIBUTES: &str = "SELECT attname::text, attnotnull, \
    attidentity <> '' OR coalesce(pg_get_expr(adbin, adrelid) LIKE 'nextval(%', false) \
    FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) \
    WHERE attrelid = $1::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

const NOW_MICROS: &str = "SELECT (extract(epoch FROM now()) * 1000000)::int8";

pub struct PostgresSource {
    database: Database,
    reader: Reader,
    connection: Option<Connection>,
}

struct Reader {
    selection: Selection,
    mode: Mode,
    mapping: Mapping,
    /// Known from the first round that has a table.
    format: Option<Format>,
    format_check: Option<FormatCheck>,
    has_chosen_zone: bool,
    waits: Waits,
    batch_rows: usize,
    poll_interval: Duration,
    initial: Initial,
    rereads_new_tables: bool,
    offsets: Offsets,
    /// By the table's relation.
    states: HashMap<String, TableState>,
    /// The tables still to be read in this round.
    round: VecDeque<Arc<Table>>,
    next_round: Instant,
    /// The tables with rows that were held back. Between polls, a round looks only at those rows again.
    waiting: Vec<Arc<Table>>,
    next_recheck: Instant,
    is_recheck: bool,
    cursor: Option<Cursor>,
}

/// Where a table without an offset starts, in the timestamp modes.
#[derive(Clone, Copy)]
enum Initial {
    FirstRow,
    /// With the time, once the database has been asked for it.
    Now(Option<i64>),
    AfterMicros(i64),
}

#[derive(Default)]
struct TableState {
    horizon: Horizon,
    /// The greatest id at the previous poll.
    greatest_id: Option<i64>,
    /// Whether the last poll saw the greatest id grow without passing the offset.
    has_reused_ids: bool,
    /// Files that the offset does not know, and the wait for the transactions that were open when they appeared.
    new_files: Option<(Vec<File>, Horizon)>,
    inspected_at: Option<Instant>,
    next_sampling: Option<Instant>,
    /// Messages that are not repeated.
    reported: HashSet<String>,
}

impl Source for PostgresSource {
    const SETTINGS: &[Setting] = &[
        settings::URL,
        settings::USER,
        settings::PASSWORD,
        Setting::required("mode", Kind::String, "incrementing, timestamp, timestamp+incrementing or bulk."),
        Setting::optional(
            "incrementing.column.name",
            Kind::String,
            "An integer column that grows with each new row. By default, the serial or identity column.",
        ),
        Setting::optional("incrementing.column.mapping", Kind::List, "The same by table, as pattern:column."),
        Setting::optional(
            "timestamp.column.name",
            Kind::List,
            "Columns with the time of change; the first that is not null counts.",
        ),
        Setting::optional("timestamp.columns.mapping", Kind::List, "The same by table, as pattern:[column|column]."),
        Setting::optional(
            "timestamp.initial",
            Kind::Long,
            "A table without an offset starts after this time, in milliseconds since 1970. -1 is now.",
        ),
        horizon::DELAY,
        horizon::TRANSACTION_WAIT,
        Setting::with_default("validate.non.null", Kind::Boolean, "true", "Whether these columns must be NOT NULL."),
        Setting::optional(
            "table.whitelist",
            Kind::List,
            "The tables to read, as name or schema.name. By default, all.",
        ),
        Setting::optional("table.blacklist", Kind::List, "The tables to leave out."),
        Setting::optional("table.include.list", Kind::List, "Patterns for the tables to read, as schema.name."),
        Setting::optional("table.exclude.list", Kind::List, "Patterns for the tables to leave out."),
        Setting::with_default("table.types", Kind::List, "TABLE", "TABLE, VIEW, MATERIALIZED VIEW or FOREIGN TABLE."),
        Setting::with_default("schema.pattern", Kind::String, "%", "A LIKE pattern for schemas."),
        Setting::with_default("catalog.pattern", Kind::String, "%", "A LIKE pattern for the database."),
        Setting::optional("query", Kind::String, "A SELECT to read instead of tables."),
        Setting::optional("query.masked", Kind::Password, "The same, hidden in responses."),
        Setting::optional("query.suffix", Kind::String, "Ends each generated query."),
        Setting::optional(
            "topic.prefix",
            Kind::String,
            "Precedes a table's name in its topic. For a query, the topic.",
        ),
        Setting::with_default("poll.interval.ms", Kind::Long, "5000", "How often to look for new rows."),
        Setting::with_default("batch.max.rows", Kind::Long, "1000", "The rows to fetch at a time."),
        columns::NUMERIC_MAPPING,
        columns::PRECISION_MAPPING,
        columns::GRANULARITY,
        columns::UTC_OFFSET,
        identity::REREAD,
        settings::DIALECT,
        settings::TIME_ZONE,
        settings::QUOTING,
        settings::ATTEMPTS,
        settings::BACKOFF,
        driver::PROPERTIES,
        driver::CREDENTIALS_PROVIDER,
        driver::CALENDAR,
        Setting::superseded("table.poll.interval.ms", "each poll looks for new tables"),
        Setting::superseded("query.retry.attempts", settings::BACKOFF.documentation),
        Setting::superseded("transaction.isolation.mode", "each query reads one snapshot of committed rows"),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let initial = config.get("timestamp.initial").map(|_| config.number("timestamp.initial", i64::MIN));
        let reader = Reader {
            selection: Selection::new(config)?,
            mode: Mode::new(config)?,
            mapping: Mapping::new(config)?,
            format: None,
            format_check: None,
            has_chosen_zone: !config.is_defaulted(settings::TIME_ZONE.name),
            waits: Waits::new(config)?,
            batch_rows: config.number("batch.max.rows", 1_i32)? as usize,
            poll_interval: config.millis("poll.interval.ms", 1)?,
            initial: match initial.transpose()? {
                None => Initial::FirstRow,
                Some(-1) => Initial::Now(None),
                Some(millis) => Initial::AfterMicros(millis.saturating_mul(1000)),
            },
            rereads_new_tables: config.flag(identity::REREAD.name)?,
            offsets: Offsets::default(),
            states: HashMap::new(),
            round: VecDeque::new(),
            next_round: Instant::now(),
            waiting: Vec::new(),
            next_recheck: Instant::now(),
            is_recheck: false,
            cursor: None,
        };
        Ok(Self { database: Database::new(config)?, reader, connection: None })
    }

    fn attach_format_check(&mut self, check: FormatCheck) {
        self.reader.format_check = Some(check);
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        for (partition, offset) in offsets.iter() {
            ensure!(
                partition.get("table").or(partition.get("query")).is_some(),
                "a partition needs a table or a query"
            );
            Place::from_offset(offset)?;
            Identity::from_offset(offset)?;
        }
        self.reader.format = offsets.iter().find_map(|(_, offset)| stored_format(offset));
        self.reader.offsets = offsets.clone();
        self.reader.selection.exclusions.resume(offsets)
    }

    fn kept_at_reset(&self, offsets: &Offsets) -> Offsets {
        offsets.only(exclusions::partition())
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            absent => absent.insert(self.database.connect().await?),
        };
        let batch = self.reader.poll(connection).await?;
        self.reader.offsets.apply(batch.offsets.clone());
        Ok(batch)
    }
}

impl Reader {
    async fn poll(&mut self, connection: &Connection) -> anyhow::Result<SourceBatch> {
        let client = &connection.client;
        if let Some(cursor) = self.cursor.take() {
            let table = Arc::clone(&cursor.table);
            return self.fetch(client, cursor).await.with_context(|| format!("cannot read {}", table.description()));
        }
        let mut batch = SourceBatch::default();
        if let Some(table) = self.round.pop_front() {
            let description = table.description();
            // The transaction keeps the columns from changing. The cursor needs a snapshot from after the horizon.
            connection.begin("ISOLATION LEVEL READ COMMITTED READ ONLY").await?;
            let opened = self.open(connection, table, &mut batch).await;
            self.cursor = opened.with_context(|| format!("cannot read {description}"))?;
            if self.cursor.is_none() {
                client.batch_execute("COMMIT").await?;
            }
        } else if self.next_round <= Instant::now() {
            self.next_round = Instant::now() + self.poll_interval;
            self.round =
                self.selection.tables(client, &self.offsets, &mut batch).await?.into_iter().map(Arc::new).collect();
            if self.format.is_none() && !self.round.is_empty() {
                let topics = self.round.iter().map(|table| table.topic.to_string()).collect();
                let has_offsets = exclusions::has_positions(&self.offsets);
                self.format = Some(Format::choose(has_offsets, topics, self.format_check.as_ref()).await?);
            }
            (self.waiting, self.is_recheck) = (Vec::new(), false);
            let relations: HashSet<_> = self.round.iter().map(|table| &table.relation).collect();
            self.states.retain(|relation, _| relations.contains(relation));
        } else if !self.waiting.is_empty() && self.next_recheck <= Instant::now() {
            (self.round, self.is_recheck) = (std::mem::take(&mut self.waiting).into(), true);
        } else {
            sleep_until(self.next_round.min(Instant::now() + MAX_IDLE_WAIT)).await;
        }
        Ok(batch)
    }

    /// `None` if no row is ready.
    async fn open(
        &mut self,
        connection: &Connection,
        table: Arc<Table>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Cursor>> {
        let client = &connection.client;
        let described = result_columns::describe(connection, &table.relation).await?;
        let attributes = attributes(client, &table).await?;
        let order = self.mode.order(&table, &attributes)?;
        // Timestamps do not start again, so they need no identity.
        let mut identity = None;
        let columns = identity::hash_columns(&described);
        if let Some(id) = order.only_id() {
            let Some(current) = self.identify(client, &table, id, columns, batch).await? else { return Ok(None) };
            identity = Some(current);
        }
        let state = self.state(&table);
        if state.inspected_at.is_none_or(|at| at.elapsed() >= INSPECTION_INTERVAL) {
            state.inspected_at = Some(Instant::now());
            if let Some(gap) = blind_spots::null_rows(client, &table, &order).await? {
                state.once(gap, |gap| batch.report_gap(gap));
            }
        }
        let after = self.start(client, &table, &order, batch).await?;
        if !self.has_chosen_zone
            && let Some(warning) = blind_spots::other_zone(client, &table, &order, after, &described).await?
        {
            self.state(&table).once(warning, |warning| batch.warn(warning));
        }
        let horizon = self.horizon(client, &table, &order, after, batch).await?;
        if let (Some(id), Some(identity)) = (order.only_id(), &mut identity) {
            let has_reused_ids = std::mem::take(&mut self.state(&table).has_reused_ids);
            if has_reused_ids || horizon.is_some() {
                let storage = Storage::of(client, &table, id).await?;
                // The offset must not pass rows of a file that got its first ones during this poll.
                if !identity.new_files(&storage).is_empty() {
                    self.recheck_later(&table);
                    return Ok(None);
                }
                let rows = |last_id| Covered { table: &table, id, last_id, columns };
                if let Some(last_id) = after.incrementing.filter(|_| has_reused_ids) {
                    let verdict = identity.judge_reused_ids(client, rows(last_id)).await?;
                    if self.report(&table, last_id, "seems to have had its ids started again", verdict, batch) {
                        self.start_again(&table, &storage, batch);
                    }
                }
                let state = self.state(&table);
                let start = Instant::now();
                if let Some(last_id) = horizon.filter(|_| state.next_sampling.is_none_or(|at| at <= start)) {
                    identity.sample(client, rows(last_id)).await?;
                    state.next_sampling = Some(start + start.elapsed() * SAMPLING_PAUSE_FACTOR);
                }
            }
        }
        let Some(horizon) = horizon else { return Ok(None) };
        let mut limits = Limits { batch_rows: self.batch_rows, horizon, min_unit_micros: 1, format: self.format() };
        let not_null: HashSet<_> = attributes.iter().filter(|each| each.is_not_null).map(|each| &*each.name).collect();
        let mut columns = Vec::new();
        for column in &described {
            if column.sql_type == Sql::DATE && order.timestamp_columns.contains(&column.name) {
                limits.min_unit_micros = LONGEST_DAY_MICROS;
                let name = &column.name;
                let description = table.description();
                let warning = format!("column {name:?} of {description} is a date, so rows are read on the next day");
                self.state(&table).once(warning, |warning| tracing::warn!("{warning}"));
            }
            columns.push(self.mapping.column(column, !not_null.contains(&*column.name), limits.format));
        }
        Cursor::declare(client, table, identity, columns, &order, after, limits).await.map(Some)
    }

    /// Makes the offset count the ids of the table's current rows. `None` while that has to wait.
    async fn identify(
        &mut self,
        client: &Client,
        table: &Arc<Table>,
        id: &str,
        columns: u32,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<Identity>> {
        let storage = Storage::of(client, table, id).await?;
        let offset = self.offsets.get(&table.partition);
        let known = offset.map(Identity::from_offset).transpose()?.flatten();
        let place = offset.map(Place::from_offset).transpose()?.unwrap_or_default();
        let Some(last_id) = place.incrementing else { return Ok(Some(Identity::new(&storage))) };
        let rows = Covered { table, id, last_id, columns };
        let Some(known) = known else {
            let mut identity = Identity::new(&storage);
            identity.sample(client, rows).await?;
            return Ok(Some(self.store(table, place, identity, batch)));
        };
        let new_files = known.new_files(&storage);
        if new_files.is_empty() {
            return Ok(Some(known.moved_to(&storage)));
        }
        if !self.are_first_writes_done(client, table, new_files, batch).await? {
            return Ok(None);
        }
        // The rows that waited need a bound, which a recheck does not observe.
        (self.is_recheck, self.state(table).greatest_id) = (false, None);
        let Some(verdict) = known.judge_new_files(client, &storage, rows).await? else { return Ok(None) };
        // Each change of files is judged once, so one at the same offset is another gap.
        let cause = "was truncated, created again, rewritten or given a partition";
        self.state(table).reported.retain(|message| !message.contains(cause));
        Ok(Some(match self.report(table, last_id, cause, verdict, batch) {
            true => self.start_again(table, &storage, batch),
            false => self.store(table, place, known.moved_to(&storage), batch),
        }))
    }

    /// A file grows before its rows commit, so it is judged only after the transactions that were open then.
    async fn are_first_writes_done(
        &mut self,
        client: &Client,
        table: &Arc<Table>,
        files: Vec<File>,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<bool> {
        let waits = Waits { delay: Duration::ZERO, ..self.waits };
        let transactions = waits.open_transactions(client).await?;
        let earlier = self.state(table).new_files.take().filter(|(earlier, _)| *earlier == files);
        let mut wait = earlier.map(|(_, wait)| wait).unwrap_or_default();
        report_stalls(wait.observe(Instant::now(), Some(0), &transactions, waits), table, batch);
        if !wait.is_waiting() {
            return Ok(true);
        }
        self.state(table).new_files = Some((files, wait));
        self.recheck_later(table);
        Ok(false)
    }

    /// Reports the rows up to the offset that may not have been read. Returns whether to read the table again.
    fn report(&mut self, table: &Table, last_id: i64, cause: &str, verdict: Verdict, batch: &mut SourceBatch) -> bool {
        let finding = format!("{} {cause}", table.description());
        let rows = format!("rows up to the offset {last_id}");
        let gap = match verdict {
            Verdict::Kept => return false,
            Verdict::Replaced if self.rereads_new_tables => {
                batch.report_gap(format!("{finding}, and has other {rows}, so the source reads it from its start"));
                return true;
            }
            Verdict::Replaced => format!("{finding}, and has other {rows}, but {} is false", identity::REREAD.name),
            Verdict::PossiblyReplaced => format!("{finding}, and may have unread {rows}"),
        };
        let gap = format!("{gap}; to read them, reset the connector's offsets");
        self.state(table).once(gap, |gap| batch.report_gap(gap));
        false
    }

    fn start_again(&mut self, table: &Table, storage: &Storage, batch: &mut SourceBatch) -> Identity {
        // Its bounds were ids of the old rows.
        let state = self.state(table);
        (state.horizon, state.next_sampling) = (Horizon::default(), None);
        self.store(table, Place::default(), Identity::new(storage), batch)
    }

    fn store(&mut self, table: &Table, place: Place, identity: Identity, batch: &mut SourceBatch) -> Identity {
        let offset = with_format(identity.to_offset(place), self.format());
        self.offsets.insert(table.partition.clone(), offset.clone());
        batch.offsets.insert(table.partition.clone(), offset);
        identity
    }

    /// The place after which rows are new.
    async fn start(
        &mut self,
        client: &Client,
        table: &Table,
        order: &Order,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Place> {
        if let Some(offset) = self.offsets.get(&table.partition) {
            return Place::from_offset(offset);
        }
        let micros = match self.initial {
            _ if order.timestamp_columns.is_empty() => return Ok(Place::default()),
            Initial::FirstRow => return Ok(Place::default()),
            Initial::AfterMicros(micros) => return Ok(Place { timestamp_micros: Some(micros), incrementing: None }),
            Initial::Now(Some(micros)) => micros,
            Initial::Now(None) => client.query_typed_one(NOW_MICROS, &[]).await?.try_get(0)?,
        };
        // Without an offset, a restart would take a later time and skip the rows in between.
        let place = Place { timestamp_micros: Some(micros), incrementing: None };
        self.initial = Initial::Now(Some(micros));
        batch.offsets.insert(table.partition.clone(), with_format(place.to_offset(), self.format()));
        Ok(place)
    }

    /// How far the table is complete; `None` if that is known to add no row.
    async fn horizon(
        &mut self,
        client: &Client,
        table: &Arc<Table>,
        order: &Order,
        after: Place,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Option<i64>> {
        if order.is_bulk() {
            return Ok(Some(i64::MAX));
        }
        let mut waits = self.waits;
        let is_recheck = self.is_recheck;
        let select_id = order.select_greatest_id(&table.relation, after.incrementing.filter(|_| table.is_computed));
        // Timestamps are delayed in their bound, and ids by waiting.
        let delay = if select_id.is_none() { std::mem::take(&mut waits.delay) } else { Duration::ZERO };
        let state = self.state(table);
        let bound = match &select_id {
            Some(select) if !is_recheck => match state.new_id(client, select, after).await? {
                None => return Ok(None),
                id => id,
            },
            _ => {
                // Planning the subquery locks the table's partitions too.
                let select = format!("{NOW_MICROS}, (SELECT 1 FROM {} s LIMIT 0)", table.relation);
                let now: i64 = client.query_typed_one(&select, &[]).await?.try_get(0)?;
                (!is_recheck).then(|| now - delay.as_micros() as i64)
            }
        };
        let transactions = waits.open_transactions(client).await?;
        let previous = state.horizon.settled();
        report_stalls(state.horizon.observe(Instant::now(), bound, &transactions, waits), table, batch);
        let settled = state.horizon.settled();
        if state.horizon.is_waiting() {
            self.recheck_later(table);
        }
        let has_rows = if select_id.is_some() { after.incrementing < settled } else { settled != previous };
        Ok(settled.filter(|_| has_rows))
    }

    async fn fetch(&mut self, client: &Client, mut cursor: Cursor) -> anyhow::Result<SourceBatch> {
        let batch = cursor.next_batch(client).await?;
        if cursor.is_end {
            client.batch_execute("COMMIT").await?;
        } else {
            self.cursor = Some(cursor);
        }
        Ok(batch)
    }

    fn recheck_later(&mut self, table: &Arc<Table>) {
        // One poll can ask twice.
        if !self.waiting.last().is_some_and(|last| Arc::ptr_eq(last, table)) {
            self.waiting.push(Arc::clone(table));
        }
        self.next_recheck = Instant::now() + RECHECK_INTERVAL;
    }

    const fn format(&self) -> Format {
        self.format.expect("it is chosen before a table is read")
    }

    fn state(&mut self, table: &Table) -> &mut TableState {
        self.states.entry(table.relation.clone()).or_default()
    }
}

impl TableState {
    /// The table's greatest id, if it is above the offset.
    async fn new_id(&mut self, client: &Client, select: &str, after: Place) -> anyhow::Result<Option<i64>> {
        let text: Option<String> = client.query_typed_one(select, &[]).await?.try_get(0)?;
        let id =
            text.map(|text| text.parse()).transpose().context("incrementing.column.name is not an integer column")?;
        let previous = self.greatest_id.replace(id.unwrap_or(i64::MIN));
        self.has_reused_ids = previous.is_some() && previous < id && id <= after.incrementing;
        Ok(id.filter(|_| id > after.incrementing))
    }

    fn once(&mut self, message: String, report: impl FnOnce(String)) {
        if self.reported.insert(message.clone()) {
            report(message);
        }
    }
}

fn report_stalls(stalls: Vec<(&Transaction, Stall)>, table: &Table, batch: &mut SourceBatch) {
    for (transaction, stall) in stalls {
        let transaction = transaction.description();
        let table = table.description();
        let setting = horizon::TRANSACTION_WAIT.name;
        match stall {
            Stall::Waiting => tracing::warn!("new rows of {table} wait for {transaction}, which writes to it"),
            Stall::Abandoned => batch.report_gap(format!(
                "{transaction} has been writing to {table} for longer than {setting}, \
                 and the rows that it commits may be missed"
            )),
        }
    }
}

async fn attributes(client: &Client, table: &Table) -> anyhow::Result<Vec<Attribute>> {
    if table.name.is_none() {
        return Ok(Vec::new());
    }
    let rows = client.query_typed(ATTRIBUTES, &[(&table.relation, Sql::TEXT)]).await?;
    rows.iter()
        .map(|row| Ok(Attribute { name: row.try_get(0)?, is_not_null: row.try_get(1)?, is_serial: row.try_get(2)? }))
        .collect()
}
