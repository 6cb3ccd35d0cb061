//! Tells a marker's table from the other tables of the source that fill the same target.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use vltava_client::{ConsumerRecord, TopicPartition, admin};
use vltava_connect_api::change_event::{Envelope, SERVER_NAME};
use vltava_connect_api::marker::{Marker, offset_in};
use vltava_connect_api::{Data, Record, Value};
use vltava_types::Offset;

use super::SinkTask;
use crate::worker::scan::Scan;

/// The offsets after the records that the sink has applied.
pub(super) type Positions = BTreeMap<TopicPartition, Offset>;

/// The connector and the table that have written a record, as far as it tells.
pub(super) struct Writer {
    connector: Option<bytes::Bytes>,
    table: Option<[Value; 4]>,
}

impl SinkTask<'_> {
    pub(super) fn assigned_topics(&self) -> BTreeSet<String> {
        self.consumer.assignment().map(|partition| partition.topic.clone()).collect()
    }

    /// The ids of the rows that others have in the table of `routed`, as far as `topics` show them. `None` if no other
    /// fills that table.
    pub(super) async fn rows_of_others(
        &mut self,
        consumed: &ConsumerRecord,
        marker: &Marker,
        routed: &Record,
        topics: BTreeSet<String>,
        positions: &Positions,
    ) -> anyhow::Result<Option<HashSet<u128>>> {
        let table = self.table_sink().table(routed).await?;
        let writer = Writer::of(routed);
        let mut rows = HashSet::new();
        let mut is_shared = false;
        for topic in topics {
            let is_own = topic == *consumed.topic;
            // `None` if each record names its table.
            let named = match self.stages.transforms.routes().destination(&topic) {
                Some(name) => self.table_sink().table(&Record::new(name.into(), Data::default())).await?,
                None => None,
            };
            if named.is_some() && named != table {
                continue;
            }
            is_shared |= named.is_some() && (!is_own || marker.is_shared);
            let starts = self.consumer.offsets(&topic, admin::EARLIEST).await?;
            // The records before another table's cut may show rows that its marker has removed.
            let applied = self.copy.durable.topics.get(&topic).into_iter().flat_map(|known| &known.markers);
            let cuts = Vec::from_iter(applied.filter(|(table, _)| !is_own || **table != marker.table));
            let range = |(it, log_start): (&TopicPartition, &Offset)| {
                let start =
                    cuts.iter().map(|(_, applied)| offset_in(&applied.cut, it.partition)).fold(log_start.0, i64::max);
                (it.partition, start..positions.get(it).map_or(0, |position| position.0))
            };
            let mut scan = Scan::new(&self.context.clients, &topic, starts.iter().map(range).collect());
            let mut fills_table = is_own || named.is_some();
            while let Some(records) = scan.next().await? {
                let has_row =
                    self.follow_rows(&records, table.as_deref(), is_own.then_some(&writer), &mut rows).await?;
                is_shared |= has_row;
                fills_table |= has_row;
                // A topic's first records show which table it has.
                if !fills_table {
                    break;
                }
            }
        }
        Ok(is_shared.then_some(rows))
    }

    /// Applies the records for `table` to the ids of its `rows`, except those of `ignored`. Returns whether there were any.
    pub(super) async fn follow_rows(
        &mut self,
        records: &[ConsumerRecord],
        table: Option<&str>,
        ignored: Option<&Writer>,
        rows: &mut HashSet<u128>,
    ) -> anyhow::Result<bool> {
        let mut has_row = false;
        for consumed in records {
            let Some(mut record) = self.convert_change(consumed).await? else { continue };
            if ignored.is_some_and(|writer| writer.may_have_written(&record))
                || !self.stages.transforms.apply(&mut record).unwrap_or(false)
                || self.table_sink().table(&record).await?.as_deref() != table
            {
                continue;
            }
            has_row = true;
            match self.table_sink().identify(&record).await? {
                Some(row) if row.is_delete => _ = rows.remove(&row.id),
                Some(row) => _ = rows.insert(row.id),
                None => {}
            }
        }
        Ok(has_row)
    }
}

impl Writer {
    pub(super) fn of(record: &Record) -> Self {
        let header = record.headers.iter().find(|header| header.key == SERVER_NAME.as_bytes());
        let names = |it: Envelope<'_>| {
            ["name", "db", "schema", "table"].map(|name| it.source(name).cloned().unwrap_or_default())
        };
        Self {
            connector: header.and_then(|header| header.value.clone()),
            table: Envelope::of(&record.value).map(names),
        }
    }

    pub(super) fn may_have_written(&self, record: &Record) -> bool {
        let other = Self::of(record);
        match self.table.as_ref().zip(other.table.as_ref()) {
            Some((own, other)) => own == other,
            None => self.connector.as_ref().zip(other.connector.as_ref()).is_none_or(|(own, other)| own == other),
        }
    }
}
