//! The connector as the worker sees it: starts a run, polls it, and passes on the committed offsets.

use std::sync::Arc;

use anyhow::Context as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;
use vltava_connect_api::format::FormatCheck;
use vltava_connect_api::marker::Destinations;
use vltava_connect_api::{Config, ConfigError, KeyCheck, Offsets, Setting, Source, SourceBatch};
use vltava_connect_converters::{self as converter, Converter};

use super::machine::offset::Offset;
use super::machine::signal::Signal;
use super::machine::start::SnapshotMode;
use super::machine::stored;
use super::postgres::monitor;
use super::postgres::run::{KeyChecks, Run};
use super::postgres::session::{Database, POLL_TIMEOUT, partition, to_offsets};
use super::postgres::start::{self, Started};
use super::records::events::Events;
use super::records::options::Options;
use super::settings::SETTINGS;
use super::withholding::Remembered;
use super::withholding::rules::Rules;

const REPLACES_NULLS: &str = "value.converter.replace.null.with.default";

const SIGNAL_FIELD: &str = "vltava_signal";
const ACKNOWLEDGEMENT_FIELD: &str = "vltava_acknowledged";

pub struct ChangeSource {
    config: Config,
    worker: Config,
    is_exactly_once: bool,
    key_checks: KeyChecks,
    format_check: Option<FormatCheck>,
    destinations: Option<Arc<dyn Destinations>>,
    prefix: String,
    state: State,
    requests: Requests,
}

/// The requests that `vltava connect` has left among the offsets, each in a source partition of its own. So the
/// command never writes the connector's offset, which a stopping task might still advance.
#[derive(Default)]
struct Requests {
    signals: Vec<Signal>,
    clears_gaps: bool,
    /// For a connector whose own offset has no memory of withheld names.
    remembered: Option<Remembered>,
    was_reset: bool,
    partitions: Vec<Value>,
    /// Whether the connector's committed offset has the signals, so that the partitions can be deleted.
    is_taken: bool,
}

enum State {
    /// With the stored offset.
    New(Option<Box<Offset>>),
    Starting(Starting),
    Running(Box<Run>),
    /// The last batch has withdrawn a warning, which an error cannot do.
    Failed(anyhow::Error),
}

/// A start can take as long as the database's oldest transaction, so polls return meanwhile.
struct Starting {
    outcome: BoxFuture<'static, anyhow::Result<(Started, SourceBatch)>>,
    /// What it waits for, and what the status says about that.
    wait: watch::Receiver<Option<String>>,
    shown: Option<String>,
}

impl Source for ChangeSource {
    const SETTINGS: &[Setting] = SETTINGS;

    fn new(config: &Config) -> Result<Self, ConfigError> {
        let options = Options::new(config)?;
        Database::new(config, &options)?;
        let worker = Config::new([(converter::HEADER.to_owned(), converter::SIMPLE_HEADER.to_owned())].into());
        Converter::new(converter::HEADER, config, &worker)?;
        let prefix = options.naming.prefix;
        let state = State::New(None);
        let requests = Requests::default();
        Ok(Self {
            config: config.clone(),
            worker,
            is_exactly_once: false,
            key_checks: KeyChecks::default(),
            format_check: None,
            destinations: None,
            prefix,
            state,
            requests,
        })
    }

    fn attach(&mut self, worker: &Config, is_exactly_once: bool) {
        (self.worker, self.is_exactly_once) = (worker.clone(), is_exactly_once);
    }

    fn attach_key_check(&mut self, check: KeyCheck) {
        self.key_checks.schema = Some(check);
    }

    fn attach_key_bytes_check(&mut self, check: KeyCheck) {
        self.key_checks.bytes = Some(check);
    }

    fn attach_format_check(&mut self, check: FormatCheck) {
        self.format_check = Some(check);
    }

    fn attach_destinations(&mut self, destinations: Arc<dyn Destinations>) {
        self.destinations = Some(destinations);
    }

    fn retained_wal(&self) -> Option<BoxStream<'static, Option<u64>>> {
        let options =
            Options::new(&self.config).ok().filter(|it| it.policy.snapshot_mode != SnapshotMode::InitialOnly)?;
        let Database { endpoint, slot, .. } = Database::new(&self.config, &options).ok()?;
        Some(monitor::retained_wal(endpoint, &slot.name))
    }

    fn resume(&mut self, offsets: &Offsets) -> anyhow::Result<()> {
        let mut own = offsets.get(&partition(&self.prefix)).cloned();
        self.requests = Requests { remembered: Remembered::newest(offsets), ..Requests::default() };
        for (partition, request) in offsets.iter() {
            if partition.get(SIGNAL_FIELD).is_some() {
                self.requests.signals.extend(stored::decode_request(request)?);
            } else if partition.get(ACKNOWLEDGEMENT_FIELD).is_some() {
                // It clears only the gaps that the command has seen.
                let gaps = own.as_mut().and_then(|offset| offset.get_mut("vltava_gaps"));
                gaps.filter(|gaps| **gaps == request["gaps"]).map(Value::take);
                self.requests.clears_gaps = true;
            } else if *partition == self.reset_partition() {
                self.requests.was_reset = true;
            } else if *partition != Remembered::partition() {
                continue;
            }
            self.requests.partitions.push(partition.clone());
        }
        self.state = State::New(own.as_ref().map(stored::decode).transpose()?.map(Box::new));
        Ok(())
    }

    /// Without the memory, the next snapshot would publish the withheld columns that were renamed. And only a
    /// connector that knows the topics' records for its own may remove their rows.
    fn kept_at_reset(&self, offsets: &Offsets) -> Offsets {
        let mut kept = offsets.only(self.reset_partition());
        if offsets.get(&partition(&self.prefix)).is_some() {
            kept.insert(self.reset_partition(), json!({"was_reset": true}));
        }
        if Rules::new(&self.config).is_ok_and(|rules| !rules.is_empty())
            && let Some(memory) = Remembered::newest(offsets)
        {
            kept.insert(Remembered::partition(), json!(memory));
        }
        kept
    }

    async fn poll(&mut self) -> anyhow::Result<SourceBatch> {
        let mut batch = SourceBatch::default();
        match &mut self.state {
            State::New(stored) => {
                let stored = stored.take().map(|offset| *offset);
                if let Some(gaps) = stored.as_ref().and_then(|offset| offset.gaps.as_ref()) {
                    batch.recall_gaps(gaps.count, gaps.last_time_ms, gaps.with_earlier(&gaps.last));
                } else if self.requests.clears_gaps || self.requests.was_reset {
                    batch.withdraw_gaps();
                }
                self.state = State::Starting(self.start(stored)?);
            }
            State::Starting(starting) => match starting.poll(&mut batch).await {
                None => {}
                Some(Ok(Started::Running(run))) => self.state = State::Running(run),
                Some(Ok(Started::Lost(offset))) => return Ok(self.record_loss(offset, batch)),
                Some(Err(error)) => self.state = State::Failed(error),
            },
            State::Running(run) => {
                if let Err(error) = run.poll(&mut batch).await {
                    let offset = run.session.machine.offset().clone();
                    if offset.loss.is_none() {
                        return Err(error);
                    }
                    return Ok(self.record_loss(Box::new(offset), SourceBatch::default()));
                }
            }
            State::Failed(error) => return Err(std::mem::replace(error, anyhow::anyhow!("the start has failed"))),
        }
        if let State::Running(run) = &mut self.state {
            run.report(&mut batch, &self.key_checks).await;
        }
        if (self.requests.is_taken || self.requests.signals.is_empty()) && !batch.offsets.is_empty() {
            let partitions = std::mem::take(&mut self.requests).partitions;
            batch.needs_commit |= !partitions.is_empty();
            partitions.into_iter().for_each(|partition| batch.offsets.insert(partition, Value::Null));
        }
        Ok(batch)
    }

    fn on_commit(&mut self, offsets: &Offsets) {
        if let (State::Running(run), Some(offset)) = (&mut self.state, offsets.get(&partition(&self.prefix))) {
            run.committed = stored::decode_end(offset).expect("this run has written the offset");
            self.requests.is_taken = true;
        }
    }

    fn on_stop(&mut self, committed: &Offsets) -> Offsets {
        let State::Running(run) = &self.state else { return Offsets::default() };
        let latest = committed.get(&partition(&self.prefix)).and_then(|offset| stored::decode(offset).ok());
        let last = latest.and_then(|latest| run.session.machine.last_offset(latest));
        last.map(|offset| to_offsets(&offset, &self.prefix)).unwrap_or_default()
    }
}

impl ChangeSource {
    fn start(&self, stored: Option<Offset>) -> anyhow::Result<Starting> {
        let mut options = Options::new(&self.config)?;
        options.policy.is_exactly_once = self.is_exactly_once;
        let converters = if self.config.get(converter::VALUE).is_some() { &self.config } else { &self.worker };
        options.replaces_nulls = converters.flag(REPLACES_NULLS).ok();
        let database = Database::new(&self.config, &options)?;
        let header_converter = Converter::new(converter::HEADER, &self.config, &self.worker)?;
        let check = self.format_check.clone();
        let (waits, wait) = watch::channel(None);
        let signals = self.requests.signals.clone();
        let destinations = self.destinations.clone().context("the source is not attached to a worker")?;
        let remembered = self.requests.remembered.clone();
        let was_reset = self.requests.was_reset;
        let outcome = async move {
            options.modes.format = start::choose_format(&database, &options, stored.as_ref(), check.as_ref()).await?;
            let options = Arc::new(options);
            let events = Events::new(Arc::clone(&options), header_converter)?;
            let mut batch = SourceBatch::default();
            let request =
                start::Request { options, database, events, destinations, signals, remembered, was_reset, waits };
            Ok((request.start(stored, &mut batch).await?, batch))
        };
        Ok(Starting { outcome: outcome.boxed(), wait, shown: None })
    }

    /// The source partition that a reset leaves, until the connector commits an offset.
    fn reset_partition(&self) -> Value {
        json!({"vltava_reset": self.prefix})
    }

    /// Commits an offset that records a loss. The next poll starts from it, and so fails or takes a new snapshot.
    fn record_loss(&mut self, offset: Box<Offset>, mut batch: SourceBatch) -> SourceBatch {
        (batch.offsets, batch.needs_commit) = (to_offsets(&offset, &self.prefix), true);
        self.state = State::New(Some(offset));
        batch
    }
}

impl Starting {
    /// `None` while the start goes on.
    async fn poll(&mut self, batch: &mut SourceBatch) -> Option<anyhow::Result<Started>> {
        let outcome = timeout(POLL_TIMEOUT, &mut self.outcome).await.ok();
        let wait = self.wait.borrow().clone().filter(|_| outcome.is_none());
        let outcome = outcome.map(|outcome| {
            let (started, first) = outcome?;
            *batch = first;
            Ok(started)
        });
        if wait != self.shown {
            wait.iter().for_each(|warning| batch.warn(warning));
            std::mem::replace(&mut self.shown, wait).into_iter().for_each(|warning| batch.withdraw_warning(warning));
        }
        outcome
    }
}
