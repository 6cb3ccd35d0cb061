//! The SQL of a plan. Names are quoted, and values are left to parameters.
//!
//! A generated column cannot take the record's value. So the statement returns whether the two are equal.

use super::destination::Generated;
use super::statement::{Action, Cell, Plan, columns};

impl Plan<'_> {
    /// Selects the row by the first parameters.
    pub(crate) fn condition(&self, needs_zone: impl Fn(usize) -> bool) -> String {
        let equation =
            |(index, cell): (_, &Cell<'_>)| format!("{} = {}", cell.column, parameter(index, needs_zone(index)));
        self.keys().iter().enumerate().map(equation).collect::<Vec<_>>().join(" AND ")
    }

    /// `needs_zone` tells by its index whether a parameter is an instant that the server converts to local time.
    pub(crate) fn sql(&self, action: Action, needs_zone: impl Fn(usize) -> bool) -> String {
        let table = self.table;
        let value = |index| parameter(index, needs_zone(index));
        let assignments = |new: &dyn Fn(usize, &str) -> String| {
            let assignment =
                |(index, Cell { column, .. }): (_, &Cell<'_>)| format!("{column} = {}", new(index, column));
            self.assigned().map(assignment).collect::<Vec<_>>().join(", ")
        };
        let checks: Vec<_> = self.checked(action).map(|(index, cell)| check(cell, &value(index))).collect();
        let checks = checks.join(", ");
        let assigns = self.assigns();
        let statement = match action {
            // `TRUNCATE` would fail for a table that a foreign key refers to, even from an empty table.
            Action::Truncate => format!("DELETE FROM {table}"),
            Action::Delete => format!("DELETE FROM {table} WHERE {}", self.condition(&needs_zone)),
            Action::Update if assigns => {
                let changes = assignments(&|index, _| value(index));
                format!("UPDATE {table} SET {changes} WHERE {}", self.condition(&needs_zone))
            }
            // It only counts and checks the row.
            Action::Update => return format!("SELECT {checks} FROM {table} WHERE {}", self.condition(&needs_zone)),
            Action::Insert => self.insert(value),
            Action::Upsert if assigns => {
                let changes = assignments(&|_, column| format!("EXCLUDED.{column}"));
                format!("{} ON CONFLICT ({}) DO UPDATE SET {changes}", self.insert(value), columns(self.keys()))
            }
            // `DO NOTHING` would return no row, also if it is only the computed part of its key that differs.
            Action::Upsert if let Some(Cell { column, .. }) = self.keys().iter().find(|key| is_computed(key)) => {
                format!(
                    "{} ON CONFLICT ({}) DO UPDATE SET {column} = DEFAULT",
                    self.insert(value),
                    columns(self.keys())
                )
            }
            Action::Upsert => {
                format!("{} ON CONFLICT ({}) DO NOTHING", self.insert(value), columns(self.keys()))
            }
        };
        if checks.is_empty() { statement } else { format!("{statement} RETURNING {checks}") }
    }

    /// The cells for which the statement returns whether the row has their values, with their indexes.
    pub(crate) fn checked(&self, action: Action) -> impl Iterator<Item = (usize, &Cell<'_>)> {
        // The other actions select the row by its key.
        let inserts = matches!(action, Action::Insert | Action::Upsert);
        self.cells.iter().enumerate().filter(move |(index, cell)| match cell.generated {
            Some(Generated::Computed { .. }) => *index >= self.key_count || inserts,
            Some(Generated::Identity) => *index >= self.key_count && matches!(action, Action::Upsert | Action::Update),
            None => false,
        })
    }

    /// Whether there is a column to change in an existing row.
    pub(crate) fn assigns(&self) -> bool {
        self.assigned().next().is_some()
    }

    fn assigned(&self) -> impl Iterator<Item = (usize, &Cell<'_>)> {
        self.cells.iter().enumerate().skip(self.key_count).filter(|(_, cell)| cell.generated.is_none())
    }

    fn insert(&self, value: impl Fn(usize) -> String) -> String {
        let value = |(index, cell): (_, &Cell<'_>)| if is_computed(cell) { "DEFAULT".to_owned() } else { value(index) };
        let values: Vec<_> = self.cells.iter().enumerate().map(value).collect();
        let has_identity = self.cells.iter().any(|cell| cell.generated == Some(Generated::Identity));
        let overriding = if has_identity { " OVERRIDING SYSTEM VALUE" } else { "" };
        format!("INSERT INTO {} ({}){overriding} VALUES ({})", self.table, columns(&self.cells), values.join(", "))
    }
}

const fn is_computed(cell: &Cell<'_>) -> bool {
    matches!(cell.generated, Some(Generated::Computed { .. }))
}

/// Null in a record leaves the value to the table.
fn check(Cell { column, generated, .. }: &Cell<'_>, value: &str) -> String {
    let cast = if *generated == Some(Generated::Computed { has_equality: false }) { "::text" } else { "" };
    format!("{column}{cast} IS NOT DISTINCT FROM coalesce({value}, {column}){cast}")
}

fn parameter(index: usize, needs_zone: bool) -> String {
    format!("${}{}", index + 1, if needs_zone { "::timestamptz::timestamp" } else { "" })
}
