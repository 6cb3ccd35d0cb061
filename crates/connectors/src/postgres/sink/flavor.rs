//! What differs between Confluent's JDBC sink and Debezium's, whose settings the one sink takes.

/// The names of a class's settings, which messages use too, and its rules.
pub(crate) struct Flavor {
    pub(crate) table_format: &'static str,
    pub(crate) key_mode: &'static str,
    pub(crate) key_fields: &'static str,
    /// The settings, with their values, that create tables and that add columns.
    pub(crate) to_create: &'static str,
    pub(crate) to_evolve: &'static str,
    /// Debezium's sink makes underscores of a topic's dots, takes `${source.NAME}` in a table's name, applies every
    /// envelope, and skips the deletes that it does not apply.
    pub(crate) is_debezium: bool,
}

pub(crate) const CONFLUENT: Flavor = Flavor {
    table_format: "table.name.format",
    key_mode: "pk.mode",
    key_fields: "pk.fields",
    to_create: "auto.create=true",
    to_evolve: "auto.evolve=true",
    is_debezium: false,
};

pub(crate) const DEBEZIUM: Flavor = Flavor {
    table_format: "collection.name.format",
    key_mode: "primary.key.mode",
    key_fields: "primary.key.fields",
    to_create: "schema.evolution=basic",
    to_evolve: "schema.evolution=basic",
    is_debezium: true,
};

impl Flavor {
    /// Ends the message of an error about a table whose name has dots.
    pub(crate) const fn dots_advice(&self) -> &'static str {
        if self.is_debezium {
            return "";
        }
        r#"; if a topic's dots belong to the table's name, write "${topic}" with the quotes in table.name.format"#
    }
}
