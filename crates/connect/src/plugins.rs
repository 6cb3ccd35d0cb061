//! The connector classes that a worker knows.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use vltava_connect_api::format::FormatCheck;
use vltava_connect_api::marker::Destinations;
use vltava_connect_api::redelivery::Recoverable;
use vltava_connect_api::table_sink::TableSink;
use vltava_connect_api::{
    Config, ConfigError, JAVA_WORKERS, KeyCheck, Offsets, Record, Setting, Sink, SinkError, Source, SourceBatch,
};
use vltava_connectors::{ChangeSource, DebeziumSink, FileSink, FileSource, PostgresSink, PostgresSource};

/// Connector classes by name. As in Kafka, `a.b.XConnector` is also found as `XConnector` and as `X`.
#[derive(Default)]
pub struct Plugins {
    plugins: Vec<Plugin>,
}

pub(crate) struct Plugin {
    pub(crate) class: &'static str,
    pub(crate) settings: &'static [Setting],
    pub(crate) factory: Factory,
}

type Create<T> = fn(&Config) -> Result<Box<T>, ConfigError>;

#[derive(Clone, Copy)]
pub(crate) enum Factory {
    Source(Create<dyn AnySource>),
    Sink(Create<dyn AnySink>),
}

impl Plugins {
    /// The file and PostgreSQL connectors, under the names of the Java connectors whose settings they take.
    #[must_use]
    pub fn built_in() -> Self {
        Self::default()
            .with_source::<FileSource>("org.apache.kafka.connect.file.FileStreamSourceConnector")
            .with_sink::<FileSink>("org.apache.kafka.connect.file.FileStreamSinkConnector")
            .with_source::<PostgresSource>("io.confluent.connect.jdbc.JdbcSourceConnector")
            .with_sink::<PostgresSink>("io.confluent.connect.jdbc.JdbcSinkConnector")
            .with_source::<ChangeSource>("io.debezium.connector.postgresql.PostgresConnector")
            .with_sink::<DebeziumSink>("io.debezium.connector.jdbc.JdbcSinkConnector")
    }

    #[must_use]
    pub fn with_source<S: Source>(mut self, class: &'static str) -> Self {
        let factory = Factory::Source(|config| Ok(Box::new(S::new(config)?)));
        self.plugins.push(Plugin { class, settings: S::SETTINGS, factory });
        self
    }

    #[must_use]
    pub fn with_sink<S: Sink>(mut self, class: &'static str) -> Self {
        let factory = Factory::Sink(|config| Ok(Box::new(S::new(config)?)));
        self.plugins.push(Plugin { class, settings: S::SETTINGS, factory });
        self
    }

    /// A sentence that lists the classes.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut names = Vec::new();
        for Plugin { class, .. } in self.iter() {
            // A short name finds the first class that has it.
            names.push(if names.contains(&short_name(class)) { class } else { short_name(class) });
        }
        format!("The available connectors are {}.", names.join(", "))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Plugin> {
        self.plugins.iter()
    }

    pub(crate) fn find(&self, class: &str) -> Result<&Plugin, ConfigError> {
        let is_match = |plugin: &&Plugin| {
            plugin.class == class || short_name(plugin.class) == class.strip_suffix("Connector").unwrap_or(class)
        };
        self.iter().find(is_match).ok_or_else(|| {
            ConfigError::new(
                "connector.class",
                format!("Unknown connector.class {class}. {} {JAVA_WORKERS}", self.describe()),
            )
        })
    }
}

impl Plugin {
    pub(crate) const fn is_source(&self) -> bool {
        matches!(self.factory, Factory::Source(_))
    }

    pub(crate) const fn type_name(&self) -> &'static str {
        if self.is_source() { "source" } else { "sink" }
    }
}

fn short_name(class: &str) -> &str {
    let simple = class.rsplit('.').next().unwrap_or(class);
    simple.strip_suffix("Connector").unwrap_or(simple)
}

/// [`Source`] as a trait object.
pub(crate) trait AnySource: Send {
    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()>;
    fn poll(&mut self) -> BoxFuture<'_, anyhow::Result<SourceBatch>>;
    fn attach(&mut self, worker: &Config, is_exactly_once: bool, key_check: KeyCheck, key_bytes_check: KeyCheck);
    fn attach_format_check(&mut self, check: FormatCheck);
    fn attach_destinations(&mut self, destinations: Arc<dyn Destinations>);
    fn kept_at_reset(&self, offsets: &Offsets) -> Offsets;
    fn on_commit(&mut self, offsets: &Offsets);
    fn on_stop(&mut self, committed: &Offsets) -> Offsets;
    fn retained_wal(&self) -> Option<BoxStream<'static, Option<u64>>>;
}

impl<S: Source> AnySource for S {
    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        Source::resume(self, offsets)
    }

    fn poll(&mut self) -> BoxFuture<'_, anyhow::Result<SourceBatch>> {
        Box::pin(Source::poll(self))
    }

    fn attach(&mut self, worker: &Config, is_exactly_once: bool, key_check: KeyCheck, key_bytes_check: KeyCheck) {
        Source::attach(self, worker, is_exactly_once);
        Source::attach_key_check(self, key_check);
        Source::attach_key_bytes_check(self, key_bytes_check);
    }

    fn attach_format_check(&mut self, check: FormatCheck) {
        Source::attach_format_check(self, check);
    }

    fn attach_destinations(&mut self, destinations: Arc<dyn Destinations>) {
        Source::attach_destinations(self, destinations);
    }

    fn kept_at_reset(&self, offsets: &Offsets) -> Offsets {
        Source::kept_at_reset(self, offsets)
    }

    fn on_commit(&mut self, offsets: &Offsets) {
        Source::on_commit(self, offsets);
    }

    fn on_stop(&mut self, committed: &Offsets) -> Offsets {
        Source::on_stop(self, committed)
    }

    fn retained_wal(&self) -> Option<BoxStream<'static, Option<u64>>> {
        Source::retained_wal(self)
    }
}

/// [`Sink`] as a trait object.
pub(crate) trait AnySink: Send {
    fn start(&mut self) -> BoxFuture<'_, anyhow::Result<()>>;
    fn put<'a>(&'a mut self, records: &'a [Record]) -> BoxFuture<'a, Result<(), SinkError>>;
    fn flush(&mut self) -> BoxFuture<'_, anyhow::Result<()>>;
    fn take_gaps(&mut self) -> Vec<String>;
    fn as_recoverable(&mut self) -> Option<&mut dyn Recoverable>;
    fn as_table_sink(&mut self) -> Option<&mut dyn TableSink>;
}

impl<S: Sink> AnySink for S {
    fn start(&mut self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(Sink::start(self))
    }

    fn put<'a>(&'a mut self, records: &'a [Record]) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(Sink::put(self, records))
    }

    fn flush(&mut self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(Sink::flush(self))
    }

    fn take_gaps(&mut self) -> Vec<String> {
        Sink::take_gaps(self)
    }

    fn as_recoverable(&mut self) -> Option<&mut dyn Recoverable> {
        Sink::as_recoverable(self)
    }

    fn as_table_sink(&mut self) -> Option<&mut dyn TableSink> {
        Sink::as_table_sink(self)
    }
}
