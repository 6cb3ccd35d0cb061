//! The description of a computation: its sources, its stores and the topics that it writes.

use std::sync::Arc;

use parking_lot::Mutex;
use vltava_client::ConsumerRecord;
use vltava_schema::wire::Part;

use crate::codec::decode_field;
use crate::error::registry_failure;
use crate::failure::ErrorHandler;
use crate::plan::Plan;
use crate::stream::Outlet;
use crate::task::Task;
use crate::{Application, Codec, CodecError, Error, ErrorAction, Failure, Result, Settings, Stream, Table};

/// Sums of an event time and a few durations cannot overflow.
pub(crate) const MAX_EVENT_TIME: i64 = i64::MAX / 4;

/// A computation from input topics to output topics and tables.
///
/// Its streams and tables add to it until it starts. Adding to it later panics.
pub struct Topology {
    /// `None` once it has started.
    graph: Arc<Mutex<Option<Graph>>>,
}

pub(crate) type SourceId = usize;
pub(crate) type StoreId = usize;
pub(crate) type TopicIndex = usize;

#[derive(Default)]
pub(crate) struct Graph {
    pub(crate) topics: Vec<Topic>,
    pub(crate) sources: Vec<Source>,
    pub(crate) stores: Vec<StoreSpec>,
    /// Sources whose records meet in a merge or a join.
    pub(crate) links: Vec<(SourceId, SourceId)>,
    /// A source of the sub-topology that writes a topic, and that topic.
    pub(crate) sinks: Vec<(SourceId, TopicIndex)>,
    /// Stores that no processor uses yet, and so have no source.
    pub(crate) unconnected_stores: Vec<StoreId>,
    pub(crate) error_handler: Option<ErrorHandler>,
    /// Reported at the start, so that building needs no error handling.
    pub(crate) problems: Vec<String>,
}

#[derive(PartialEq, Eq)]
pub(crate) enum Topic {
    External(String),
    /// Its name without the application id and the suffix.
    Repartition(String),
}

type Process = Box<dyn Fn(&mut Task, &ConsumerRecord) -> Result<()> + Send + Sync>;
type EventTime = Box<dyn Fn(&ConsumerRecord) -> i64 + Send + Sync>;
type Expire = Box<dyn Fn(&mut Task, &Plan, StoreId) -> Result<()> + Send + Sync>;
type Horizon = Box<dyn Fn(i64) -> i64 + Send + Sync>;
type Extractor<K, V> = Arc<dyn Fn(&K, &V) -> i64 + Send + Sync>;

pub(crate) struct Source {
    pub(crate) topic: TopicIndex,
    /// For a repartition topic, a source of the sub-topology that writes it.
    pub(crate) upstream: Option<SourceId>,
    pub(crate) process: Process,
    pub(crate) event_time: EventTime,
}

pub(crate) struct StoreSpec {
    pub(crate) name: String,
    /// A source of its sub-topology.
    pub(crate) source: SourceId,
    pub(crate) expiry: Option<Expiry>,
}

pub(crate) struct Expiry {
    pub(crate) idle_timeout: Option<i64>,
    /// Whether the store's stream time is the wall clock.
    pub(crate) follows_wall_clock: bool,
    /// The highest stream time at which a record with the given event time still has all its results.
    pub(crate) horizon: Option<Horizon>,
    pub(crate) run: Expire,
}

impl StoreSpec {
    /// Whether it belongs to windows or a windowed join, for which a record can be late.
    pub(crate) fn is_windowed(&self) -> bool {
        self.expiry.as_ref().is_some_and(|expiry| expiry.horizon.is_some())
    }
}

impl Expiry {
    pub(crate) fn new(run: impl Fn(&mut Task, &Plan, StoreId) -> Result<()> + Send + Sync + 'static) -> Self {
        Self { idle_timeout: None, follows_wall_clock: false, horizon: None, run: Box::new(run) }
    }
}

impl Default for Topology {
    fn default() -> Self {
        Self::new()
    }
}

impl Topology {
    #[must_use]
    pub fn new() -> Self {
        Self { graph: Arc::new(Mutex::new(Some(Graph::default()))) }
    }

    /// The records of a topic. Their timestamps are their event times.
    #[must_use]
    pub fn stream<K: Codec, V: Codec>(&self, topic: &str) -> Stream<K, V> {
        self.add_source(Topic::External(topic.to_owned()), None, None)
    }

    /// The records of a topic, with event times from their content, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn stream_with_time<K: Codec, V: Codec>(
        &self,
        topic: &str,
        event_time: impl Fn(&K, &V) -> i64 + Send + Sync + 'static,
    ) -> Stream<K, V> {
        self.add_source(Topic::External(topic.to_owned()), None, Some(Arc::new(event_time)))
    }

    /// The latest value of each key of a topic. A null value deletes its key. The store has the topic's name.
    #[must_use]
    pub fn table<K: Codec, V: Codec>(&self, topic: &str) -> Table<K, V> {
        self.stream::<K, Option<V>>(topic).to_table(topic)
    }

    /// Decides what happens to a record that cannot be processed. Its changes of state and its output are undone first.
    /// Without a handler, the action is [`ErrorAction::DeadLetter`]. A later call replaces the handler.
    pub fn on_error(&self, handler: impl Fn(&Failure<'_>) -> ErrorAction + Send + Sync + 'static) {
        self.edit(|graph| graph.error_handler = Some(Box::new(handler)));
    }

    /// Starts an instance on threads of its own. It needs `application.id` and `bootstrap.servers`.
    pub fn start(self, settings: Settings) -> Result<Application> {
        Application::start(self, settings)
    }

    /// Runs an instance until it fails, or until SIGINT or SIGTERM, on which it commits and leaves its group.
    pub async fn run(self, settings: Settings) -> Result<()> {
        self.start(settings)?.run_until_signal().await
    }

    pub(crate) fn share(&self) -> Self {
        Self { graph: Arc::clone(&self.graph) }
    }

    /// Differs from that of every other topology that exists.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.graph).addr()
    }

    pub(crate) fn assert_same(&self, other: &Self) {
        assert!(Arc::ptr_eq(&self.graph, &other.graph), "the stream or table belongs to another topology");
    }

    pub(crate) fn edit<R>(&self, edit: impl FnOnce(&mut Graph) -> R) -> R {
        edit(self.graph.lock().as_mut().expect("a topology cannot change after its start"))
    }

    pub(crate) fn finish(&self) -> Graph {
        self.graph.lock().take().expect("starting consumes the topology")
    }

    pub(crate) fn add_source<K: Codec, V: Codec>(
        &self,
        topic: Topic,
        upstream: Option<SourceId>,
        extractor: Option<Extractor<K, V>>,
    ) -> Stream<K, V> {
        // A repartition topic has no subject of its own.
        let is_external = upstream.is_none();
        let event_time: EventTime = match extractor.clone() {
            None => Box::new(|record| record.timestamp.0),
            // An undecodable record comes first, and is reported when it is processed.
            Some(extractor) => {
                Box::new(move |record| decode(record, is_external, Some(&extractor)).map_or(-1, |(_, _, time)| time))
            }
        };
        let outlet = Outlet::new();
        let downstream = Arc::clone(&outlet);
        let process: Process = Box::new(move |task, record| {
            let (key, value, time) =
                decode(record, is_external, extractor.as_ref()).map_err(|cause| Error::Decode {
                    topic: record.topic.to_string(),
                    partition: record.partition,
                    offset: record.offset.0,
                    cause,
                })?;
            downstream.forward(task, key, value, time)
        });
        let source = self.edit(|graph| {
            let topic = graph.topic(topic);
            graph.sources.push(Source { topic, upstream, process, event_time });
            graph.sources.len() - 1
        });
        Stream { topology: self.share(), source, is_rekeyed: false, outlet }
    }
}

impl Graph {
    pub(crate) fn topic(&mut self, topic: Topic) -> TopicIndex {
        self.topics.iter().position(|known| *known == topic).unwrap_or_else(|| {
            self.topics.push(topic);
            self.topics.len() - 1
        })
    }

    pub(crate) fn add_store(&mut self, name: &str, source: SourceId, expiry: Option<Expiry>) -> StoreId {
        self.stores.push(StoreSpec { name: name.to_owned(), source, expiry });
        self.stores.len() - 1
    }

    pub(crate) fn add_unconnected_store(&mut self, name: &str) -> StoreId {
        let store = self.add_store(name, SourceId::MAX, None);
        self.unconnected_stores.push(store);
        store
    }

    /// Puts a store and a source into one sub-topology.
    pub(crate) fn connect_store(&mut self, store: StoreId, source: SourceId) {
        match self.unconnected_stores.iter().position(|unconnected| *unconnected == store) {
            Some(index) => self.stores[self.unconnected_stores.remove(index)].source = source,
            None => self.links.push((self.stores[store].source, source)),
        }
    }

    /// Notes that the sub-topology of `source` writes to a topic.
    pub(crate) fn add_sink(&mut self, source: SourceId, topic: Topic) -> TopicIndex {
        let topic = self.topic(topic);
        self.sinks.push((source, topic));
        topic
    }
}

fn decode<K: Codec, V: Codec>(
    record: &ConsumerRecord,
    is_external: bool,
    extractor: Option<&Extractor<K, V>>,
) -> Result<(K, V, i64), CodecError> {
    let key = decode_part(record, is_external, Part::Key, record.key.as_deref())?;
    let value = decode_part(record, is_external, Part::Value, record.value.as_deref())?;
    let time = extractor.map_or(record.timestamp.0, |extractor| extractor(&key, &value));
    if !(0..=MAX_EVENT_TIME).contains(&time) {
        return Err(format!("invalid event time {time}").into());
    }
    Ok((key, value, time))
}

fn decode_part<T: Codec>(
    record: &ConsumerRecord,
    is_external: bool,
    part: Part,
    bytes: Option<&[u8]>,
) -> Result<T, CodecError> {
    let header = || record.headers.iter().rfind(|header| header.key == part.header())?.value.as_deref();
    let framed = T::NAMES_SCHEMA.then(header).flatten().zip(bytes).map(|(frame, payload)| [frame, payload].concat());
    let decoded = match framed.as_deref().or(bytes) {
        Some(bytes) if T::NAMES_SCHEMA && is_external => T::decode_for_subject(bytes, &part.subject(&record.topic)),
        bytes => decode_field(bytes),
    };
    decoded.map_err(|cause| match registry_failure(&*cause) {
        Some(_) => cause,
        None => format!("invalid {}: {cause}", part.name()).into(),
    })
}
