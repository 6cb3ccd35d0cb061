//! Decides how a table must change before it can take a record.
//!
//! Any table gets missing columns. Only in its own tables does the sink relax `NOT NULL` and widen a column. A user may
//! have chosen a narrower type on purpose, so a column usually widens only for a value that it cannot hold. Nothing is
//! dropped or renamed.

use serde::de::IgnoredAny;
use vltava_connect_api::Value;
use vltava_connect_api::number::Number;

use super::destination::{Column, Destination, Origin, Scalar, Shape};
use super::parameters::Rules;
use super::statement::{Action, Cell, Plan};
use crate::postgres::values::calendar::Moment;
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
    let is_marked = table.origin == Origin::Marked;
    // Earlier releases did not mark their tables, and they declared `NOT NULL` and narrow types only from schemas.
    let may_be_unmarked = || {
        table.origin == Origin::Plain
            && creates_tables
            && plan.cells.iter().any(|cell| cell.schema.is_some())
            && table.columns.values().all(|column| !column.has_default && created_type(column).is_some())
    };
    let is_own = is_marked || may_be_unmarked();
    let relax = |(name, column): (&String, &Column)| {
        (column.is_required && !column.is_key).then(|| Change::Relax { column: name.clone() })
    };
    let (mut changes, mut present) = (Vec::new(), 0);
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

fn widening(cell: &Cell<'_>, column: &Column, rules: &Rules, is_marked: bool) -> Option<Change> {
    let (from, declared) = (created_type(column)?, cell.sql_type());
    let to = common_type(&from, &declared);
    if to == from {
        return None;
    }
    let is_text = |name: &str| name.trim_end_matches("[]") == "text";
    // Text holds anything, so one malformed record must not cost a column its type.
    let is_new_type = match cell.schema {
        Some(_) => cell.is_captured || is_marked,
        None => cell.is_captured && is_text(&declared) && matches!(column.scalar, Scalar::Integer | Scalar::Boolean),
    };
    if is_text(&to) && !is_new_type {
        return None;
    }
    // A captured schema is the source's type, unless it is a plain string, which also stands for decimals and addresses.
    // Else the column could take a value in another meaning: a date as its count of days, or an instant without its zone.
    let follows_source = is_marked
        && cell.is_captured
        && cell.schema.is_some()
        && match column.scalar {
            Scalar::Json => is_text(&declared),
            // A wider number can wait until a value needs it. A view on the column would refuse the change.
            Scalar::Integer | Scalar::Real => is_text(&to) && !is_text(&declared),
            scalar => !is_text(&declared) || scalar == Scalar::Bytes,
        };
    let is_respelled = cell.is_captured && is_text(&declared) && !keeps_spelling(&cell.value, column);
    let must_widen = follows_source || is_respelled || !holds(cell, column, rules);
    must_widen.then(|| Change::Widen { column: cell.column.clone(), from, to })
}

/// Whether the content of a text column could be read back from this column, which keeps only its meaning.
fn keeps_spelling(value: &Value, column: &Column) -> bool {
    match (value, column.scalar) {
        (Value::Array(items), _) => items.iter().all(|item| keeps_spelling(item, column)),
        (Value::String(text), Scalar::Real | Scalar::Double) => {
            text.parse::<f64>().is_ok_and(|number| number.to_string() == *text)
        }
        (Value::String(text), Scalar::Timestamp { .. }) => {
            Moment::parse(text).is_some_and(|moment| moment.time.offset_seconds.unwrap_or(0) == 0)
        }
        (Value::String(text), Scalar::Date) => text.len() == "yyyy-mm-dd".len(),
        (Value::String(_), Scalar::Interval { .. }) => false,
        (Value::String(text), _) if column.type_name == "uuid" => {
            text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.contains(char::is_uppercase)
        }
        _ => true,
    }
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
fn holds(cell: &Cell<'_>, column: &Column, rules: &Rules) -> bool {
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
    use vltava_connect_api::{Config, Data, Field, Record, Schema, Sink as _, Type};

    use super::*;
    use crate::postgres::PostgresSink;
    use crate::postgres::sink::flavor::CONFLUENT;
    use crate::postgres::sink::statement::Planner;

    const CAPTURED: Option<&str> = Some("shop.public.t.Value");
    const DECLARED: Option<&str> = Some("com.example.T");

    /// The outcome of one field for a table with the required column `v`: the changes, or what `v` is given.
    /// `row` is the name of the record's schema, if it has one.
    fn check(
        origin: Origin,
        row: Option<&str>,
        sql_type: &str,
        name: &str,
        (schema, value): (Schema, Value),
    ) -> String {
        let config = Config::parse("connection.url=x").with_defaults(PostgresSink::SETTINGS).unwrap();
        let (planner, rules) = (Planner::new(&config, &CONFLUENT).unwrap(), Rules::new(&config).unwrap());
        let fields = Type::Struct(vec![Field { name: name.into(), schema: Arc::new(schema) }]);
        let schema = row.map(|row| Arc::new(Schema::new(fields).with_name(row.to_owned())));
        let record = Record::new("t".into(), Data { schema, value: Value::object([(name.into(), value)]) });
        let plan = planner.plan(&record, "t", |_| true).unwrap();
        let columns = [("\"v\"".to_owned(), column(sql_type))].into();
        let table = Destination { columns, origin, unchecked_types: BTreeSet::new() };
        let describe = |change| match change {
            Change::Add { column, sql_type } => format!("add {column} {sql_type}"),
            Change::Relax { column } => format!("relax {column}"),
            Change::Widen { to, .. } => format!("widen to {to}"),
        };
        let changes: Vec<_> = changes(&plan, &table, &rules, true).into_iter().map(describe).collect();
        match rules.parameter(&plan.cells[0], &table.columns["\"v\""]) {
            _ if !changes.is_empty() => changes.join(", "),
            Ok(parameter) => format!("write {}", parameter.text().unwrap_or("null")),
            Err(_) => "refuse".to_owned(),
        }
    }

    fn column(sql_type: &str) -> Column {
        let element = match sql_type.trim_end_matches("[]") {
            "smallint" => Sql::INT2,
            "integer" => Sql::INT4,
            "bigint" => Sql::INT8,
            "real" => Sql::FLOAT4,
            "numeric" => Sql::NUMERIC,
            "boolean" => Sql::BOOL,
            "bytea" => Sql::BYTEA,
            "date" => Sql::DATE,
            "interval" => Sql::INTERVAL,
            "timestamp with time zone" => Sql::TIMESTAMPTZ,
            "uuid" => Sql::UUID,
            "json" => Sql::JSON,
            "text" => Sql::TEXT,
            other => panic!("add {other}"),
        };
        let mut column = Column::new(element.oid(), element.oid(), -1, sql_type.ends_with("[]").into());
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
        (Schema::new(Type::Array(Arc::new(schema))), Value::Array(vec![value, Value::Null]))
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
            ("boolean", text("no"), "widen to text"),
            ("boolean", long(2), "widen to text"),
            ("uuid", text("a"), "widen to text"),
            ("uuid", text("D41D8CD98F00B204E9800998ECF8427E"), "widen to text"),
            ("real", text("1.50"), "widen to text"),
            ("real", text("1.5"), "write 1.5"),
            ("date", text("20260101"), "widen to text"),
            ("interval", text("24 hours"), "widen to text"),
            ("timestamp with time zone", text("2026-01-01T02:00:00+02:00"), "widen to text"),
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
            assert_eq!(check(Origin::Plain, CAPTURED, sql_type, "v", field), kept);
        }
        assert_eq!(check(Origin::Marked, CAPTURED, "json", "v", text("[1,  2]")), "widen to text");
        assert_eq!(check(Origin::Marked, CAPTURED, "integer", "v", long(7)), "write 7");
        assert_eq!(check(Origin::Plain, CAPTURED, "integer", "v", long(7)), "write 7");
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
    fn a_foreign_column_refuses_text_that_it_would_change() {
        for (sql_type, given, is_captured_kept, is_other_kept) in [
            ("integer", "-10115", true, true),
            ("numeric", "0.50", true, true),
            ("boolean", "false", true, true),
            ("interval", "0", true, true),
            ("integer", " 7", false, true),
            ("integer", "1.0", false, true),
            ("numeric", "12E3", false, true),
            ("boolean", "no", false, true),
            ("integer", "01067", false, false),
            ("bigint", "+1555", false, false),
            ("real", "-00.5", false, false),
            ("integer[]", "{1,02}", false, false),
            ("interval", "90", false, false),
        ] {
            let is_kept = |row| check(Origin::Foreign, row, sql_type, "v", text(given)) != "refuse";
            assert_eq!(
                [CAPTURED, DECLARED, None].map(is_kept),
                [is_captured_kept, is_other_kept, is_other_kept],
                "{given}"
            );
        }
    }

    #[test]
    fn a_text_column_gets_the_meaning_of_a_logical_type() {
        let written = |field| check(Origin::Foreign, CAPTURED, "text", "v", field);
        assert_eq!(written(timestamp(1)), "write 1970-01-01T00:00:00.000001");
        assert_eq!(written((Schema::logical(Type::Int32, "io.debezium.time.Date"), Value::Int(1))), "write 1970-01-02");
        let decimal = Value::object([("scale".into(), Value::Int(1)), ("value".into(), Value::Bytes(vec![15].into()))]);
        let schema = Schema::logical(Type::Struct(Vec::new()), "io.debezium.data.VariableScaleDecimal");
        assert_eq!(written((schema, decimal)), "write 1.5");
    }
}
