//! What change capture needs to know about its topics: where they end, whether they were deleted, and whether tables share them.

use std::collections::BTreeMap;

use anyhow::Context as _;
use vltava_connect_api::marker::{Cut, Destinations, Marker};

use super::catalog;
use super::connection::Connection;
use super::session::Session;
use crate::cdc::machine::Chunk;
use crate::cdc::machine::start::SnapshotMode;
use crate::cdc::records::definition::TableName;
use crate::cdc::records::options::Options;

/// The ends of the captured tables' topics that have ever had a record, by table.
pub(super) async fn filled(
    sql: &mut Connection,
    options: &Options,
    destinations: &dyn Destinations,
) -> anyhow::Result<BTreeMap<u32, Cut>> {
    let tables = catalog::tables(sql).await?;
    let captured = tables.iter().filter(|table| options.may_capture(&table.name));
    let topics: BTreeMap<_, _> = captured.map(|table| (table.oid, topic(&table.name, options, destinations))).collect();
    let ends = destinations.ends(topics.values().cloned().collect()).await;
    let mut ends = ends.context("cannot look up the tables' topics")?;
    ends.retain(|_, cut| cut.offsets.iter().any(|end| *end > 0));
    Ok(topics.into_iter().filter_map(|(table, topic)| Some((table, ends.get(&topic)?.clone()))).collect())
}

/// Tells the machine which topics its tables have now.
pub(super) async fn identify(session: &mut Session) -> anyhow::Result<()> {
    let route = |(table, topic): (u32, String)| (table, session.destinations.route(&topic).unwrap_or(topic));
    let topics: BTreeMap<_, _> = source_topics(session).map(route).collect();
    let ids = session.destinations.ids(topics.values().cloned().collect()).await?;
    let checksum = |(table, topic): (&u32, &String)| Some((*table, crc32c::crc32c(ids.get(topic)?.as_bytes())));
    session.machine.on_topics(&topics.iter().filter_map(checksum).collect());
    Ok(())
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
    if !ends.contains_key(&topic) {
        session.events.forget_topic(&session.options.naming.topic(&listed.name.schema, &listed.name.name));
    }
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
        is_routine: false,
        table: crc32c::crc32c(format!("{}.{name}", options.naming.prefix).as_bytes()),
    }
}

/// Whether a transform may send another table's records to where it sends those of `topic`.
pub(super) fn is_shared(topic: &str, session: &Session) -> bool {
    if !session.options.policy.merges_topics {
        return false;
    }
    let Some(destination) = session.destinations.route(topic) else { return true };
    let mut others = source_topics(session).filter(|(_, other)| other != topic);
    others.any(|(_, other)| session.destinations.route(&other).as_ref() == Some(&destination))
}

/// The known tables, and their topics before the transforms.
fn source_topics(Session { options, machine, .. }: &Session) -> impl Iterator<Item = (u32, String)> {
    machine.offset().tables().into_iter().flat_map(|tables| &tables.by_id).filter_map(|(table, state)| {
        let (schema, name) = state.name.split_once('.')?;
        Some((*table, options.naming.topic(schema, name)))
    })
}

fn topic(name: &TableName, options: &Options, destinations: &dyn Destinations) -> String {
    let topic = options.naming.topic(&name.schema, &name.name);
    destinations.route(&topic).unwrap_or(topic)
}
