//! What change capture needs to know about its topics: where they end, and whether tables share them.

use anyhow::Context as _;
use vltava_connect_api::marker::{Cut, Destinations, Marker};

use super::catalog;
use super::connection::Connection;
use super::session::Session;
use crate::cdc::machine::Chunk;
use crate::cdc::machine::start::SnapshotMode;
use crate::cdc::records::definition::TableName;
use crate::cdc::records::options::Options;

/// Whether the topic of a captured table has ever had a record.
pub(super) async fn has_records(
    sql: &mut Connection,
    options: &Options,
    destinations: &dyn Destinations,
) -> anyhow::Result<bool> {
    let tables = catalog::tables(sql).await?;
    let captured = tables.iter().filter(|table| options.may_capture(&table.name));
    let topics = captured.map(|table| topic(&table.name, options, destinations)).collect();
    let ends = destinations.ends(topics).await.context("cannot look up the tables' topics")?;
    Ok(ends.values().flat_map(|cut| &cut.offsets).any(|end| *end > 0))
}

/// Tells the machine where a table's topic ends.
pub(super) async fn cut(oid: u32, session: &mut Session) -> anyhow::Result<()> {
    let Some(listed) = catalog::table(&mut session.sql, oid).await? else {
        session.machine.on_chunk(Chunk::Busy);
        return Ok(());
    };
    let topic = topic(&listed.name, &session.options, &*session.destinations);
    let ends = session.destinations.ends(vec![topic.clone()]).await;
    let mut ends = ends.with_context(|| format!("cannot find the end of topic {topic}"))?;
    session.machine.on_cut(ends.remove(&topic).unwrap_or_default());
    Ok(())
}

/// The marker of a table's truncation, or with a `start` of its reread.
pub(super) fn marker(oid: u32, name: &TableName, start: Option<Cut>, session: &Session) -> Marker {
    let options = &session.options;
    let has_all_rows = options.snapshots(oid, name) && options.policy.snapshot_mode != SnapshotMode::NoData;
    let is_shared = is_shared(&options.naming.topic(&name.schema, &name.name), session);
    Marker {
        start,
        ends: Vec::new(),
        is_traceable: has_all_rows && !(options.flattens && is_shared),
        is_shared,
        table: crc32c::crc32c(format!("{}.{name}", options.naming.prefix).as_bytes()),
    }
}

/// Whether a transform may send another table's records to where it sends those of `topic`.
pub(super) fn is_shared(topic: &str, Session { options, machine, destinations, .. }: &Session) -> bool {
    if !options.policy.merges_topics {
        return false;
    }
    let Some(destination) = destinations.route(topic) else { return true };
    let tables = machine.offset().tables().into_iter().flat_map(|tables| tables.by_id.values());
    let topics =
        tables.filter_map(|it| it.name.split_once('.')).map(|(schema, name)| options.naming.topic(schema, name));
    topics.filter(|other| other != topic).any(|other| destinations.route(&other).as_ref() == Some(&destination))
}

fn topic(name: &TableName, options: &Options, destinations: &dyn Destinations) -> String {
    let topic = options.naming.topic(&name.schema, &name.name);
    destinations.route(&topic).unwrap_or(topic)
}
