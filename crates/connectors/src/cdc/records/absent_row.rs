//! A row that its table does not have. A marker takes its key, because a compacted topic refuses a record without one,
//! and because a schema registry and the topic's readers expect the schema of the table's keys.

use super::row::Cell;
use super::table::Table;

/// `None` unless a column of the key has a type with a value that is practically never used.
pub(super) fn absent_row(table: &Table) -> Option<Vec<Cell<'static>>> {
    let definition = &table.definition;
    let mut row = vec![Cell::Absent; definition.columns.len()];
    for position in table.key_names().filter_map(|name| definition.position(name)) {
        let mut sql_type = definition.types.get(&definition.columns[position].type_oid)?;
        while let Some(base) = sql_type.base {
            sql_type = definition.types.get(&base)?;
        }
        row[position] = unused_value(&sql_type.name).map_or(Cell::Absent, Cell::Text);
    }
    let has_unused_value = row.iter().any(|cell| *cell != Cell::Absent);
    (has_unused_value && !table.lacks_key(&row)).then_some(row)
}

fn unused_value(type_name: &str) -> Option<&'static str> {
    Some(match type_name {
        "int2" => "-32768",
        "int4" | "int8" | "numeric" => "-2147483648",
        "text" | "varchar" | "bpchar" | "citext" => "__vltava_marker",
        "uuid" => "766c7461-7661-4d61-926b-657200000000",
        "bytea" => r"\x5f5f766c746176615f6d61726b6572",
        "date" => "1700-01-02",
        "timestamp" => "1700-01-02 03:04:05",
        "timestamptz" => "1700-01-02 03:04:05+00",
        _ => return None,
    })
}
