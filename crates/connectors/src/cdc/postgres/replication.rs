//! A connection that streams from the slot.

use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::{Buf as _, BufMut as _, Bytes};
use postgres_protocol::escape::escape_identifier;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use vltava_host::task;

use super::connection::{Connection, Reader};
use super::monitor::Watchdog;
use crate::cdc::machine::position::Lsn;

/// Far below any sensible `wal_sender_timeout`, so the server's requests for a reply need no handling.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

const COPY_BOTH: u8 = b'W';
const COPY_DATA: u8 = b'd';
const COPY_DONE: u8 = b'c';
const COMMAND_COMPLETE: u8 = b'C';

/// The first version whose `pgoutput` sends logical messages.
const MESSAGES_VERSION: u32 = 140_000;

pub(crate) struct Replication {
    reader: Reader,
    /// Dropping it ends the task that writes to the connection.
    confirmed: watch::Sender<Lsn>,
}

pub(crate) enum Frame {
    /// A message of `pgoutput`, and the position of its WAL record.
    Data(Lsn, Bytes),
    /// The server has sent all transactions that committed before this position.
    Keepalive(Lsn),
}

impl Replication {
    /// Streams the transactions that commit at or after `start`.
    ///
    /// A server that shuts down waits until its stream is confirmed, which may have to wait for the brokers. So the
    /// connection closes once `alive` does.
    pub(crate) async fn start(
        mut connection: Connection,
        [slot, publication]: [&str; 2],
        server_version: u32,
        start: Lsn,
        alive: Watchdog,
    ) -> anyhow::Result<Self> {
        // Replication commands have no escapes but doubled quotes.
        let publication = escape_identifier(publication).replace('\'', "''");
        let messages = if server_version >= MESSAGES_VERSION { ", messages 'true'" } else { "" };
        let parameters = format!("proto_version '1', publication_names '{publication}'{messages}");
        connection.start(&format!("START_REPLICATION SLOT \"{slot}\" LOGICAL {start} ({parameters})")).await?;
        while connection.reader.next().await.with_context(|| format!("cannot read slot {slot}"))?.0 != COPY_BOTH {}
        let Connection { reader, writer } = connection;
        let (confirmed, receiver) = watch::channel(Lsn(0));
        task::spawn(report(writer, receiver, alive));
        Ok(Self { reader, confirmed })
    }

    /// Lets the server discard the transactions before `end`.
    pub(crate) fn confirm(&self, end: Lsn) {
        if *self.confirmed.borrow() < end {
            self.confirmed.send_replace(end);
        }
    }

    /// Cancelling it loses nothing.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Frame> {
        loop {
            let mut body = match self.reader.next().await? {
                (COPY_DATA, body) => body,
                (COPY_DONE | COMMAND_COMPLETE, _) => bail!("the database ended the stream, as it does at a shutdown"),
                _ => continue,
            };
            let tag = body.try_get_u8()?;
            let lsn = Lsn(body.try_get_u64()?);
            if tag == b'k' {
                return Ok(Frame::Keepalive(lsn));
            }
            let _wal_end = body.try_get_u64()?;
            let _send_time = body.try_get_u64()?;
            return Ok(Frame::Data(lsn, body));
        }
    }
}

/// Sends status updates, also while the task waits for the brokers. The reader reports a broken connection.
async fn report(
    mut writer: impl AsyncWrite + Unpin,
    mut confirmed: watch::Receiver<Lsn>,
    alive: Watchdog,
) -> std::io::Result<()> {
    const LENGTH: u32 = 4 + 1 + 4 * 8 + 1;
    loop {
        let changed = tokio::time::timeout(STATUS_INTERVAL, confirmed.changed()).await;
        if matches!(changed, Ok(Err(_))) || alive.has_changed().is_err() {
            return writer.shutdown().await;
        }
        let Lsn(end) = *confirmed.borrow_and_update();
        let mut message = vec![COPY_DATA];
        message.put_u32(LENGTH);
        message.put_u8(b'r');
        // Written, flushed and applied; then the time, and whether the server must reply.
        [end, end, end, 0].into_iter().for_each(|field| message.put_u64(field));
        message.put_u8(0);
        writer.write_all(&message).await?;
        writer.flush().await?;
    }
}
