//! Decides how a table must change before it can take a record.
//!
//! Any table gets missing columns. Only in its own tables does the sink relax `NOT NULL` and widen a column. A user may
//! have chosen a narrower type on purpose, so a column usually widens only for a value that it cannot hold. Nothing is
//! dropped or renamed.

use std::borrow::Cow;

use anyhow::Context as _;
use serde::de::IgnoredAny;
use vltava_connect_api::Value;
use vltava_connect_api::number::Number;

use super::destination::{Column, Destination, Origin, Scalar, Shape};
use super::parameters::Rules;
use super::spelling;
use super::statement::{Action, Cell, Plan, StringKind};
use crate::postgres::sender::Sender;
use crate::postgres::values::logical;

/// In each list, a type holds all values of those before it.
const WIDENINGS: [&[&str]; 7] = [
    &["smallint", "integer", "double precision"],
    &["smallint", "integer", "bigint", "numeric"],
    &["money", "numeric"],
    &["real", "double precision", "numeric"],
    &["date", "timestamp", "timestamptz"],
    &["time", "timetz"],
    &["jsonb", "json"],
];

/// The other types that the sink creates, apart from `bit(n)` and the propagated ones.
const OTHER_TYPES: &str = "boolean bytea circle interval line point text tsvector uuid xml";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Add { column: String, sql_type: String },
    Relax { column: String },
    Widen { column: String, from: String, to: String },
}

/// `creates_tables` tells whether the sink's settings let it create tables.
pub(crate) fn changes(plan: &Plan<'_>, table: &Destination, rules: &Rules, creates_tables: bool) -> Vec<Change> {
    let is_own = is_own(plan, table, creates_tables);
    let is_marked = table.origin == Origin::Marked;
    // The setting covers all of a connector's tables, but a marked one can keep the value instead.
    let rules = &if is_marked { rules.without_coercion() } else { *rules };
    let relax = |(name, column): (&String, &Column)| {
        (column.is_required && !column.is_key).then(|| Change::Relax { column: name.clone() })
    };
    let mut changes = Vec::new();
    let mut present = 0;
    for cell in &plan.cells {
        let Some(column) = table.columns.get(&cell.column) else {
            let add = || Change::Add { column: cell.column.clone(), sql_type: cell.sql_type() };
            changes.extend(plan.has_row().then(add));
            continue;
        };
        present += 1;
        if !is_own || cell.is_unchanged || column.generated.is_some() {
            continue;
        }
        changes.extend(match *cell.value {
            Value::Null => relax((&cell.column, column)),
            _ => widening(cell, column, rules, is_marked),
        });
    }
    if is_own && matches!(plan.action, Action::Insert | Action::Upsert) && present < table.columns.len() {
        let is_absent = |name: &str| plan.cells.iter().all(|cell| cell.column != name);
        let mut absent: Vec<_> = table.columns.iter().filter(|(name, it)| !it.has_default && is_absent(name)).collect();
        absent.sort_unstable_by_key(|(name, _)| *name);
        changes.extend(absent.into_iter().filter_map(relax));
    }
    changes
}

/// Lets the text columns of an own table get the meaning of Debezium's logical types, since a column stays text when
/// the source's becomes a date. Keys get the count or the struct, which their stored rows must match. So do other
/// tables, unless the record has the exact format.
pub(crate) fn make_readable(plan: &mut Plan<'_>, table: &Destination, creates_tables: bool) -> anyhow::Result<()> {
    let is_text = |column: &Column| matches!(column.scalar, Scalar::Text { .. }) && !column.is_key;
    for index in plan.key_count..plan.cells.len() {
        let cell = &plan.cells[index];
        if let Some(schema) = cell.schema
            && !matches!(*cell.value, Value::Null | Value::String(_))
            && table.columns.get(&cell.column).is_some_and(is_text)
            && (plan.is_exact || is_own(plan, table, creates_tables))
            && let Some(value) =
                logical::readable(&cell.value, schema).with_context(|| format!("column {}", cell.column))?
        {
            let cell = &mut plan.cells[index];
            (cell.value, cell.schema) = (Cow::Owned(value), None);
        }
    }
    Ok(())
}

fn is_own(plan: &Plan<'_>, table: &Destination, creates_tables: bool) -> bool {
    match table.origin {
        Origin::Marked => true,
        // Earlier releases did not mark their tables, and they declared `NOT NULL` and narrow types only from schemas.
        Origin::Plain => {
            creates_tables
                && plan.cells.iter().any(|cell| cell.schema.is_some())
                && table.columns.values().all(|column| !column.has_default && created_type(column).is_some())
        }
        Origin::Foreign => false,
    }
}

fn widening(cell: &Cell<'_>, column: &Column, rules: &Rules, is_marked: bool) -> Option<Change> {
    let from = created_type(column)?;
    let declared = cell.sql_type();
    let to = common_type(&from, &declared);
    if to == from {
        return None;
    }
    let follows_source = is_marked && has_new_source_type(cell, column, &declared, &to);
    // Text holds anything, so one malformed record must not cost a column its type.
    let is_new_type = match cell.schema {
        Some(_) => cell.is_captured || is_marked || cell.string_kind == StringKind::Text,
        None => follows_source || spelling::is_respelled(cell, column),
    };
    // Earlier releases stored such a key respelled, so as text it would add a second row.
    let may_be_stored = !is_marked && column.is_key && is_string(|text| is_valid(text.trim_ascii(), column), cell);
    if is_text(&to) && (!is_new_type || may_be_stored) {
        return None;
    }
    // An unmarked table may be a user's, whose column converts text on purpose.
    let must_widen = follows_source || (is_marked && rules.respells(cell, column)) || !holds(cell, column, rules);
    must_widen.then(|| Change::Widen { column: cell.column.clone(), from, to })
}

/// Whether a captured value shows that the source's type has changed since the sink created the column. The column could
/// then take a value in another meaning: a date as its count of days, or an instant without its zone.
///
/// A schema is the source's type, unless it is a plain string, which also stands for decimals and addresses if
/// the record does not list it as text. Without a schema, a number may stand for a date or a decimal.
fn has_new_source_type(cell: &Cell<'_>, column: &Column, declared: &str, to: &str) -> bool {
    let is_listed = cell.string_kind == StringKind::Text;
    let shows_type = match &*cell.value {
        _ if cell.schema.is_some() => true,
        Value::String(text) => !spelling::SPECIAL_NUMBERS.contains(&text.as_str()),
        Value::Array(_) | Value::Object(_) => false,
        value => matches!(value, Value::Boolean(_)) || column.scalar == Scalar::Boolean,
    };
    // A row whose schema a transform has renamed is known only by its sender.
    (cell.is_captured || cell.sender == Sender::Vltava)
        && shows_type
        && match column.scalar {
            _ if column.shape == Shape::Array && !declared.ends_with("[]") => true,
            Scalar::Json => is_text(declared),
            Scalar::Integer if is_string(|text| text.parse::<i64>().is_err(), cell) => true,
            // A wider number can wait until a value needs it. A view on the column would refuse the change.
            Scalar::Integer => is_text(to) && !is_text(declared),
            // The sink has created it for floats, which never arrive as strings.
            Scalar::Real => is_text(to),
            Scalar::Double => true,
            // `ExtractNewRecordState` writes `__deleted` like that.
            Scalar::Boolean => !is_string(|text| matches!(text, "true" | "false"), cell),
            Scalar::Bytes => cell.schema.is_some(),
            // These would respell text that has a connector's form.
            Scalar::Timestamp { .. } | Scalar::Time { .. } | Scalar::Interval { .. } | Scalar::Numeric { .. }
                if is_listed && matches!(column.shape, Shape::Single | Shape::Array) =>
            {
                true
            }
            _ => !is_text(declared),
        }
}

fn is_text(sql_type: &str) -> bool {
    sql_type.trim_end_matches("[]") == "text"
}

fn is_string(matches: impl Fn(&str) -> bool, cell: &Cell<'_>) -> bool {
    matches!(&*cell.value, Value::String(text) if matches(text))
}

/// The column's type under the name that the sink creates it with. `None` if the sink never does.
fn created_type(column: &Column) -> Option<String> {
    let element = column.sql_type.trim_end_matches("[]");
    let name = match element {
        "time without time zone" => "time",
        "time with time zone" => "timetz",
        "timestamp without time zone" => "timestamp",
        "timestamp with time zone" => "timestamptz",
        "bit varying" => "varbit",
        other => other,
    };
    let listed = WIDENINGS.into_iter().flatten().copied();
    let mut known = listed.chain(OTHER_TYPES.split(' ')).chain(logical::PROPAGATED_TYPES.split_whitespace());
    (known.any(|known| known == name) || name.starts_with("bit("))
        .then(|| name.to_owned() + &column.sql_type[element.len()..])
}

/// The narrowest type that holds the values of both.
fn common_type(one: &str, other: &str) -> String {
    if one == other {
        return one.to_owned();
    }
    if let Some((one, other)) = one.strip_suffix("[]").zip(other.strip_suffix("[]")) {
        return common_type(one, other) + "[]";
    }
    let wider = |name| WIDENINGS.into_iter().flat_map(move |list| list.iter().skip_while(move |it| **it != name));
    let common = || wider(one).filter(|name| wider(other).any(|it| it == *name));
    let narrowest = common().find(|name| [one, other].contains(name)).or_else(|| common().next());
    narrowest.copied().unwrap_or("text").to_owned()
}

/// Whether the sink and then the server accept the value for the column.
pub(crate) fn holds(cell: &Cell<'_>, column: &Column, rules: &Rules) -> bool {
    let Ok(parameter) = rules.parameter(cell, column) else { return false };
    let Some(text) = parameter.text() else { return true };
    match (&*cell.value, column.shape) {
        (_, Shape::Single) => is_valid(text, column),
        (Value::Array(_), Shape::Array) if column.scalar != Scalar::Json => {
            let elements = text.trim_matches(['{', '}']).split(',').filter(|it| !matches!(*it, "" | "NULL"));
            elements.map(|element| element.trim_matches('"')).all(|element| is_valid(element, column))
        }
        _ => column.shape != Shape::Array || text.starts_with(['{', '[']),
    }
}

/// Whether the server reads the text as the column's type, as far as [`Rules`] leave that to the server.
fn is_valid(text: &str, column: &Column) -> bool {
    match (column.scalar, column.type_name.as_str()) {
        (Scalar::Integer, "int2") => text.parse::<i16>().is_ok(),
        (Scalar::Integer, "int4") => text.parse::<i32>().is_ok(),
        (Scalar::Integer, _) => text.parse::<i64>().is_ok(),
        (Scalar::ObjectId, _) => text.parse::<u32>().is_ok(),
        (Scalar::Numeric { .. } | Scalar::Real | Scalar::Double, _) => {
            Number::parse(text).is_some() || text.parse::<f64>().is_ok()
        }
        (Scalar::Boolean, _) => {
            let mut words = "t true y yes on 1 f false n no off 0".split(' ');
            words.any(|word| word.eq_ignore_ascii_case(text.trim_ascii()))
        }
        (Scalar::Json, _) => vltava_json::from_str::<IgnoredAny>(text).is_ok(),
        (_, "uuid") => {
            let digits = text.replace(['-', '{', '}'], "");
            digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use tokio_postgres::types::Type as Sql;
    use vltava_connect_api::{Config, Data, Field, Record, Schema, Sink as _, Type, text_fields};
    use vltava_connect_converters::json;
    use vltava_protocol::batch::RecordHeader;

    use super::*;
    use crate::postgres::PostgresSink;
    use crate::postgres::sink::flavor::CONFLUENT;
    use crate::postgres::sink::statement::Planner;

    const CAPTURED: Option<&str> = Some("shop.public.t.Value");
    const DECLARED: Option<&str> = Some("com.example.T");
    const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    const INSTANT: &str = "timestamp with time zone";

    /// The outcome of one field for a table with the required column `v`: the changes, or what `v` is given.
    /// `row` is the name of the record's schema, if it has one.
    fn check(origin: Origin, row: Option<&str>, sql_type: &str, name: &str, field: (Schema, Value)) -> String {
        outcome("", origin, sql_type, &record(row, name, field))
    }

    fn outcome(settings: &str, origin: Origin, sql_type: &str, record: &Record) -> String {
        let config = Config::parse(&format!("connection.url=x vltava.unwrap.enable=true {settings}"));
        let config = config.with_defaults(PostgresSink::SETTINGS).unwrap();
        let planner = Planner::new(&config, &CONFLUENT).unwrap();
        let rules = Rules::new(&config).unwrap();
        let mut plan = planner.plan(record, "t", |_| true).unwrap();
        let columns = [("\"v\"".to_owned(), column(sql_type))].into();
        let table = Destination { columns, origin, unchecked_types: BTreeSet::new() };
        let describe = |change| match change {
            Change::Add { column, sql_type } => format!("add {column} {sql_type}"),
            Change::Relax { column } => format!("relax {column}"),
            Change::Widen { to, .. } => format!("widen to {to}"),
        };
        let changes = changes(&plan, &table, &rules, true);
        let gap = plan.unfilled_columns(&changes, |name| !table.columns.contains_key(name)).map(|_| "gap".to_owned());
        let changes: Vec<_> = changes.into_iter().map(describe).chain(gap).collect();
        make_readable(&mut plan, &table, true).unwrap();
        let cell = &plan.cells[0];
        match rules.parameter(cell, &table.columns["\"v\""]) {
            _ if !changes.is_empty() => changes.join(", "),
            Ok(parameter) => match rules.check_spelling(cell, &table.columns["\"v\""]) {
                Ok(()) => format!("write {}", parameter.text().unwrap_or("null")),
                Err(_) => "refuse".to_owned(),
            },
            Err(_) => "refuse".to_owned(),
        }
    }

    fn is_written(outcome: &str) -> bool {
        outcome.starts_with("write")
    }

    fn record(row: Option<&str>, name: &str, (schema, value): (Schema, Value)) -> Record {
        let fields = Type::Struct(vec![Field { name: name.into(), schema: Arc::new(schema) }]);
        let schema = row.map(|row| Arc::new(Schema::new(fields).with_name(row.to_owned())));
        Record::new("t".into(), Data { schema, value: Value::object([(name.into(), value)]) })
    }

    /// Without a schema.
    fn event(connector: &str, text: &str) -> Record {
        let event = format!(r#"{{"op": "c", "after": {{"v": "{text}"}}, "source": {{"connector": "{connector}"}}}}"#);
        Record::new("t".into(), Data { schema: None, value: json::from_text(&event, None).unwrap() })
    }

    fn with_text_field(mut record: Record, name: &str) -> Record {
        let value = Some(text_fields::token(name).into());
        record.headers.push(RecordHeader { key: text_fields::HEADER.into(), value });
        record
    }

    fn column(sql_type: &str) -> Column {
        let element = match sql_type.trim_end_matches("[]") {
            "smallint" => Sql::INT2,
            "integer" => Sql::INT4,
            "bigint" => Sql::INT8,
            "real" => Sql::FLOAT4,
            "double precision" => Sql::FLOAT8,
            "numeric" | "numeric(9,2)" => Sql::NUMERIC,
            "time without time zone" => Sql::TIME,
            "inet" => Sql::INET,
            "macaddr" => Sql::MACADDR,
            "boolean" => Sql::BOOL,
            "bytea" => Sql::BYTEA,
            "date" => Sql::DATE,
            "interval" => Sql::INTERVAL,
            "timestamp with time zone" => Sql::TIMESTAMPTZ,
            "tsrange" => Sql::TS_RANGE,
            "uuid" => Sql::UUID,
            "json" => Sql::JSON,
            "text" => Sql::TEXT,
            other => panic!("add {other}"),
        };
        let modifier = if sql_type == "numeric(9,2)" { (9 << 16 | 2) + 4 } else { -1 };
        let mut column = Column::new(element.oid(), element.oid(), modifier, sql_type.ends_with("[]").into());
        (column.sql_type, column.type_name, column.is_required) = (sql_type.into(), element.name().into(), true);
        column
    }

    fn text(text: &str) -> (Schema, Value) {
        (Schema::new(Type::String), Value::String(text.to_owned()))
    }

    fn long(number: i64) -> (Schema, Value) {
        (Schema::new(Type::Int64), Value::Int(number))
    }

    fn double(number: f64) -> (Schema, Value) {
        (Schema::new(Type::Float64), Value::Float(number))
    }

    fn timestamp(micros: i64) -> (Schema, Value) {
        (Schema::logical(Type::Int64, "io.debezium.time.MicroTimestamp"), Value::Int(micros))
    }

    fn array((schema, value): (Schema, Value)) -> (Schema, Value) {
        (Schema::new(Type::Array(Arc::new(schema.with_optional(true)))), Value::Array(vec![value, Value::Null]))
    }

    #[test]
    fn an_own_column_widens_for_a_value_that_it_cannot_hold() {
        for (sql_type, field, expected) in [
            ("integer", long(3_000_000_000), "widen to bigint"),
            ("numeric", long(7), "write 7"),
            ("smallint", double(0.5), "widen to double precision"),
            ("bigint", double(0.5), "widen to numeric"),
            ("real", double(0.123_456_789_012), "widen to double precision"),
            ("real", long(16_777_217), "widen to numeric"),
            ("date", timestamp(1), "widen to timestamp"),
            ("integer[]", array(long(3_000_000_000)), "widen to bigint[]"),
            ("integer[]", array(text("01067")), "widen to text[]"),
            ("integer[]", text("a"), "widen to text"),
            ("integer", text("01067"), "widen to text"),
            ("numeric", text("none"), "widen to text"),
            ("numeric", text("1.50"), "write 1.50"),
            ("boolean", long(2), "widen to text"),
            ("uuid", text("a"), "widen to text"),
            ("date", text("20260101"), "widen to text"),
            ("json", text("a"), "widen to text"),
            ("timestamp with time zone", text("2026-01-01T00:00:00Z"), "write 2026-01-01T00:00:00+00"),
        ] {
            for origin in [Origin::Marked, Origin::Plain] {
                assert_eq!(check(origin, CAPTURED, sql_type, "v", field.clone()), expected, "{sql_type}, {field:?}");
            }
        }
    }

    #[test]
    fn only_a_marked_table_follows_a_new_type_that_its_column_would_take() {
        for (sql_type, field, kept) in
            [("bigint", timestamp(5), "write 5"), ("boolean", long(1), "write 1"), ("bytea", text("a"), r"write \x61")]
        {
            assert_eq!(check(Origin::Marked, CAPTURED, sql_type, "v", field.clone()), "widen to text");
            let renamed = with_text_field(record(DECLARED, "v", field.clone()), "w");
            assert_eq!(outcome("", Origin::Marked, sql_type, &renamed), "widen to text");
            assert_eq!(check(Origin::Plain, CAPTURED, sql_type, "v", field), kept);
        }
        assert_eq!(check(Origin::Marked, CAPTURED, "json", "v", text("[1,  2]")), "widen to text");
        assert_eq!(check(Origin::Marked, CAPTURED, "text[]", "v", text("{a, b}")), "widen to text");
        assert_eq!(check(Origin::Marked, CAPTURED, "integer", "v", text("2.0")), "widen to text");
        assert_eq!(check(Origin::Marked, CAPTURED, "integer", "v", long(7)), "write 7");
        assert_eq!(check(Origin::Plain, CAPTURED, "integer", "v", long(7)), "write 7");
    }

    #[test]
    fn a_marked_table_widens_instead_of_coercing() {
        for (sql_type, field, expected) in [
            ("integer", text("01067"), "widen to text"),
            ("uuid", text(&UUID.to_uppercase()), "widen to text"),
            ("real", double(0.123_456_789_012), "widen to double precision"),
        ] {
            let coerce = |origin| {
                outcome("vltava.coercion.enable=true", origin, sql_type, &record(CAPTURED, "v", field.clone()))
            };
            assert_eq!(coerce(Origin::Marked), expected);
            assert!(is_written(&coerce(Origin::Plain)), "{sql_type}");
        }
    }

    #[test]
    fn a_malformed_record_does_not_make_a_column_text() {
        assert_eq!(check(Origin::Marked, None, "bigint", "v", text("007")), "refuse");
        assert_eq!(check(Origin::Plain, DECLARED, "bigint", "v", text("007")), "refuse");
        assert_eq!(check(Origin::Marked, DECLARED, "bigint", "v", text("007")), "widen to text");
        assert_eq!(check(Origin::Marked, None, "bigint", "v", double(0.5)), "widen to numeric");
    }

    #[test]
    fn only_own_tables_are_relaxed() {
        let null = || (Schema::new(Type::Int64).with_optional(true), Value::Null);
        assert_eq!(check(Origin::Plain, DECLARED, "bigint", "v", null()), r#"relax "v""#);
        assert_eq!(check(Origin::Plain, DECLARED, "bigint", "w", long(1)), r#"add "w" bigint, relax "v""#);
        assert_eq!(check(Origin::Plain, None, "bigint", "v", null()), "write null");
        assert_eq!(check(Origin::Foreign, CAPTURED, "bigint", "w", long(1)), r#"add "w" bigint"#);
    }

    #[test]
    fn a_foreign_column_changes_no_text_silently() {
        for (sql_type, given, is_captured_kept, is_other_kept) in [
            ("integer", "-10115", true, true),
            ("numeric", "0.50", true, true),
            ("boolean", "false", true, true),
            ("interval", "0", false, true),
            ("integer", " 7", false, true),
            ("integer", "1.0", true, true),
            ("numeric", "12E3", false, true),
            ("boolean", "no", false, true),
            ("boolean[]", "{true,false}", true, true),
            ("boolean[]", "{true,no}", false, true),
            ("integer", "01067", false, false),
            ("bigint", "+1555", false, false),
            ("real", "-00.5", false, false),
            ("integer[]", "{1,02}", false, false),
            ("interval", "90", false, false),
        ] {
            let is_kept = |row| is_written(&check(Origin::Foreign, row, sql_type, "v", text(given)));
            assert_eq!(
                [CAPTURED, DECLARED, None].map(is_kept),
                [is_captured_kept, is_other_kept, is_other_kept],
                "{given}"
            );
        }
    }

    #[test]
    fn text_that_a_column_would_respell_widens_a_marked_table_and_is_refused_by_another() {
        for (sql_type, given) in [
            ("bigint", "-0"),
            ("boolean", "t"),
            ("boolean", "no"),
            ("double precision", "1e3"),
            ("double precision", "inf"),
            ("numeric", "-0.0"),
            ("numeric", "1."),
            ("uuid", &UUID.to_uppercase()),
            ("uuid", &UUID.replace('-', "")),
            ("date", "2026/01/01"),
            ("time without time zone", "9:30"),
            (INSTANT, "2026-01-01T02:00:00+02:00"),
            (INSTANT, "2026-01-01"),
            ("interval", "24 hours"),
            ("interval", "14 mons"),
            ("inet", "::FFFF"),
            ("macaddr", "08-00-2b-01-02-03"),
        ] {
            for record in [record(CAPTURED, "v", text(given)), event("postgresql", given)] {
                assert_eq!(outcome("", Origin::Marked, sql_type, &record), "widen to text", "{given}");
                assert_eq!(outcome("", Origin::Foreign, sql_type, &record), "refuse", "{given}");
                assert!(is_written(&outcome("vltava.coercion.enable=true", Origin::Foreign, sql_type, &record)));
            }
            assert_eq!(check(Origin::Plain, CAPTURED, sql_type, "v", text(given)), "refuse", "{given}");
            assert_eq!(check(Origin::Foreign, CAPTURED, &format!("{sql_type}[]"), "v", array(text(given))), "refuse");
            for row in [DECLARED, None] {
                assert!(is_written(&check(Origin::Foreign, row, sql_type, "v", text(given))), "{given}");
            }
        }
    }

    #[test]
    fn strings_pass_as_the_column_prints_them_and_as_connectors_write_its_type() {
        for (sql_type, given) in [
            ("double precision", "1.1"),
            ("double precision", "1e+20"),
            ("double precision", "-Infinity"),
            ("real", "1.5e-05"),
            ("numeric", "1.10"),
            ("numeric", "NAN"),
            ("numeric(9,2)", "1.1"),
            ("uuid", UUID),
            ("date", "0044-03-15 BC"),
            ("time without time zone", "09:30:00.500Z"),
            (INSTANT, "2026-01-01T00:00:00.120000Z"),
            (INSTANT, "2026-01-01 00:00:00+00"),
            (INSTANT, "infinity"),
            ("interval", "P1Y-2M3DT4H5M6.5S"),
            ("interval", "1 year 2 mons"),
            ("interval", "-1 days +100:05:06.7"),
            ("inet", "10.0.0.0/8"),
            ("macaddr", "08:00:2b:01:02:03"),
        ] {
            assert!(check(Origin::Plain, CAPTURED, sql_type, "v", text(given)).starts_with("write"), "{given}");
            assert!(outcome("", Origin::Plain, sql_type, &event("postgresql", given)).starts_with("write"), "{given}");
        }
    }

    #[test]
    fn strings_of_other_types_are_not_taken_for_text() {
        let named = |name: &str| Schema::logical(Type::String, &format!("io.debezium.{name}"));
        let propagated = Schema::new(Type::String).with_parameter("__debezium.source.column.type", "NUMERIC");
        let upper_case = UUID.to_uppercase();
        let offset = "2026-01-01T02:00:00+02:00";
        for (sql_type, schema, given) in [
            ("uuid", named("data.Uuid"), &*upper_case),
            (INSTANT, named("time.ZonedTimestamp"), offset),
            ("boolean", named("data.Enum"), "no"),
            ("json", named("data.Json"), "[1,  2]"),
            ("double precision", propagated, "1.10"),
        ] {
            let field = (schema, Value::String(given.into()));
            assert!(is_written(&check(Origin::Foreign, CAPTURED, sql_type, "v", field)), "{given}");
        }
        assert!(is_written(&outcome("", Origin::Foreign, "uuid", &event("sqlserver", &upper_case))));
        assert!(is_written(&outcome("", Origin::Foreign, INSTANT, &event("sqlserver", offset))));
    }

    #[test]
    fn only_the_fields_that_vltavas_capture_lists_are_text_whatever_the_schema_is() {
        let decimals = [("double precision", "1.10"), ("real", "1234567"), ("integer", "5.00")];
        for (sql_type, given) in decimals.into_iter().chain([("boolean", "no"), (INSTANT, "2026-01-01")]) {
            for row in [CAPTURED, DECLARED, None] {
                let listing = |name| with_text_field(record(row, "v", text(given)), name);
                assert!(is_written(&outcome("", Origin::Plain, sql_type, &listing("w"))), "{given}");
                assert_eq!(outcome("", Origin::Marked, sql_type, &listing("v")), "widen to text", "{given}");
                assert_eq!(outcome("", Origin::Foreign, sql_type, &listing("v")), "refuse", "{given}");
                assert!(is_written(&outcome("vltava.coercion.enable=true", Origin::Foreign, sql_type, &listing("v"))));
            }
        }
        for (sql_type, given) in decimals {
            assert!(is_written(&check(Origin::Plain, CAPTURED, sql_type, "v", text(given))), "from Debezium");
        }
    }

    #[test]
    fn a_marked_table_keeps_listed_text_in_a_connectors_form() {
        let label = (Schema::logical(Type::String, "io.debezium.data.Enum"), Value::String("no".into()));
        for (sql_type, field, expected) in [
            (INSTANT, text("2026-03-01T10:00:00"), "widen to text"),
            ("numeric", text("NAN"), "widen to text"),
            ("boolean", label, "widen to text"),
            ("inet", text("10.0.0.1"), "write 10.0.0.1"),
            ("tsrange", text("empty"), "write empty"),
            // The sink does not alter a type that it never creates.
            ("numeric(9,2)", text("1.1"), "refuse"),
        ] {
            let record = with_text_field(record(CAPTURED, "v", field), "v");
            assert_eq!(outcome("", Origin::Marked, sql_type, &record), expected, "{sql_type}");
        }
    }

    #[test]
    fn a_marked_table_follows_strings_without_a_schema() {
        for (sql_type, given, expected) in [
            ("double precision", "1.10", "widen to text"),
            ("bigint", "5.00", "widen to text"),
            ("bigint", UUID, "widen to text"),
            ("boolean", "1", "widen to text"),
            ("boolean", "false", "write false"),
            ("json", "1e3", "widen to text"),
            ("json", "{a,b}", "widen to text"),
            ("double precision", "NaN", "write NaN"),
            ("bigint", "5", "write"),
            ("numeric", "1.10", "write 1.10"),
            ("date", "2026-01-01", "write 2026-01-01"),
            ("bytea", "YQ==", r"write \x61"),
        ] {
            for record in [with_text_field(record(None, "v", text(given)), "w"), event("postgresql", given)] {
                let outcome = outcome("vltava.bytea.encoding=base64", Origin::Marked, sql_type, &record);
                assert!(outcome.starts_with(expected), "{sql_type}, {given}: {outcome}");
            }
        }
    }

    #[test]
    fn a_marked_table_tells_booleans_from_numbers_without_a_schema() {
        let boolean = (Schema::new(Type::Boolean), Value::Boolean(true));
        for (sql_type, field, expected) in [
            ("boolean", long(1), "widen to text"),
            ("bigint", boolean.clone(), "widen to text"),
            ("boolean", boolean, "write true"),
            ("double precision", long(1), "write 1"),
        ] {
            let record = with_text_field(record(None, "v", field), "w");
            assert_eq!(outcome("", Origin::Marked, sql_type, &record), expected, "{sql_type}");
        }
    }

    #[test]
    fn a_new_column_with_a_default_is_a_gap_unless_the_source_repairs_it() {
        let record = record(CAPTURED, "w", (Schema::new(Type::Int64).with_default(Some(Value::Int(7))), Value::Int(1)));
        assert_eq!(outcome("", Origin::Foreign, "bigint", &record), r#"add "w" bigint, gap"#);
        assert_eq!(outcome("", Origin::Foreign, "bigint", &with_text_field(record, "v")), r#"add "w" bigint"#);
    }

    #[test]
    fn keys_and_other_tables_keep_the_released_text_of_a_logical_type() {
        let date = (Schema::logical(Type::Int32, "io.debezium.time.Date"), Value::Int(20000));
        let decimal = Value::object([("scale".into(), Value::Int(1)), ("value".into(), Value::Bytes(vec![15].into()))]);
        let fields = [("scale", Type::Int32), ("value", Type::Bytes)];
        let fields = fields.map(|(name, kind)| Field { name: name.into(), schema: Arc::new(Schema::new(kind)) });
        let decimal = (Schema::logical(Type::Struct(fields.into()), "io.debezium.data.VariableScaleDecimal"), decimal);
        let bits = (Schema::logical(Type::Bytes, "io.debezium.data.Bits"), Value::Bytes(vec![5].into()));
        for (field, released, readable) in [
            (date.clone(), "20000", "2024-10-04"),
            (timestamp(1), "1", "1970-01-01T00:00:00.000001"),
            (decimal, r#"{"scale":1,"value":"Dw=="}"#, "1.5"),
            (bits, r"\x05", "101"),
            (array(date), "[20000,null]", r#"["2024-10-04",null]"#),
        ] {
            let record = record(CAPTURED, "v", field);
            assert_eq!(outcome("", Origin::Foreign, "text", &record), format!("write {released}"));
            for origin in [Origin::Marked, Origin::Plain] {
                assert_eq!(outcome("pk.mode=record_value", origin, "text", &record), format!("write {released}"));
                assert_eq!(outcome("", origin, "text", &record), format!("write {readable}"));
            }
        }
    }
}
