//! Reads the selected rows of one table as batches of records.
//!
//! The rows of a fetch are taken from the connection one by one, and the rest wait in the server. A batch thus ends at
//! its size limit even within a fetch.

use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use tokio_postgres::{Client, SimpleQueryMessage, SimpleQueryRow, SimpleQueryStream};
use vltava_connect_api::format::{Format, Inexact};
use vltava_connect_api::{Data, Fields, Offsets, Position, Record, Schema, SourceBatch, Type, Value};

use super::columns::Column;
use super::horizon;
use super::identity::Identity;
use super::select::{Order, Place, cut, with_format};
use super::table::Table;

/// What a field takes in a record besides its text.
const FIELD_OVERHEAD_BYTES: usize = 64;

pub(crate) struct Cursor {
    pub(crate) table: Arc<Table>,
    identity: Option<Arc<Identity>>,
    columns: Vec<Column>,
    schema: Arc<Schema>,
    limits: Limits,
    fetch: Option<Pin<Box<SimpleQueryStream>>>,
    /// Rows that were received and held back, and their places.
    rows: Vec<Row>,
    places: Vec<Place>,
    /// How many rows the earlier batches had.
    emitted: usize,
    pub(crate) is_end: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) batch_rows: usize,
    /// See [`Order::select`].
    pub(crate) horizon: i64,
    /// The least time between two different values of the timestamp column.
    pub(crate) min_unit_micros: i64,
    pub(crate) format: Format,
}

struct Row {
    fields: anyhow::Result<Fields>,
    /// An estimate of its memory.
    bytes: usize,
}

/// Where the rows of a batch are, for errors.
struct Origins {
    table: Arc<Table>,
    identity: Option<Arc<Identity>>,
    format: Format,
    /// How many rows precede the batch.
    emitted: usize,
    places: Vec<Place>,
    /// The rows that did not become records, in ascending order.
    rejected: Vec<usize>,
}

impl Cursor {
    /// Needs a transaction.
    pub(crate) async fn declare(
        client: &Client,
        table: Arc<Table>,
        identity: Option<Identity>,
        columns: Vec<Column>,
        order: &Order,
        after: Place,
        limits: Limits,
    ) -> anyhow::Result<Self> {
        let mut names: Vec<_> = columns.iter().map(|column| &column.field.name).collect();
        names.sort_unstable();
        let repeated = names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0]);
        ensure!(repeated.is_none(), "two columns are named {:?}", repeated.map_or("", |name| name));
        let list = columns.iter().map(Column::expression).collect::<Result<Vec<_>, _>>()?.join(", ");
        let list = if list.is_empty() { "s.*" } else { &list };
        let select = order.select(&table.relation, list, after, limits.horizon);
        client.execute_typed(&format!("DECLARE rows NO SCROLL CURSOR FOR {select}"), &[]).await?;
        let mut schema = Schema::new(Type::Struct(columns.iter().map(|column| column.field.clone()).collect()));
        schema.name = table.name.as_ref().map(|name| name.table.clone());
        let schema = Arc::new(schema);
        let rows = Vec::new();
        let places = Vec::new();
        let identity = identity.map(Arc::new);
        Ok(Self { table, identity, columns, schema, limits, fetch: None, rows, places, emitted: 0, is_end: false })
    }

    pub(crate) async fn next_batch(&mut self, client: &Client) -> anyhow::Result<SourceBatch> {
        self.receive(client).await?;
        let (count, covered) = cut(&self.places, self.is_end);
        let mut origins = Origins {
            table: Arc::clone(&self.table),
            identity: self.identity.clone(),
            format: self.limits.format,
            emitted: self.emitted,
            places: self.places.drain(..count).collect(),
            rejected: Vec::new(),
        };
        self.emitted += count;
        let mut batch = SourceBatch::default();
        batch.records.reserve(count);
        for (index, row) in self.rows.drain(..count).enumerate() {
            match row.fields {
                Ok(fields) => {
                    let value = Data::new(&self.schema, Value::Object(Box::new(fields)));
                    let headers = Vec::from_iter(self.limits.format.header());
                    batch.records.push(Record::new(Arc::clone(&self.table.topic), value).with_headers(headers));
                }
                Err(cause) => {
                    if cause.is::<Inexact>() {
                        batch.stop_at(origins.of_row(index), cause);
                    } else {
                        batch.reject(origins.of_row(index), cause);
                    }
                    origins.rejected.push(index);
                }
            }
        }
        if let Some(place) = covered {
            batch.offsets.insert(self.table.partition.clone(), origins.offset(place));
        }
        batch.set_positions(move |index| origins.of_record(index));
        Ok(batch)
    }

    /// Adds at least one row, unless there is none.
    async fn receive(&mut self, client: &Client) -> anyhow::Result<()> {
        let Limits { batch_rows, horizon, min_unit_micros, .. } = self.limits;
        let max_rows = self.rows.len() + batch_rows;
        let mut bytes = self.rows.iter().map(|row| row.bytes).sum::<usize>();
        loop {
            let fetch = match &mut self.fetch {
                Some(fetch) => fetch,
                absent => {
                    absent.insert(Box::pin(client.simple_query_raw(&format!("FETCH {batch_rows} FROM rows")).await?))
                }
            };
            match fetch.try_next().await?.context("a fetch ended early")? {
                SimpleQueryMessage::Row(row) => {
                    let place = place(&row)?;
                    if place.timestamp_micros.is_some_and(|at| !horizon::is_complete(at, horizon, min_unit_micros)) {
                        break;
                    }
                    let row = decode(&self.columns, &row);
                    bytes += row.bytes;
                    self.rows.push(row);
                    self.places.push(place);
                    if self.rows.len() >= max_rows || bytes >= SourceBatch::MAX_BYTES {
                        return Ok(());
                    }
                }
                SimpleQueryMessage::CommandComplete(count) if count < batch_rows as u64 => break,
                SimpleQueryMessage::CommandComplete(_) => self.fetch = None,
                _ => {}
            }
        }
        // Dropping the stream discards its remaining rows.
        (self.fetch, self.is_end) = (None, true);
        Ok(())
    }
}

impl Origins {
    fn of_record(&self, index: usize) -> Position {
        self.of_row(self.rejected.iter().fold(index, |row, rejected| row + usize::from(*rejected <= row)))
    }

    fn of_row(&self, index: usize) -> Position {
        let place = self.places[index];
        let table = self.table.description();
        let is_bulk = place == Place::default();
        let description = match is_bulk {
            true => format!("row {} of {table}", self.emitted + index + 1),
            false => format!("the row at {} of {table}", place.to_offset()),
        };
        // A bulk read starts again at its first row anyway.
        let previous = self.places[..index].last().filter(|previous| is_bulk || **previous != place);
        let resume = previous.map(|previous| {
            let mut offsets = Offsets::default();
            offsets.insert(self.table.partition.clone(), self.offset(*previous));
            offsets
        });
        Position::new(description, resume)
    }

    fn offset(&self, place: Place) -> serde_json::Value {
        let offset = self.identity.as_ref().map_or_else(|| place.to_offset(), |identity| identity.to_offset(place));
        with_format(offset, self.format)
    }
}

fn decode(columns: &[Column], row: &SimpleQueryRow) -> Row {
    let mut fields = Fields::with_capacity(columns.len());
    let mut bytes = FIELD_OVERHEAD_BYTES * columns.len();
    for (index, column) in columns.iter().enumerate() {
        let value = match row.try_get(index) {
            Ok(Some(text)) => {
                bytes += text.len();
                column.value(text)
            }
            Ok(None) => Ok(Value::Null),
            Err(error) => Err(error.into()),
        };
        match value {
            Ok(value) => fields.insert(Arc::clone(&column.field.name), value),
            Err(error) => {
                return Row { fields: Err(error.context(format!("column {:?}", column.field.name))), bytes };
            }
        };
    }
    Row { fields: Ok(fields), bytes }
}

fn place(row: &SimpleQueryRow) -> anyhow::Result<Place> {
    let number = |index: usize| {
        row.try_get(index)?.map(str::parse).transpose().context("incrementing.column.name is not an integer column")
    };
    Ok(Place { timestamp_micros: number(row.len() - 2)?, incrementing: number(row.len() - 1)? })
}
