//! Parses version 1 of the `pgoutput` protocol, which sends whole transactions in the order of their commits.

use std::borrow::Cow;

use anyhow::{Context as _, bail};
use bytes::Buf as _;

use crate::cdc::machine::position::Lsn;
use crate::cdc::records::definition::TableName;
use crate::cdc::records::row::Cell;

/// PostgreSQL counts time from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

pub(crate) enum Message<'a> {
    Begin { commit_lsn: Lsn, time_us: i64, id: u32 },
    Commit { end: Lsn },
    Origin { lsn: Lsn, name: Cow<'a, str> },
    Relation(Relation),
    Type,
    Change(Change<'a>),
    Truncate { tables: Vec<u32> },
    Logical { is_transactional: bool, prefix: Cow<'a, str>, content: &'a [u8] },
}

/// A table as it was when the following changes were made.
#[derive(Clone)]
pub(crate) struct Relation {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    /// As `pg_class.relreplident`.
    pub(crate) identity: char,
    pub(crate) columns: Vec<RelationColumn>,
}

#[derive(Clone)]
pub(crate) struct RelationColumn {
    pub(crate) is_identity: bool,
    pub(crate) name: String,
    pub(crate) type_oid: u32,
    pub(crate) modifier: i32,
}

/// An insert has no old row, and a delete no new one. An update has an old row if the replica identity is `FULL` or
/// has changed.
pub(crate) struct Change<'a> {
    pub(crate) table: u32,
    pub(crate) old: Option<Vec<Cell<'a>>>,
    pub(crate) new: Option<Vec<Cell<'a>>>,
    pub(crate) is_update: bool,
}

impl<'a> Message<'a> {
    pub(crate) fn parse(mut input: &'a [u8]) -> anyhow::Result<Self> {
        let input = &mut input;
        Ok(match input.try_get_u8()? {
            b'B' => Self::Begin {
                commit_lsn: Lsn(input.try_get_u64()?),
                time_us: input.try_get_i64()?.saturating_add(EPOCH_MICROS),
                id: input.try_get_u32()?,
            },
            b'C' => {
                let _flags = input.try_get_u8()?;
                let _commit_lsn = input.try_get_u64()?;
                Self::Commit { end: Lsn(input.try_get_u64()?) }
            }
            b'O' => Self::Origin { lsn: Lsn(input.try_get_u64()?), name: string(input)? },
            b'R' => Self::Relation(relation(input)?),
            b'Y' => Self::Type,
            tag @ (b'I' | b'U' | b'D') => Self::Change(change(input, tag == b'U')?),
            b'T' => {
                let count = input.try_get_u32()?;
                let _options = input.try_get_u8()?;
                Self::Truncate { tables: (0..count).map(|_| input.try_get_u32()).collect::<Result<_, _>>()? }
            }
            b'M' => {
                let is_transactional = input.try_get_u8()? == 1;
                let _lsn = input.try_get_u64()?;
                let prefix = string(input)?;
                let length = input.try_get_u32()?;
                Self::Logical { is_transactional, prefix, content: take(input, length as usize)? }
            }
            tag => bail!("unknown message {:?}", char::from(tag)),
        })
    }
}

/// The cells of a query's `DataRow`.
pub(crate) fn data_row(mut input: &[u8]) -> anyhow::Result<Vec<Cell<'_>>> {
    let count = input.try_get_u16()?;
    let mut cells = Vec::with_capacity(count.into());
    for _ in 0..count {
        cells.push(counted(&mut input)?);
    }
    Ok(cells)
}

fn relation(input: &mut &[u8]) -> anyhow::Result<Relation> {
    let oid = input.try_get_u32()?;
    let name = TableName { schema: string(input)?.into_owned(), name: string(input)?.into_owned() };
    let identity = input.try_get_u8()?.into();
    let count = input.try_get_u16()?;
    let column = |_| {
        Ok(RelationColumn {
            is_identity: input.try_get_u8()? & 1 != 0,
            name: string(input)?.into_owned(),
            type_oid: input.try_get_u32()?,
            modifier: input.try_get_i32()?,
        })
    };
    Ok(Relation { oid, name, identity, columns: (0..count).map(column).collect::<anyhow::Result<_>>()? })
}

fn change<'a>(input: &mut &'a [u8], is_update: bool) -> anyhow::Result<Change<'a>> {
    let mut change = Change { table: input.try_get_u32()?, old: None, new: None, is_update };
    while !input.is_empty() {
        match input.try_get_u8()? {
            b'K' => change.old = Some(tuple(input, Cell::Absent)?),
            b'O' => change.old = Some(tuple(input, Cell::Null)?),
            b'N' => change.new = Some(tuple(input, Cell::Null)?),
            tag => bail!("unknown kind of row {:?}", char::from(tag)),
        }
    }
    Ok(change)
}

fn tuple<'a>(input: &mut &'a [u8], null: Cell<'a>) -> anyhow::Result<Vec<Cell<'a>>> {
    let count = input.try_get_u16()?;
    let mut cells = Vec::with_capacity(count.into());
    for _ in 0..count {
        cells.push(match input.try_get_u8()? {
            b'n' => null,
            b'u' => Cell::Unchanged,
            b't' => counted(input)?,
            tag => bail!("unknown kind of value {:?}", char::from(tag)),
        });
    }
    Ok(cells)
}

fn counted<'a>(input: &mut &'a [u8]) -> anyhow::Result<Cell<'a>> {
    let Ok(length) = usize::try_from(input.try_get_i32()?) else { return Ok(Cell::Null) };
    Ok(Cell::new(take(input, length)?))
}

fn string<'a>(input: &mut &'a [u8]) -> anyhow::Result<Cow<'a, str>> {
    let length = memchr::memchr(0, input).context("a string has no end")?;
    Ok(String::from_utf8_lossy(&take(input, length + 1)?[..length]))
}

fn take<'a>(input: &mut &'a [u8], length: usize) -> anyhow::Result<&'a [u8]> {
    input.split_off(..length).context("the message is too short")
}
