//! PostgreSQL's simple query protocol. `tokio-postgres` lacks the replication mode.

use std::ffi::CStr;
use std::io;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use postgres_protocol::message::frontend;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};

use super::pgoutput::data_row;
use crate::cdc::records::row::Cell;

const HEADER_BYTES: usize = 5;
const READ_BYTES: usize = 128 * 1024;

/// PostgreSQL's own limit.
const MAX_MESSAGE_BYTES: usize = 1 << 30;

pub(crate) const DATA_ROW: u8 = b'D';
const ROW_DESCRIPTION: u8 = b'T';
pub(crate) const READY: u8 = b'Z';

pub(crate) const BEGIN_SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// The SQLSTATE after `lock_timeout`.
pub(crate) const LOCK_NOT_AVAILABLE: &str = "55P03";

/// Shorter than `deadlock_timeout`, so that the connector gives way before the server ends an application's transaction.
pub(crate) const YIELD_LOCKS: &str = "SET LOCAL lock_timeout = '500ms'";

/// For a lock that blocks no reads or writes. Autovacuum gives way only to a session that has waited for `deadlock_timeout`.
pub(crate) const OUTWAIT_AUTOVACUUM: &str = "SELECT set_config('lock_timeout', (setting::int8 * 3 / 2)::text, true) FROM pg_settings WHERE name = 'deadlock_timeout'";

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) struct Connection {
    pub(crate) reader: Reader,
    pub(crate) writer: WriteHalf<Box<dyn Socket>>,
}

pub(crate) struct Reader {
    socket: ReadHalf<Box<dyn Socket>>,
    buffer: BytesMut,
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ServerError {
    code: String,
    message: String,
}

impl Connection {
    pub(crate) fn new(socket: Box<dyn Socket>) -> Self {
        let (socket, writer) = tokio::io::split(socket);
        Self { reader: Reader { socket, buffer: BytesMut::new() }, writer }
    }

    pub(crate) async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> anyhow::Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)?;
        self.writer.write_all(&message).await?;
        Ok(self.writer.flush().await?)
    }

    /// Sends statements, and leaves their results to the reader.
    pub(crate) async fn start(&mut self, sql: &str) -> anyhow::Result<()> {
        self.send(|out| frontend::query(sql, out)).await
    }

    pub(crate) async fn execute(&mut self, sql: &str) -> anyhow::Result<()> {
        self.run(sql, DATA_ROW, |_| {}).await
    }

    /// The first row, if there is one.
    pub(crate) async fn row(&mut self, sql: &str) -> anyhow::Result<Option<Vec<Option<String>>>> {
        let mut first = None;
        self.run(sql, DATA_ROW, |row| _ = first.get_or_insert(row)).await?;
        let texts = |row: Bytes| Ok(data_row(&row)?.iter().map(|cell| cell.text().map(str::to_owned)).collect());
        first.map(texts).transpose()
    }

    /// One value of the first row.
    pub(crate) async fn value(&mut self, sql: &str, column: usize) -> anyhow::Result<String> {
        let value = self.row(sql).await?.and_then(|row| row.into_iter().nth(column)?);
        value.with_context(|| format!("{sql} returned no value"))
    }

    /// The rows of a query whose columns are named as the fields of `T`.
    pub(crate) async fn query<T: DeserializeOwned>(&mut self, sql: &str) -> anyhow::Result<Vec<T>> {
        let mut rows = Vec::new();
        self.run(&format!("SELECT row_to_json(result) FROM ({sql}) result"), DATA_ROW, |row| rows.push(row)).await?;
        let parse = |row: &Bytes| {
            let json = data_row(row)?.first().and_then(Cell::bytes).context("a catalog query returned null")?;
            Ok(vltava_json::from_str(&String::from_utf8_lossy(json))?)
        };
        rows.iter().map(parse).collect()
    }

    /// The names of the columns that a query would return.
    pub(crate) async fn column_names(&mut self, sql: &str) -> anyhow::Result<Vec<String>> {
        const ATTRIBUTE_BYTES: usize = 18;
        let mut description = Bytes::new();
        self.run(&format!("SELECT * FROM ({sql}\n) result LIMIT 0"), ROW_DESCRIPTION, |body| description = body)
            .await?;
        let mut names = Vec::new();
        let mut rest = &description[..];
        for _ in 0..rest.try_get_u16()? {
            let name = CStr::from_bytes_until_nul(rest)?.to_str()?;
            rest = rest.get(name.len() + 1 + ATTRIBUTE_BYTES..).context("a row description is too short")?;
            names.push(name.to_owned());
        }
        Ok(names)
    }

    /// Passes on the messages with the tag `wanted`. The connection stays usable after a [`ServerError`].
    async fn run(&mut self, sql: &str, wanted: u8, mut on_message: impl FnMut(Bytes)) -> anyhow::Result<()> {
        self.start(sql).await?;
        let mut outcome = Ok(());
        loop {
            match self.reader.next().await {
                Ok((READY, _)) => return outcome,
                Ok((tag, body)) if tag == wanted => on_message(body),
                Ok(_) => {}
                Err(error) if error.is::<ServerError>() => outcome = Err(error),
                Err(error) => return Err(outcome.err().map_or(error, |cause| anyhow::anyhow!("{cause}"))),
            }
        }
    }
}

impl Reader {
    /// The tag and the body of the next message. Cancelling it loses nothing.
    pub(crate) async fn next(&mut self) -> anyhow::Result<(u8, Bytes)> {
        loop {
            let mut missing = HEADER_BYTES;
            if let Some(&[tag, a, b, c, d]) = self.buffer.first_chunk() {
                let size = u32::from_be_bytes([a, b, c, d]) as usize + 1;
                ensure!((HEADER_BYTES..=MAX_MESSAGE_BYTES).contains(&size), "the server does not speak PostgreSQL");
                if size <= self.buffer.len() {
                    self.buffer.advance(HEADER_BYTES);
                    let body = self.buffer.split_to(size - HEADER_BYTES).freeze();
                    return if tag == b'E' { Err(ServerError::parse(&body).into()) } else { Ok((tag, body)) };
                }
                missing = size - self.buffer.len();
            }
            if self.buffer.capacity() - self.buffer.len() < missing {
                self.buffer.reserve(missing.max(READ_BYTES));
            }
            let count = self.socket.read_buf(&mut self.buffer).await.context("the database connection broke")?;
            ensure!(count > 0, "the database closed the connection");
        }
    }
}

impl ServerError {
    /// The SQLSTATE of an error, or nothing if it is not the server's.
    pub(crate) fn code(error: &anyhow::Error) -> &str {
        error.downcast_ref::<Self>().map_or("", |error| &error.code)
    }

    fn parse(body: &[u8]) -> Self {
        let field = |tag: u8| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
            text.map(String::from_utf8_lossy)
        };
        let parts: Vec<_> = [b'M', b'D', b'H'].into_iter().filter_map(field).collect();
        Self { code: field(b'C').unwrap_or_default().into_owned(), message: parts.join(": ") }
    }
}
