//! The tables as the stream has described them. `ALTER TABLE` itself sends nothing, but a table is described again before
//! its next change.

use std::collections::HashMap;

use anyhow::Context as _;
use vltava_connect_api::SourceBatch;

use super::pgoutput::{Relation, RelationColumn};
use super::session::Session;
use super::{catalog, identity, server, survey, withholding};
use crate::cdc::machine::Machine;
use crate::cdc::machine::position::Lsn;
use crate::cdc::machine::sightings::Sighting;
use crate::cdc::machine::survey::{column_checksum, key_checksum, label_checksum, shape};
use crate::cdc::records::definition::{Column, Definition};
use crate::cdc::records::options::Operation;
use crate::cdc::records::table::{Table, Uniqueness, key_columns};
use crate::cdc::withholding::treatment::Treatment;

#[derive(Default)]
pub(crate) struct Descriptions {
    by_oid: HashMap<u32, Described>,
    /// The tables that the catalog did not show as they were described. They are read again in the next transaction.
    unseen: HashMap<u32, Relation>,
    /// The table that was described last, until a change follows.
    last: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Described {
    /// `None` if it is not captured.
    pub(crate) table: Option<Table>,
    pub(crate) has_signals: bool,
    /// Whether it has `REPLICA IDENTITY FULL`, and a partition of it does not.
    pub(crate) has_partial_old_rows: bool,
    /// If its key has a new unique index, a position at which the index existed.
    pub(crate) constrained_at: Option<Lsn>,
}

impl Descriptions {
    pub(crate) fn get(&mut self, oid: u32) -> anyhow::Result<&mut Described> {
        self.by_oid.get_mut(&oid).context("a changed table was not described")
    }

    pub(crate) async fn on_begin(&mut self, session: &mut Session, batch: &mut SourceBatch) -> anyhow::Result<()> {
        for relation in std::mem::take(&mut self.unseen).values() {
            self.on_relation(relation, session, batch).await?;
        }
        self.last = None;
        Ok(())
    }

    /// The first change of a partition that is published as its root follows the descriptions of both. `table` is `None`
    /// for a truncate.
    pub(crate) fn on_change(&mut self, table: Option<u32>, machine: &mut Machine) {
        let is_captured = |table: &u32| self.by_oid.get(table).is_some_and(|described| described.table.is_some());
        if let (Some(id), Some(root), Some(commit)) =
            (self.last.take(), table.filter(is_captured), machine.transaction())
            && id != root
        {
            machine.on_sighting(root, Sighting::Partition { id, transaction: commit.transaction });
        }
    }

    pub(crate) async fn on_relation(
        &mut self,
        relation: &Relation,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        self.describe(relation, session, batch).await?;
        let type_id = |column: &RelationColumn| survey::type_id(column.type_oid, column.modifier);
        let name = relation.name.to_string();
        let columns = relation.columns.iter().map(|it| (&*it.name, type_id(it)));
        let shape = self.get(relation.oid)?.table.as_ref().map(|table| shape(&name, columns, table.key_names()));
        // No survey shows an unidentified column, so the table is read again for the values that were left out.
        let is_captured = |it: &&Column| it.treatment.is_captured() || it.treatment == Treatment::Unidentified;
        let checksum = |it: &Column| column_checksum(&it.name, survey::type_id(it.type_oid, it.modifier));
        let columns = self.get(relation.oid)?.table.iter().flat_map(|table| &table.definition.columns);
        let columns: Vec<_> = columns.filter(is_captured).map(checksum).collect();
        session.machine.on_description(relation.oid, &name, shape, &columns);
        self.last = Some(relation.oid);
        if let Some(table) = &self.get(relation.oid)?.table {
            let of_key = relation.columns.iter().filter(|column| table.key_names().any(|name| *name == column.name));
            let key = key_checksum(of_key.map(|it| (&*it.name, survey::key_type_id(it.type_oid, it.modifier))));
            if key != 0 {
                session.machine.on_sighting(relation.oid, Sighting::Key(key));
            }
            note_labels(relation.oid, &table.definition, None, &mut session.machine);
        }
        Ok(())
    }

    async fn describe(
        &mut self,
        relation: &Relation,
        session: &mut Session,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<()> {
        let Session { machine, options, database, sql, .. } = session;
        let name = &relation.name;
        let is_full = relation.identity == 'f';
        let needs_identity =
            [Operation::Update, Operation::Delete].iter().any(|operation| !options.skipped.contains(operation));
        if needs_identity && !is_full && !relation.columns.iter().any(|column| column.is_identity) {
            batch.warn(identity::warning(name));
        }
        let described = self.by_oid.entry(relation.oid).or_default();
        described.has_signals = options.is_signal_table(name);
        if !options.may_capture(name) {
            options.withholding.note_name(relation.oid, name);
            described.table = None;
            return Ok(());
        }
        let is_visible = match machine.transaction() {
            Some(commit) => server::wait_until_visible(sql, commit.transaction).await?,
            None => true,
        };
        let previous = described.table.as_ref().map(|table| &table.definition);
        let (mut definition, has_columns) = Definition::of_relation(sql, relation, previous).await?;
        self.unseen.remove(&relation.oid);
        if !withholding::judge(sql, &options.withholding, relation.oid, &mut definition).await? {
            described.table = None;
            return Ok(());
        }
        if !is_visible && !has_columns {
            self.unseen.insert(relation.oid, relation.clone());
            if is_full && definition.key.is_empty() {
                batch.report_gap(format!(
                    "records of {name} may lack their key, because the transaction that defines it waits for this \
                     connector; leave the connector out of synchronous_standby_names"
                ));
            }
        }
        let is_new_without_key = previous.is_none() && is_full && key_columns(&definition, options).is_empty();
        if is_visible && !has_columns && is_new_without_key && catalog::table(sql, relation.oid).await?.is_none() {
            batch.report_gap(format!("records of {name} may lack their key, because the table was dropped"));
        }
        described.has_partial_old_rows =
            is_full && definition.is_partitioned && !definition.without_full_identity.is_empty();
        if previous == Some(&definition) {
            return Ok(());
        }
        let table = described.table.insert(Table::new(definition, options, batch)?);
        if let Uniqueness::After(transaction) = table.uniqueness
            && let Some(end) = database.slot.position_after(sql, transaction).await?
        {
            described.constrained_at = Some(end);
        }
        let identity = &table.definition.row_identity;
        if needs_identity && !identity.is_empty() && table.key_names().any(|name| !identity.contains(name)) {
            batch.warn(format!(
                "a delete from {name} would lack its key, and stop the task, and a change of the key would leave the \
                 old one in the targets; run {}",
                table.identity_statement()
            ));
        }
        Ok(())
    }
}

/// Leaves out those that `noted` has.
pub(crate) fn note_labels(table: u32, definition: &Definition, noted: Option<&Definition>, machine: &mut Machine) {
    for (type_oid, found) in &definition.types {
        let noted = noted.and_then(|noted| noted.types.get(type_oid)?.labels.as_deref()).unwrap_or_default();
        for label in found.labels.iter().flatten().filter(|label| !noted.contains(label)) {
            machine.on_sighting(table, Sighting::Label(label_checksum(*type_oid, label)));
        }
    }
}
