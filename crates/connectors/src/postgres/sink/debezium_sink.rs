//! The sink under the settings of Debezium's JDBC connector.

use vltava_connect_api::table_sink::TableSink;
use vltava_connect_api::{Config, ConfigError, Kind, Properties, Record, Setting, Sink, SinkError};

use super::flavor::DEBEZIUM;
use super::{PostgresSink, moved_rows, parameters, placeholder, statement};
use crate::postgres::connection::{driver, predecessor, settings};

const ONE_CONNECTION: &str = "a task has one connection";
const IN_ORDER: &str = "records are written one by one, in order";
const NO_JAVA: &str = "use a transform such as RegexRouter or ReplaceField";

/// Debezium's names of the settings that the sink knows by another, the current name last.
const RENAMED: [(&str, &str); 4] = [
    ("connection.username", settings::USER.name),
    ("table.name.format", DEBEZIUM.table_format),
    ("database.time_zone", settings::TIME_ZONE.name),
    ("use.time.zone", settings::TIME_ZONE.name),
];

pub struct DebeziumSink(PostgresSink);

impl Sink for DebeziumSink {
    const SETTINGS: &[Setting] = &[
        settings::URL,
        Setting::optional("connection.username", Kind::String, "The database user."),
        settings::PASSWORD,
        Setting::optional(
            DEBEZIUM.table_format,
            Kind::String,
            "The table, with ${topic} or ${source.NAME}. By default, the topic with underscores for its dots.",
        ),
        Setting::optional("table.name.format", Kind::String, "The old name of collection.name.format."),
        statement::INSERT_MODE,
        Setting::with_default(DEBEZIUM.key_mode, Kind::String, "none", "none, kafka, record_key or record_value."),
        Setting::optional(DEBEZIUM.key_fields, Kind::List, "The columns of the primary key."),
        Setting::optional("field.include.list", Kind::List, "The only fields to write, as field or topic:field."),
        Setting::optional("field.exclude.list", Kind::List, "The fields to leave out, as field or topic:field."),
        statement::DELETE,
        statement::TRUNCATE,
        Setting::with_default("schema.evolution", Kind::String, "none", "With basic, tables are created and altered."),
        Setting::with_default("quote.identifiers", Kind::Boolean, "false", "Whether names keep their case."),
        Setting::optional("use.time.zone", Kind::String, "The zone of timestamp columns. By default, UTC."),
        Setting::optional("database.time_zone", Kind::String, "The old name of use.time.zone."),
        Setting::with_default("batch.size", Kind::Long, "500", "The most records in one transaction."),
        Setting::optional("timestamp.fields.list", Kind::List, "The fields whose numbers are times since 1970."),
        parameters::EPOCH_UNIT,
        parameters::COERCION,
        parameters::BYTEA_ENCODING,
        placeholder::SETTING,
        moved_rows::RETENTION,
        super::HIDE_MESSAGES,
        predecessor::SETTING,
        driver::PROPERTIES,
        Setting::unsupported(
            "collection.naming.strategy",
            "io.debezium.sink.naming.DefaultCollectionNamingStrategy",
            NO_JAVA,
        ),
        Setting::unsupported(
            "table.naming.strategy",
            "io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy",
            NO_JAVA,
        ),
        Setting::unsupported(
            "column.naming.strategy",
            "io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy",
            NO_JAVA,
        ),
        Setting::unsupported("collection.table.format", "${table}", "use collection.name.format"),
        Setting::unsupported("cloud.events.schema.name.pattern", "", "the sink does not read CloudEvents"),
        Setting::superseded("connection.provider", ONE_CONNECTION),
        Setting::superseded("connection.pool.min_size", ONE_CONNECTION),
        Setting::superseded("connection.pool.max_size", ONE_CONNECTION),
        Setting::superseded("connection.pool.acquire_increment", ONE_CONNECTION),
        Setting::superseded("connection.pool.timeout", ONE_CONNECTION),
        Setting::superseded("connection.restart.on.errors", settings::BACKOFF.documentation),
        Setting::superseded("flush.max.retries", settings::BACKOFF.documentation),
        Setting::superseded("flush.retry.delay.ms", settings::BACKOFF.documentation),
        Setting::superseded("use.reduction.buffer", IN_ORDER),
        Setting::superseded("keyed.message.batch.mode", IN_ORDER),
        Setting::superseded("dialect.postgres.unnest.insert.enabled", IN_ORDER),
        Setting::superseded("dialect.postgres.postgis.schema", "a value takes the type of its column"),
    ];

    fn new(config: &Config) -> Result<Self, ConfigError> {
        PostgresSink::with_flavor(&translated(config)?, &DEBEZIUM).map(Self)
    }

    async fn start(&mut self) -> anyhow::Result<()> {
        self.0.start().await
    }

    async fn put(&mut self, records: &[Record]) -> Result<(), SinkError> {
        self.0.put(records).await
    }

    fn take_gaps(&mut self) -> Vec<String> {
        self.0.take_gaps()
    }

    fn as_table_sink(&mut self) -> Option<&mut dyn TableSink> {
        self.0.as_table_sink()
    }
}

/// As in Debezium, the settings that only Confluent's sink has stay without effect.
fn translated(config: &Config) -> Result<Config, ConfigError> {
    let evolves = config.choice("schema.evolution", &[("none", false), ("validate-only", false), ("basic", true)])?;
    let derived = [
        (DEBEZIUM.table_format, "${topic}"),
        ("auto.create", if evolves { "true" } else { "false" }),
        ("auto.evolve", if evolves { "true" } else { "false" }),
        (settings::QUOTING.name, if config.flag("quote.identifiers")? { "always" } else { "never" }),
    ];
    let renamed = RENAMED.into_iter().filter_map(|(theirs, ours)| Some((ours, config.get(theirs)?)));
    let unknown: Vec<_> = config.undeclared(DebeziumSink::SETTINGS, &[]).collect();
    let is_handled = |name: &str| {
        let is_superseded = |it: &Setting| it.name == name && it.presence == vltava_connect_api::Presence::Superseded;
        RENAMED.iter().any(|(theirs, _)| *theirs == name) || DebeziumSink::SETTINGS.iter().any(is_superseded)
    };
    let names = config.values().keys().map(String::as_str).filter(|name| !unknown.contains(name) && !is_handled(name));
    let kept = names.filter_map(|name| Some((name, config.get(name)?)));
    let values = derived.into_iter().chain(renamed).chain(kept);
    let mut values: Properties = values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    values.extend(config.get("name").map(|name| ("name".to_owned(), name.to_owned())));
    config.with_values(values).with_defaults(&[settings::DIALECT, settings::TIME_ZONE])
}
