//! A captured table: its topic and schemas, and how its rows become keys and values.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, anyhow, bail};
use vltava_connect_api::change_event::is_row;
use vltava_connect_api::format::Inexact;
use vltava_connect_api::{Data, Field, Fields, Schema, SourceBatch, Type, Value, text_fields};

use super::definition::{Column, Definition, identity_statements};
use super::envelope::envelope_schema;
use super::options::Options;
use super::row::Cell;
use super::source_type;
use crate::cdc::values::defaults::default;
use crate::cdc::values::schemas::fill;
use crate::cdc::values::temporal::Temporal;
use crate::cdc::values::types::{Codec, UUID};
use crate::cdc::withholding::treatment::{Mask, Treatment};

const UUID_CHARACTERS: usize = 36;

const PAST_PLACEHOLDER: &str = "That helps only later changes. To pass this one, list the column in \
    column.exclude.list, set decimal.handling.mode=string for decimals, or set \
    event.converting.failure.handling.mode=warn, which writes null if the column allows it";

const NULL_AS_DEFAULT: &str = "its null would become its default; set value.converter.replace.null.with.default to false, or to true to accept that";
const UNKNOWN_TYPE: &str = "its type is unknown to Debezium's format; set include.unknown.datatypes to true to capture it, \
    or to false to leave it out";
const GENERATED: &str = "it is generated, and the publication does not send it; list it in column.exclude.list and let the \
    target compute it, or publish it with publish_generated_columns on PostgreSQL 18";

pub(crate) struct Table {
    pub(crate) definition: Definition,
    pub(crate) topic: Arc<str>,
    pub(crate) envelope: Template,
    pub(crate) uniqueness: Uniqueness,
    /// The value of the header [`text_fields::HEADER`], if the records have headers.
    pub(crate) text_fields: Option<Data>,
    key: Option<Projection>,
    row: Projection,
    /// The positions of the columns that the format leaves out, although no setting says so.
    unknown: Vec<usize>,
    /// A captured column that the server does not send.
    unsent: Option<String>,
    placeholder: Vec<u8>,
    /// Whether the user has chosen Debezium's way: an invalid value becomes null, and an inexact one passes.
    is_lenient: bool,
    replaces_nulls: Option<bool>,
    /// Whether the converters take its records for captured rows, whose nulls they keep.
    is_recognized: bool,
}

/// Whether the database keeps two rows from having the same key, also within a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uniqueness {
    /// The key is absent, or has the replica identity's columns.
    Certain,
    /// No index constrains the key.
    Unconstrained,
    /// It does after this transaction.
    After(u32),
    Deferrable,
}

/// A struct's schema and its empty fields. Copying them is faster than hashing their names for each record.
pub(crate) struct Template {
    pub(crate) schema: Arc<Schema>,
    fields: Box<Fields>,
}

/// Some of a table's columns, as a struct.
struct Projection {
    template: Template,
    members: Vec<Member>,
}

struct Member {
    /// Among the cells of a row.
    position: usize,
    codec: Codec,
    schema: Arc<Schema>,
    mask: Option<Mask>,
    /// Of its placeholders.
    has_warned: AtomicBool,
}

impl Table {
    pub(crate) fn new(definition: Definition, options: &Options, batch: &mut SourceBatch) -> anyhow::Result<Self> {
        let name = &definition.name;
        let topic = options.naming.topic(&name.schema, &name.name);
        let schema_name = |suffix| options.naming.schema(&format!("{topic}.{suffix}"));
        let mut members = Vec::new();
        let mut unknown = Vec::new();
        for (position, column) in definition.columns.iter().enumerate() {
            if !column.treatment.is_captured() {
                continue;
            }
            match Member::new(&definition, position, column.treatment.mask(), options) {
                Some(Member { mask: Some(Mask::Asterisks(_)), schema, .. }) if schema.kind != Type::String => {
                    bail!("column {name}.{} is not text, and cannot be masked; use column.exclude.list", column.name)
                }
                Some(Member { mask: Some(Mask::Truncate(_)), schema, .. })
                    if !can_truncate(&schema) && !options.withholding.covers_all_columns(definition.oid, name) =>
                {
                    bail!(
                        "column {name}.{} is neither text nor bytes, and cannot be truncated; list it in \
                         column.exclude.list, or change the rule that matches it",
                        column.name
                    )
                }
                Some(member) => members.push(member.with_source_type(&definition, options)),
                None if options.modes.omits_unknown() => {}
                None => unknown.push(position),
            }
        }
        let key_member = |column: &String| {
            ensure_key_is_not_withheld(&definition, column, &members, options)?;
            let position = definition.position(column).with_context(|| {
                format!(
                    "key column {name}.{column} is not published: it is generated, or not in the publication's list"
                )
            });
            Member::new(&definition, position?, None, options).with_context(|| {
                format!("key column {name}.{column} has an unknown type; set include.unknown.datatypes=true")
            })
        };
        let key = key_columns(&definition, options).iter().map(key_member).collect::<anyhow::Result<Vec<_>>>();
        let key =
            key.context("cannot build a key; choose other columns with message.key.columns, or leave the table out")?;
        let project = |suffix, members, is_optional| {
            Projection::new(&definition, schema_name(suffix), members, is_optional, options)
        };
        let row = project("Value", members, true)?;
        let is_recognized = options.has_context_headers || is_row(&row.template.schema);
        let is_wanted = |it: &&Column| options.withholding.captures_column(definition.oid, name, it.number, &it.name);
        let table = Self {
            text_fields: options.has_context_headers.then(|| row.text_fields()),
            uniqueness: Uniqueness::of(&definition, &key_columns(&definition, options)),
            replaces_nulls: options.replaces_nulls,
            key: (!key.is_empty()).then(|| project("Key", key, false)).transpose()?,
            envelope: Template::new(envelope_schema(&schema_name("Envelope"), &row.template.schema)),
            unknown,
            unsent: definition.unsent.iter().find(is_wanted).map(|column| column.name.clone()),
            is_recognized,
            row,
            topic: topic.into(),
            definition,
            placeholder: options.placeholder.clone(),
            is_lenient: options.nulls_invalid_values,
        };
        table.warn_of_risks(batch);
        Ok(table)
    }

    /// Whether the schema allows the nulls and the enums' labels of a row.
    pub(crate) fn admits(&self, row: &[Cell<'_>]) -> bool {
        self.row.members.iter().chain(self.key.iter().flat_map(|key| &key.members)).all(|member| {
            match (&member.codec, row[member.position]) {
                (_, Cell::Null) => member.schema.optional,
                // Only a column's own type is read again, and not the enum beneath a domain.
                (Codec::Enum(labels), Cell::Text(label)) => {
                    labels.iter().any(|known| known == label) || self.is_domain(member)
                }
                _ => true,
            }
        })
    }

    /// Fails if the row lacks a column of the key.
    pub(crate) fn key(&self, row: &[Cell<'_>], batch: &mut SourceBatch) -> anyhow::Result<Data> {
        let Some(key) = &self.key else { return Ok(Data::default()) };
        if let Some(member) = self.missing_from_key(row) {
            let column = &self.column(member).name;
            let statement = self.identity_statement();
            bail!("key column {column} is not in the replica identity; for later changes, run {statement}");
        }
        Ok(Data::new(&key.template.schema, self.read(key, row, false, batch)?))
    }

    pub(crate) fn lacks_key(&self, row: &[Cell<'_>]) -> bool {
        self.missing_from_key(row).is_some()
    }

    /// Whether a new row has a placeholder for a TOAST value.
    pub(crate) fn is_incomplete(&self, row: &[Cell<'_>]) -> bool {
        self.positions().any(|position| row[position] == Cell::Unchanged)
    }

    /// Whether an update moves its row to another key, as far as its old row tells.
    pub(crate) fn changes_key(&self, old: &[Cell<'_>], new: &[Cell<'_>]) -> bool {
        let differs = |member: &Member| ![Cell::Absent, new[member.position]].contains(&old[member.position]);
        self.key.as_ref().is_some_and(|key| key.members.iter().any(differs))
    }

    pub(crate) fn row(&self, row: &[Cell<'_>], batch: &mut SourceBatch) -> anyhow::Result<Value> {
        let name = &self.definition.name;
        if let Some(column) = &self.unsent {
            self.refuse(GENERATED).with_context(|| format!("column {name}.{column}"))?;
        }
        if let Some(position) = self.unknown.iter().find(|position| row[**position].bytes().is_some()) {
            let column = &self.definition.columns[*position].name;
            self.refuse(UNKNOWN_TYPE).with_context(|| format!("column {name}.{column}"))?;
        }
        self.read(&self.row, row, self.is_lenient, batch)
    }

    /// The positions of the captured columns.
    pub(crate) fn positions(&self) -> impl Iterator<Item = usize> {
        self.row.members.iter().map(|member| member.position)
    }

    pub(crate) fn key_names(&self) -> impl Iterator<Item = &String> {
        self.key.iter().flat_map(|key| &key.members).map(|member| &self.column(member).name)
    }

    pub(crate) fn identity_statement(&self) -> String {
        match &self.definition.without_full_identity[..] {
            [] => identity_statements(std::slice::from_ref(&self.definition.name)),
            tables => identity_statements(tables),
        }
    }

    fn missing_from_key(&self, row: &[Cell<'_>]) -> Option<&Member> {
        self.key.as_ref()?.members.iter().find(|member| match row[member.position] {
            Cell::Absent => !self.definition.row_identity.contains(&self.column(member).name),
            cell => cell == Cell::Unchanged,
        })
    }

    /// Says what must be altered before a change is logged.
    fn warn_of_risks(&self, batch: &mut SourceBatch) {
        let name = &self.definition.name;
        match self.uniqueness {
            Uniqueness::Deferrable => batch.warn(format!(
                "the key of {name} is deferrable, so a row that has shared it with another is read from the table again"
            )),
            Uniqueness::Unconstrained => batch.warn(format!(
                "the key of {name} has no unique index, so rows that share it replace and delete each other in a target"
            )),
            Uniqueness::Certain | Uniqueness::After(_) => {}
        }
        let lacks_placeholder = |Member { codec, schema, .. }: &&Member| {
            matches!(codec, Codec::Array(_) | Codec::SparseVector)
                && !self.definition.without_full_identity.is_empty()
                && codec.placeholder(&self.placeholder, schema).is_none()
        };
        for member in self.row.members.iter().filter(lacks_placeholder) {
            let table = &self.definition.name;
            let column = &self.column(member).name;
            let statement = self.identity_statement();
            batch.warn(format!(
                "column {table}.{column} has no placeholder, so an update that leaves a large value unchanged stops \
                 the task; run {statement}"
            ));
        }
    }

    fn read(
        &self,
        projection: &Projection,
        row: &[Cell<'_>],
        nulls_invalid_values: bool,
        batch: &mut SourceBatch,
    ) -> anyhow::Result<Value> {
        let mut fields = projection.template.fields.clone();
        for (field, member) in fields.values_mut().zip(&projection.members) {
            let column = || format!("column {}.{}", self.definition.name, self.column(member).name);
            match self.value(member, row[member.position], batch) {
                Ok(value) => *field = value,
                Err(error) if nulls_invalid_values && member.schema.optional => {
                    batch.report_gap(format!("a value of {} became null: {error:#}", column()));
                }
                Err(error) => return Err(error.context(column())),
            }
        }
        Ok(Value::Object(fields))
    }

    fn value(&self, member: &Member, cell: Cell<'_>, batch: &mut SourceBatch) -> anyhow::Result<Value> {
        let Member { codec, schema, .. } = member;
        Ok(match (cell, member.mask) {
            (_, Some(Mask::Asterisks(count))) => Value::String("*".repeat(count)),
            (Cell::Text(text), mask) => {
                let mut rounding = None;
                let value = codec.read(text, schema, &mut rounding)?;
                if let Some(rounding) = rounding {
                    self.refuse(rounding)?;
                }
                if let Some(Mask::Truncate(length)) = mask { truncate(value, length) } else { value }
            }
            (Cell::Null, _) if schema.optional => {
                if schema.default.is_some() && self.replaces_nulls.is_none() && !self.is_recognized {
                    self.refuse(NULL_AS_DEFAULT)?;
                }
                Value::Null
            }
            // Kafka's converter would write the default here, and ours takes a row's null at its word.
            (Cell::Absent, _) if !self.column(member).is_required => {
                schema.default.clone().filter(|_| self.replaces_nulls != Some(false)).unwrap_or_default()
            }
            (Cell::Absent, _) => schema.default.clone().unwrap_or_else(|| match codec {
                // As a column's default, this zero has decimal places. Here Debezium writes none.
                Codec::Temporal(Temporal::ZonedTimestamp { .. }) => Value::String("1970-01-01T00:00:00Z".to_owned()),
                _ => codec.zero(schema),
            }),
            (Cell::Invalid(_), _) => bail!("the text is not valid UTF-8"),
            (Cell::Null, _) => bail!("null in a column that is NOT NULL"),
            (Cell::Unchanged, _) => {
                let advice = || {
                    format!(
                        "updates leave out its unchanged TOAST values, unless you run {}",
                        self.identity_statement()
                    )
                };
                let placeholder = codec.placeholder(&self.placeholder, schema);
                if !member.has_warned.swap(true, Ordering::Relaxed) {
                    batch.warn(format!("column {}.{}: {}", self.definition.name, self.column(member).name, advice()));
                }
                placeholder
                    .ok_or_else(|| anyhow!("its type has no placeholder, and {} {PAST_PLACEHOLDER}", advice()))?
            }
        })
    }

    /// For a value that its record would change.
    fn refuse(&self, problem: &str) -> Result<(), Inexact> {
        if self.is_lenient {
            return Ok(());
        }
        Err(Inexact(format!("{problem}; event.converting.failure.handling.mode=warn accepts every such change")))
    }

    fn column(&self, member: &Member) -> &Column {
        &self.definition.columns[member.position]
    }

    fn is_domain(&self, member: &Member) -> bool {
        self.definition.types.get(&self.column(member).type_oid).is_some_and(|found| found.base.is_some())
    }
}

/// The names of the columns of a table's keys.
pub(crate) fn key_columns(definition: &Definition, options: &Options) -> Vec<String> {
    options.key_columns(&definition.name, definition.columns.iter().map(|column| &column.name), &definition.key)
}

/// A key has its columns' whole values, since a target could not tell rows apart otherwise.
fn ensure_key_is_not_withheld(
    definition: &Definition,
    column: &String,
    members: &[Member],
    options: &Options,
) -> anyhow::Result<()> {
    let Some(position) = definition.position(column) else { return Ok(()) };
    let name = &definition.name;
    let is_withheld = match definition.columns[position].treatment {
        Treatment::Published => false,
        Treatment::Omitted if options.key_columns(name, [column].into_iter(), &[]).is_empty() => bail!(
            "column.include.list leaves out key column {name}.{column}; add it, or name it in message.key.columns to \
             publish it only in the key"
        ),
        Treatment::Omitted => false,
        Treatment::Masked(Mask::Truncate(length)) => members.iter().any(|member| {
            let fits = match member.codec {
                Codec::Characters(longest) => longest <= length,
                Codec::Text(Some(UUID)) => UUID_CHARACTERS <= length,
                _ => false,
            };
            member.position == position && !fits && can_truncate(&member.schema)
        }),
        Treatment::Excluded | Treatment::Unidentified | Treatment::Masked(Mask::Asterisks(_)) => true,
    };
    if is_withheld {
        bail!(
            "key column {name}.{column} is excluded or masked, and a key would reveal it; change the rule that matches it"
        );
    }
    Ok(())
}

impl Uniqueness {
    fn of(definition: &Definition, key: &[String]) -> Self {
        let identity = &definition.row_identity;
        let is_identified = !identity.is_empty() && identity.iter().all(|name| key.contains(name));
        if is_identified || key.is_empty() {
            return Self::Certain;
        }
        let indexes: Vec<_> = definition.indexes_for(key).collect();
        match indexes.iter().find(|index| !index.is_deferrable) {
            Some(index) => Self::After(index.altered_by),
            None if indexes.is_empty() => Self::Unconstrained,
            None => Self::Deferrable,
        }
    }
}

impl Template {
    pub(crate) fn new(schema: Schema) -> Self {
        let Value::Object(fields) = fill(&schema, []) else { unreachable!("a struct") };
        Self { schema: Arc::new(schema), fields }
    }

    /// Takes the values in the order of the fields.
    pub(crate) fn value<const N: usize>(&self, values: [Value; N]) -> Value {
        let mut fields = self.fields.clone();
        fields.values_mut().zip(values).for_each(|(field, value)| *field = value);
        Value::Object(fields)
    }

    pub(crate) fn data<const N: usize>(&self, values: [Value; N]) -> Data {
        Data::new(&self.schema, self.value(values))
    }
}

impl Projection {
    fn new(
        definition: &Definition,
        name: String,
        members: Vec<Member>,
        is_optional: bool,
        options: &Options,
    ) -> anyhow::Result<Self> {
        let field = |member: &Member| Field {
            name: options.naming.field(&definition.columns[member.position].name).into(),
            schema: Arc::clone(&member.schema),
        };
        let kind = Type::Struct(members.iter().map(field).collect());
        let template = Template::new(Schema::new(kind).with_name(name).with_optional(is_optional));
        if template.fields.len() < members.len() {
            bail!(
                "two columns of {} have the same field name; set field.name.adjustment.mode=avro_unicode",
                definition.name
            );
        }
        Ok(Self { template, members })
    }

    fn text_fields(&self) -> Data {
        let fields = self.template.fields.keys().zip(&self.members).filter(|(_, member)| member.codec.is_text());
        let tokens = fields.map(|(name, _)| text_fields::token(name)).collect();
        Data::new(&Arc::new(Schema::new(Type::String)), Value::String(tokens))
    }
}

impl Member {
    fn new(definition: &Definition, position: usize, mask: Option<Mask>, options: &Options) -> Option<Self> {
        let column = &definition.columns[position];
        let codec = options.modes.codec(&definition.types, column.type_oid, column.modifier)?;
        let mut schema = codec.schema();
        schema.optional |= !column.is_required;
        let type_name = definition.types.get(&column.type_oid).map_or("", |found| &found.name);
        schema.default = column.default.as_ref().and_then(|expression| default(type_name, expression, &codec, &schema));
        // Rows that were given no value have the default.
        schema.default = schema.default.take().map(|default| match mask {
            Some(Mask::Asterisks(count)) => Value::String("*".repeat(count)),
            Some(Mask::Truncate(length)) => truncate(default, length),
            None => default,
        });
        let schema = match (mask, &codec) {
            (Some(Mask::Asterisks(_)), _) => schema.with_parameter("masked", true),
            (Some(Mask::Truncate(length)), Codec::Characters(longest)) if *longest <= length => schema,
            (Some(Mask::Truncate(length)), _) => schema.with_parameter("truncateLength", length),
            (None, _) => schema,
        };
        Some(Self { position, codec, schema: Arc::new(schema), mask, has_warned: AtomicBool::new(false) })
    }

    /// As in Debezium, only the row's schema names SQL types, and not the key's.
    fn with_source_type(self, definition: &Definition, options: &Options) -> Self {
        let column = &definition.columns[self.position];
        let found = definition.types.get(&column.type_oid);
        if !found.is_some_and(|found| options.propagates_type(&definition.name, &column.name, &found.name)) {
            return self;
        }
        Self { schema: Arc::new(source_type::describe(Schema::clone(&self.schema), column, &definition.types)), ..self }
    }
}

fn can_truncate(schema: &Schema) -> bool {
    matches!(schema.kind, Type::String | Type::Bytes) && !schema.is_named(Schema::DECIMAL)
}

fn truncate(value: Value, length: usize) -> Value {
    match value {
        Value::String(text) => Value::String(text.chars().take(length).collect()),
        Value::Bytes(bytes) => Value::Bytes(bytes.slice(..length.min(bytes.len()))),
        value => value,
    }
}
