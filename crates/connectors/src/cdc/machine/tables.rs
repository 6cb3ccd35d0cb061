//! What the topics hold of each table, and how a survey differs from that.
//!
//! The stream says nothing about most migrations: a rewrite, a swap, an attached partition or a changed publication.
//! They are found by comparing surveys. A survey is compared once the stream has reached its position, so the state
//! here is never ahead of the offset, and what the stream did say about a table is known by then.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::survey::{
    CatalogSurvey, Deficiency, KeyConversion, ObservedColumn, ObservedPart, ObservedTable, PublicationVersion,
    column_checksum,
};

/// Stands for a part's file after a `TRUNCATE` that the stream has reported.
const TRUNCATED: u32 = 0;

/// Stands for the key of a topic whose records have several.
const UNKNOWN_COLUMN: i16 = -1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tables {
    pub(crate) publication: Option<PublicationVersion>,
    selection: u32,
    newest: u32,
    #[serde(default)]
    newest_file: u32,
    pub(crate) by_id: BTreeMap<u32, TableState>,
    /// The names of tables that were dropped or renamed while they were not streamed. Their topics still have rows.
    retired: BTreeSet<String>,
    /// Each has been reported once.
    #[serde(default)]
    deficiencies: BTreeSet<(u32, Deficiency)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableState {
    pub(crate) name: String,
    /// The number and the checksum of each captured column.
    columns: Vec<(i16, u32)>,
    last_column: i16,
    /// The checksums of the names that its columns have had. Records keep the values of a dropped column.
    column_names: BTreeSet<u16>,
    key: Vec<i16>,
    #[serde(default)]
    pub(crate) key_checksum: u32,
    #[serde(default)]
    key_form: u32,
    key_version: u32,
    version: u32,
    /// `None` while its topic has records, but gets no changes.
    membership: Option<u32>,
    /// The id, the file and the link of the table and of each partition.
    pub(crate) parts: Vec<(u32, u32, u32)>,
    /// Whether the stream has described it under another name.
    was_renamed: bool,
    /// The checksums of columns that the stream has described and no survey has shown, each with whether a survey has
    /// missed it. One survey may be older than a column. After a second, the column was renamed, and so has other records.
    unseen_columns: BTreeMap<u32, bool>,
    /// A checksum of its topic's id, once that was seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic_id: Option<u32>,
}

/// What the stream has said about a table that no survey has shown yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Newcomer {
    /// The first name under which its changes were captured.
    pub(crate) name: Option<String>,
    /// `None` unless all its changes were captured with this shape.
    shape: Option<u32>,
}

pub(crate) type Newcomers = BTreeMap<u32, Newcomer>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Difference {
    Added,
    Rewritten,
    /// It has a new file, and nothing shows that `SET UNLOGGED` and `SET LOGGED` were not among the causes.
    PossiblyUnlogged,
    ColumnsChanged,
    PartitionAttached(u32),
    /// A router has merged its topic with that of a truncated table.
    TruncatedWithOther,
    /// Its topic was deleted.
    LostTopic,
    Renamed,
    /// It has the name, and so the topic, of a table that was dropped or renamed.
    Replaced,
    KeyChanged,
    /// Its key has the same form, but a `USING` clause may have given it other values.
    KeyRewritten,
    /// Its key has other integer types, or `text` for `uuid`. Only a `USING` clause would have changed its rows.
    KeyWidened,
    /// A column of its key has changed from an integer to text.
    KeyBecameText,
    Republished,
    Unpublished,
    Dropped,
    PartitionRemoved,
    PartitionTruncated,
    PartitionPossiblyTruncated,
    Deficient(Deficiency),
}

/// The rows that targets may keep, although the table no longer has them.
pub(crate) enum Damage {
    None,
    /// Routine maintenance leaves the same traces, and does none.
    Suspected(&'static str),
    Known(&'static str),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TableDifference {
    pub(crate) table: u32,
    /// The name whose topic is affected.
    pub(crate) name: String,
    pub(crate) difference: Difference,
}

impl Tables {
    /// Takes the topics to be right as of `survey`.
    pub(crate) fn adopt(survey: &CatalogSurvey) -> Self {
        let state = |(id, table): (&u32, &ObservedTable)| (*id, TableState::new(*id, table, survey));
        let CatalogSurvey { publication, selection, newest, newest_file, .. } = *survey;
        let by_id = survey.captured.iter().map(state).collect();
        Self { publication, selection, newest, newest_file, by_id, ..Self::default() }
    }

    /// The state after `survey`, and the differences. `is_read` says whether a snapshot is about to read a table.
    /// The survey may be older than the last `TRUNCATE` of the `unsettled` tables, so the next one judges their files.
    pub(crate) fn compare(
        &self,
        survey: &CatalogSurvey,
        newcomers: &Newcomers,
        unsettled: &BTreeSet<u32>,
        is_read: impl Fn(u32) -> bool,
    ) -> (Self, Vec<TableDifference>) {
        let mut next = Self::adopt(survey);
        let mut findings = Vec::new();
        let mut find =
            |table, name: &str, difference| findings.push(TableDifference { table, name: name.into(), difference });
        next.retired = self.retired.clone();
        for (&id, state) in &self.by_id {
            if state.membership.is_none() && survey.names.get(&id) != Some(&state.name) {
                next.retired.insert(state.name.clone());
            }
            let Some(name) = survey.names.get(&id) else {
                state.membership.inspect(|_| find(id, &state.name, Difference::Dropped));
                continue;
            };
            if state.membership.is_some() && (*name != state.name || state.was_renamed) {
                find(id, &state.name, Difference::Renamed);
            }
            let Some(table) = survey.captured.get(&id) else {
                // Its topic will lack the deletes of this time if it is captured again.
                let name = name.clone();
                next.by_id.insert(id, TableState { name, membership: None, was_renamed: false, ..state.clone() });
                continue;
            };
            next.by_id.entry(id).and_modify(|next| {
                next.column_names.extend(&state.column_names);
                next.topic_id = state.topic_id.filter(|_| next.name == state.name);
            });
            let is_shown = |checksum| table.columns.iter().any(|it| column_checksum(&it.name, it.type_id) == checksum);
            for (&checksum, &was_missed) in state.unseen_columns.iter().filter(|(checksum, _)| !is_shown(**checksum)) {
                if was_missed {
                    find(id, name, Difference::ColumnsChanged);
                } else {
                    next.by_id.entry(id).and_modify(|state| _ = state.unseen_columns.insert(checksum, true));
                }
            }
            for difference in self.differences(id, state, table, survey, unsettled.contains(&id)) {
                find(id, name, difference);
            }
        }
        for (&id, newcomer) in newcomers {
            if let Some((captured_as, name)) = newcomer.name.as_ref().zip(survey.names.get(&id))
                && captured_as != name
            {
                find(id, captured_as, Difference::Renamed);
            }
        }
        for (&id, table) in survey.captured.iter().filter(|(id, _)| !self.by_id.contains_key(id)) {
            // The stream also describes a partition whose changes it sends as its root's.
            let was_always_relative = table.deficiency == Some(Deficiency::PublishedAsRelative)
                && table.parts.iter().any(|part| part.id == id && !part.was_attached);
            let has_records =
                !was_always_relative && newcomers.get(&id).is_some_and(|newcomer| newcomer.name.is_some());
            if has_records && table.memberships.is_empty() {
                find(id, &survey.names[&id], Difference::Unpublished);
            } else if has_records && self.publication.map(|it| it.id) != survey.publication.map(|it| it.id) {
                find(id, &survey.names[&id], Difference::Republished);
            } else if table.memberships.is_empty() && !is_read(id) {
                next.by_id.remove(&id);
            } else if has_records && table.parts.iter().any(|part| self.is_rewritten_since(id, part)) {
                let has_new_file =
                    |is_own| table.parts.iter().any(|it| self.is_rewritten_since(id, it) && (it.id == id) == is_own);
                let differences = found([
                    (true, Difference::Rewritten),
                    (table.may_be_unlogged && has_new_file(true), Difference::PossiblyUnlogged),
                    (has_new_file(false), Difference::PartitionPossiblyTruncated),
                    (table.key_version != 0, Difference::KeyRewritten),
                ]);
                differences.for_each(|difference| find(id, &survey.names[&id], difference));
            } else if !self.is_fully_streamed(id, table, newcomers.get(&id)) {
                find(id, &survey.names[&id], Difference::Added);
            } else if has_records && table.last_dropped_column > 0 {
                find(id, &survey.names[&id], Difference::ColumnsChanged);
            }
        }
        for (&id, state) in next.by_id.iter().filter(|(_, state)| state.membership.is_some()) {
            if next.retired.remove(&state.name) {
                find(id, &state.name, Difference::Republished);
            }
        }
        for (id, deficiency) in survey.captured.iter().filter_map(|(id, table)| Some((*id, table.deficiency?))) {
            let is_news = match deficiency {
                // It is found above if the table has left the publication.
                Deficiency::Unpublished => self.by_id.get(&id).is_none_or(|state| state.membership.is_none()),
                Deficiency::PublishedAsRelative => false,
                _ => true,
            };
            next.deficiencies.insert((id, deficiency));
            if is_news && !self.deficiencies.contains(&(id, deficiency)) {
                find(id, &survey.names[&id], Difference::Deficient(deficiency));
            }
        }
        (next, findings)
    }

    /// Forgets what edited settings no longer capture. The stream leaves that out at once, also if the settings are edited
    /// back before it has reached `survey`.
    pub(crate) fn restrict(&mut self, survey: &CatalogSurvey, newcomers: &Newcomers) {
        for (id, newcomer) in newcomers.iter().filter(|(id, _)| !survey.captured.contains_key(id)) {
            if let Some(name) = newcomer.name.clone().filter(|name| survey.names.get(id) == Some(name)) {
                self.by_id.insert(*id, TableState { name, ..TableState::default() });
            }
        }
        for (id, state) in &mut self.by_id {
            match survey.captured.get(id) {
                None if survey.names.get(id) == Some(&state.name) => state.membership = None,
                None => {}
                Some(table) => {
                    let is_captured = |number: &i16| table.columns.iter().any(|column| column.number == *number);
                    state.columns.retain(|(number, _)| is_captured(number) || state.key.contains(number));
                    if (state.key != table.key && !state.has_twin_key(table)) || state.key_form != table.key_form {
                        state.key = vec![UNKNOWN_COLUMN];
                    }
                }
            }
        }
    }

    /// What to note about a table that the stream has described, if that is news. `shape` is `None` unless it is captured.
    pub(crate) fn newcomer(&self, id: u32, name: &str, shape: Option<u32>, known: &Newcomers) -> Option<Newcomer> {
        if self.by_id.contains_key(&id) || (shape.is_none() && id <= self.newest) {
            return None;
        }
        let name = shape.map(|_| name.to_owned());
        let Some(earlier) = known.get(&id) else { return Some(Newcomer { name, shape }) };
        let merged = Newcomer { name: earlier.name.clone().or(name), shape: shape.filter(|_| shape == earlier.shape) };
        (merged != *earlier).then_some(merged)
    }

    /// A known table's state after the stream has described it, if that is news.
    pub(crate) fn described(&self, id: u32, name: &str, columns: &[u32]) -> Option<TableState> {
        let earlier = self.by_id.get(&id)?;
        let mut state = TableState { was_renamed: earlier.was_renamed || earlier.name != name, ..earlier.clone() };
        for column in columns.iter().filter(|column| earlier.columns.iter().all(|(_, known)| known != *column)) {
            state.unseen_columns.entry(*column).or_default();
        }
        (state != *earlier).then_some(state)
    }

    pub(crate) fn is_unnoted_truncate(&self, id: u32) -> bool {
        self.by_id.get(&id).is_some_and(|state| state.parts.iter().any(|(_, file, _)| *file != TRUNCATED))
    }

    pub(crate) fn note_truncate(&mut self, id: u32) {
        self.by_id.entry(id).and_modify(|state| state.parts.iter_mut().for_each(|(_, file, _)| *file = TRUNCATED));
    }

    /// The other streamed tables with the columns of a truncated one. Only those can share a target with it.
    pub(crate) fn lookalikes(&self, truncated: &[u32]) -> Vec<TableDifference> {
        let columns = |state: &TableState| state.columns.iter().map(|(_, checksum)| *checksum).collect::<BTreeSet<_>>();
        let emptied: BTreeSet<_> = truncated.iter().filter_map(|id| self.by_id.get(id)).map(columns).collect();
        let others = self.streamed().filter(|(id, state)| !truncated.contains(id) && emptied.contains(&columns(state)));
        let difference = Difference::TruncatedWithOther;
        others.map(|(table, state)| TableDifference { table, name: state.name.clone(), difference }).collect()
    }

    pub(crate) fn is_streamed(&self, id: u32) -> bool {
        self.by_id.get(&id).is_some_and(|state| state.membership.is_some())
    }

    /// The tables whose topics get their changes.
    pub(crate) fn streamed(&self) -> impl Iterator<Item = (u32, &TableState)> {
        self.by_id.iter().filter(|(_, state)| state.membership.is_some()).map(|(id, state)| (*id, state))
    }

    /// For a part of a table that no survey has shown before. The stream reports a `TRUNCATE` of the table itself.
    const fn is_rewritten_since(&self, id: u32, part: &ObservedPart) -> bool {
        part.file != part.id && part.file > self.newest_file && !(part.id == id && part.was_truncated)
    }

    /// Whether the stream has delivered every row that a new table has had, with its present name and columns.
    fn is_fully_streamed(&self, id: u32, table: &ObservedTable, newcomer: Option<&Newcomer>) -> bool {
        self.newest < id
            && table.is_published_since_creation
            && table.parts.iter().all(|part| part.file == part.id && (part.id == id || !part.was_attached))
            && newcomer.is_none_or(|newcomer| newcomer.shape == Some(table.shape))
    }

    fn differences(
        &self,
        id: u32,
        state: &TableState,
        table: &ObservedTable,
        survey: &CatalogSurvey,
        is_unsettled: bool,
    ) -> Vec<Difference> {
        match state.membership {
            None if table.memberships.is_empty() => return vec![],
            Some(_) if table.memberships.is_empty() => return vec![Difference::Unpublished],
            Some(membership) if table.memberships.contains(&membership) => {}
            _ => return vec![Difference::Republished],
        }
        // It may have had the name and the type of a present one.
        let has_lost_new_column = table.last_dropped_column > state.last_column;
        let is_changed = |column: &ObservedColumn| match state.columns.iter().find(|(it, _)| *it == column.number) {
            Some((_, checksum)) => *checksum != column.checksum(self.newest),
            None => {
                column.number <= state.last_column
                    || column.fills_old_rows
                    || (has_lost_new_column
                        && state.unseen_columns.contains_key(&column_checksum(&column.name, column.type_id)))
                    || state.column_names.contains(&column.name_checksum())
                    || survey.selection != self.selection
            }
        };
        let is_in_key = |column: &ObservedColumn| table.key.contains(&column.number);
        // The key's checksum is the same for all integer types.
        let has_same_key = table.key == state.key && table.key_checksum == state.key_checksum;
        let changed = table.columns.iter().filter(|column| is_changed(column));
        let (widened, changed): (Vec<&ObservedColumn>, Vec<_>) =
            changed.partition(|column| has_same_key && is_in_key(column) && column.labels.is_empty());
        let link = |part: &ObservedPart| if part.id == id { 0 } else { part.link };
        let stored: BTreeMap<_, _> = state.parts.iter().map(|(id, file, link)| ((*id, *link), *file)).collect();
        let (kept, added): (Vec<&ObservedPart>, Vec<&ObservedPart>) =
            table.parts.iter().partition(|it| stored.contains_key(&(it.id, link(it))));
        let file = |part: &ObservedPart| stored.get(&(part.id, link(part))).copied().unwrap_or(part.id);
        // A streamed `TRUNCATE` has also emptied the targets, so earlier rewrites do not matter.
        let has_new_file = |part: &ObservedPart| match file(part) {
            TRUNCATED => part.id != id || (part.has_rows && !part.was_truncated),
            file => file != part.file,
        };
        let is_unexplained = |part: &ObservedPart| has_new_file(part) && !(is_unsettled && file(part) == TRUNCATED);
        let own = table.parts.iter().find(|part| part.id == id && part.has_rows && table.may_be_unlogged);
        // Any rewrite erases the catalog's note that a new column has filled the old rows.
        let has_new_column = table.last_column != state.last_column;
        let is_rewritten = (table.version != state.version || has_new_column) && table.parts.iter().any(has_new_file);
        // Without a reliable version, `SET UNLOGGED` looks like `VACUUM FULL`.
        let may_be_unlogged =
            own.is_some_and(|own| is_rewritten || (!table.has_reliable_version && is_unexplained(own)));
        // The stream does not report the `TRUNCATE` of a partition that is published as its root. One that follows a
        // `TRUNCATE` of the root leaves no trace at all.
        let partitions = kept.iter().chain(added.iter().filter(|part| !part.was_attached));
        let moved = partitions.filter(|part| part.id != id && part.has_rows && is_unexplained(part)).map(|part| {
            let is_known = part.was_truncated && file(part) != TRUNCATED;
            if is_known { Difference::PartitionTruncated } else { Difference::PartitionPossiblyTruncated }
        });
        let attached = added.iter().filter(|part| part.was_attached).map(|part| Difference::PartitionAttached(part.id));
        // The stream has shown the updates that filled a twin. A rewrite fills a new column with values of its own.
        let has_twin_key =
            state.has_twin_key(table) && !is_rewritten && !table.key_columns().any(|it| it.fills_old_rows);
        let has_wider_twin = has_twin_key && !table.key_columns().all(|column| state.has_key_column_like(column));
        let conversions = Vec::from_iter(changed.iter().filter(|it| is_in_key(it)).map(|it| state.conversion(it)));
        let has_other_key = !has_twin_key && (table.key != state.key || conversions.contains(&None));
        let is_converted = |conversion| !has_other_key && conversions.contains(&Some(conversion));
        let became_text = is_converted(KeyConversion::NumberToString);
        let is_key_altered = is_rewritten && widened.is_empty() && table.key_version != state.key_version;
        let others = found([
            (!changed.is_empty(), Difference::ColumnsChanged),
            (has_other_key, Difference::KeyChanged),
            (!widened.is_empty() || has_wider_twin || is_converted(KeyConversion::Schema), Difference::KeyWidened),
            (became_text, Difference::KeyBecameText),
            (has_twin_key || (is_key_altered && !became_text), Difference::KeyRewritten),
            (kept.len() < stored.len(), Difference::PartitionRemoved),
            (is_rewritten && (widened.is_empty() || has_new_column), Difference::Rewritten),
            (may_be_unlogged, Difference::PossiblyUnlogged),
        ]);
        attached.chain(moved).chain(others).collect()
    }
}

impl TableState {
    fn new(id: u32, table: &ObservedTable, survey: &CatalogSurvey) -> Self {
        let part = |part: &ObservedPart| (part.id, part.file, if part.id == id { 0 } else { part.link });
        Self {
            name: survey.names[&id].clone(),
            columns: table.columns.iter().map(|column| (column.number, column.checksum(survey.newest))).collect(),
            last_column: table.last_column,
            column_names: table.columns.iter().map(ObservedColumn::name_checksum).collect(),
            key: table.key.clone(),
            key_checksum: table.key_checksum,
            key_form: table.key_form,
            key_version: table.key_version,
            version: table.version,
            membership: table.memberships.first().copied(),
            parts: table.parts.iter().map(part).collect(),
            ..Self::default()
        }
    }

    /// Whether other columns of the same names and kinds have replaced columns of the key.
    fn has_twin_key(&self, table: &ObservedTable) -> bool {
        let has_same_form = self.key_checksum != 0 && self.key_checksum == table.key_checksum;
        let is_kept_or_replaced = |(old, new): (&i16, &i16)| old == new || !table.key.contains(old);
        has_same_form
            && self.key != table.key
            && !self.key.contains(&UNKNOWN_COLUMN)
            && self.key.iter().zip(&table.key).all(is_kept_or_replaced)
    }

    /// Whether the key had a column of this name and type.
    fn has_key_column_like(&self, column: &ObservedColumn) -> bool {
        let checksum = column_checksum(&column.name, column.type_id);
        self.key.iter().any(|number| self.columns.contains(&(*number, checksum)))
    }

    /// `None` unless a changed column has kept its name and the text of its values.
    fn conversion(&self, column: &ObservedColumn) -> Option<KeyConversion> {
        let had_type = |type_id| self.columns.contains(&(column.number, column_checksum(&column.name, type_id)));
        column.converts_from.iter().find(|(type_id, _)| had_type(*type_id)).map(|(_, conversion)| *conversion)
    }
}

impl Difference {
    /// Whether the topic lacks rows or values that a read of the table supplies.
    pub(crate) const fn needs_backfill(self) -> bool {
        let is_removal = matches!(self, Self::Dropped | Self::PartitionRemoved | Self::PartitionTruncated);
        !is_removal && !matches!(self, Self::PartitionPossiblyTruncated | Self::Unpublished | Self::Deficient(_))
    }

    /// Whether a backfill that ends with an erasure repairs its damage. A sink does not change its table's key.
    pub(crate) const fn needs_erasure(self) -> bool {
        let is_lasting = matches!(self, Self::Unpublished | Self::Deficient(_) | Self::KeyChanged);
        let has_damage = !matches!(self.describe().1, Damage::None) || matches!(self, Self::LostTopic);
        has_damage && !is_lasting && !matches!(self, Self::Dropped | Self::Renamed)
    }

    /// The text follows the table's name.
    pub(crate) const fn describe(self) -> (&'static str, Damage) {
        use Damage::{Known, Suspected};
        const REMOVED: Damage = Known("targets keep the removed rows");
        const LOST: Damage = Known("its changes are lost; give each connector its own publication.name");
        const MISSED: Damage = Known("targets keep the rows that were deleted meanwhile");
        const UNLOGGED: Damage = Suspected("if it was unlogged for a time, targets missed the changes of that time");
        const EMPTIED: Damage = Suspected("if that was truncated or unlogged by itself, targets missed the changes");
        const SHIFTED: Damage =
            Suspected("if the key's values changed, targets may keep its rows under their old keys");
        const CONVERTED: Damage = Suspected("if ALTER ... USING changed any of its values, targets keep the old ones");
        const LACKING: Damage = Known("its topic does not get all changes; see docs/develop/change-capture.md#gaps");
        match self {
            Self::Added => ("is newly captured", Damage::None),
            Self::Rewritten => ("was rewritten", Damage::None),
            Self::PossiblyUnlogged => ("has a new file, as after VACUUM FULL", UNLOGGED),
            Self::ColumnsChanged => ("has new or changed columns", Damage::None),
            Self::PartitionAttached(_) => ("has an attached partition", Damage::None),
            Self::TruncatedWithOther => ("may share its target with a truncated table", Damage::None),
            Self::LostTopic => ("has lost its topic", Damage::None),
            Self::Renamed => {
                ("was renamed", Known("the topic of that name keeps its rows, and gets none of its changes"))
            }
            Self::Replaced => ("has replaced another table", REMOVED),
            Self::KeyChanged => ("has another key", Known("targets may keep its rows under their old keys")),
            Self::KeyRewritten => ("has an altered key column", SHIFTED),
            Self::KeyWidened => ("has a key of another type", CONVERTED),
            Self::KeyBecameText => ("has a key that has become text", SHIFTED),
            Self::Republished => ("was not captured or published all the time", MISSED),
            Self::Unpublished => ("has left the publication", LOST),
            Self::Dropped => ("was dropped", REMOVED),
            Self::PartitionRemoved => ("has lost a partition", REMOVED),
            Self::PartitionTruncated => ("has a partition that was truncated by itself", REMOVED),
            Self::PartitionPossiblyTruncated => ("has a new or rewritten partition", EMPTIED),
            Self::Deficient(Deficiency::OmittedOperations) => {
                ("is in a publication that leaves out operations", LACKING)
            }
            Self::Deficient(Deficiency::UnloggedPartition) => ("has an unlogged partition", LACKING),
            Self::Deficient(Deficiency::OtherIdentity) => {
                ("has a replica identity that lacks a column of its key", LACKING)
            }
            Self::Deficient(_) => ("is captured, but not published under its name", LACKING),
        }
    }
}

fn found<const N: usize>(candidates: [(bool, Difference); N]) -> impl Iterator<Item = Difference> {
    candidates.into_iter().filter_map(|(is_found, difference)| is_found.then_some(difference))
}
