//! What happens to a record that cannot be processed.
//!
//! The work for one input record, closed window or timer is an attempt. A failed attempt is rolled back, so it leaves
//! no state and no output. Then the instance stops, or the record becomes a dead letter, or it is skipped and counted.

use bytes::Bytes;
use vltava_client::{ConsumerRecord, log_warning};

use crate::plan::Plan;
use crate::task::{Output, Task};
use crate::topology::{StoreId, TopicIndex};
use crate::{Error, Headers, Result};

/// An error's text can quote a whole record.
const MAX_MESSAGE_BYTES: usize = 1000;

/// A record that could not be processed, for the handler of [`Topology::on_error`](crate::Topology::on_error).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Failure<'a> {
    /// [`Error::Decode`], [`Error::Operator`], [`Error::Encode`], [`Error::Unwritable`], [`Error::Partitioner`] or
    /// [`Error::StoredState`].
    pub error: &'a Error,
    /// An input or repartition topic. For a closed window or a timer, the changelog topic of its store.
    pub topic: &'a str,
    pub partition: i32,
    /// `None` for a closed window or a timer.
    pub offset: Option<i64>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a Headers,
}

/// What to do with a record that could not be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorAction {
    /// Stop the instance. A restart tries the record again.
    Stop,
    /// Write the record to the dead-letter topic and continue. Stop if there is no such topic.
    DeadLetter,
    /// Drop the record and continue. It is logged, and counted in [`Metrics`](crate::Metrics).
    Skip,
}

pub(crate) type ErrorHandler = Box<dyn Fn(&Failure<'_>) -> ErrorAction + Send + Sync>;

/// The record that an attempt works on. It is built only if something goes wrong.
pub(crate) struct Origin {
    topic: String,
    offset: Option<i64>,
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Headers,
}

/// Records that did not reach their results.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) count: u64,
    /// The position of the first one, and the cause.
    pub(crate) first: Option<String>,
}

impl Task {
    /// Does all of `work` or none of it, unless the state file fails.
    pub(crate) fn attempt(
        &mut self,
        plan: &Plan,
        work: impl FnOnce(&mut Self) -> Result<()>,
        origin: impl Fn() -> Origin,
    ) -> Result<()> {
        let outputs = self.output.len();
        let late = self.late.count;
        self.set_savepoint();
        let guard = PanicReport(&origin, self.partition);
        let outcome = work(self).and_then(|()| self.check_writes(plan, outputs));
        std::mem::forget(guard);
        match outcome {
            Ok(()) if self.late.count == late => Ok(()),
            Ok(()) => {
                self.on_late(plan, origin);
                Ok(())
            }
            Err(error) => {
                self.stores_mut().for_each(|(_, store)| store.roll_back());
                self.output.truncate(outputs);
                self.late.count = late;
                let error = error.registry_failure().map_or(error, |cause| Error::SchemaRegistry(cause.into()));
                if error.is_caused_by_record() { self.on_failure(plan, error, origin()) } else { Err(error) }
            }
        }
    }

    fn check_writes(&self, plan: &Plan, first_output: usize) -> Result<()> {
        for Output { topic, time, key, value, headers, .. } in &self.output[first_output..] {
            let limits = &plan.topic_limits[*topic];
            let checked = limits.check_record(key.as_deref(), value.as_deref(), headers);
            checked
                .and_then(|()| time.map_or(Ok(()), |time| limits.check_time(time, self.now)))
                .map_err(|reason| Error::Unwritable { topic: plan.topics[*topic].clone(), reason })?;
        }
        for &id in &self.owned {
            let (Some(store), limits) = (self.find_store(id), &plan.changelog_limits[id]) else { continue };
            if limits.always_fits(store.largest_change()) {
                continue;
            }
            let checked =
                store.changes_since_savepoint().try_for_each(|(key, value)| limits.check_record(Some(key), value, &[]));
            checked.map_err(|reason| Error::Unwritable { topic: plan.changelogs[id].clone(), reason })?;
        }
        Ok(())
    }

    #[cold]
    fn on_failure(&mut self, plan: &Plan, error: Error, origin: Origin) -> Result<()> {
        let partition = self.partition;
        let failure = Failure {
            error: &error,
            topic: &origin.topic,
            partition,
            offset: origin.offset,
            key: origin.key.as_deref(),
            value: origin.value.as_deref(),
            headers: &origin.headers,
        };
        let action = plan.error_handler.as_ref().map_or(ErrorAction::DeadLetter, |handler| handler(&failure));
        let message = shorten(match &error {
            Error::Decode { cause, .. } => cause.to_string(),
            error => error.to_string(),
        });
        let describe = || format!("{}: {message}", origin.position(partition));
        match (action, plan.dead_letter_topic) {
            (ErrorAction::Skip, _) => self.skipped.add(describe),
            (ErrorAction::DeadLetter, Some(topic)) => self.write_dead_letter(plan, topic, &origin, &message),
            (ErrorAction::Stop | ErrorAction::DeadLetter, _) => {
                return Err(match (error, origin.offset) {
                    (error @ Error::Decode { .. }, _) => error,
                    // Applications match on these variants, which have no field for a position.
                    (error @ (Error::Encode(_) | Error::Partitioner { .. } | Error::StoredState(_)), _) => {
                        let advice = match (&error, plan.dead_letter_topic) {
                            (Error::Encode(_), None) => {
                                "; to set such records aside, set errors.dead.letter.queue.topic.name"
                            }
                            _ => "",
                        };
                        log_warning(format_args!("stopping at {}{advice}", describe()));
                        error
                    }
                    (error, Some(offset)) => {
                        Error::Record { topic: origin.topic, partition, offset, cause: error.into() }
                    }
                    (error, None) => Error::Expiry { entry: origin.position(partition), cause: error.into() },
                });
            }
        }
        Ok(())
    }

    #[cold]
    fn on_late(&mut self, plan: &Plan, origin: impl Fn() -> Origin) {
        let (store, time, stream_time) = self.last_late;
        let message = || {
            let name = &plan.stores[store].name;
            format!("the event time {time} is too late for {name}, whose stream time is {stream_time}")
        };
        self.late.first.get_or_insert_with(|| {
            let fate =
                plan.late_topic.map_or("are dropped".to_owned(), |topic| format!("go to {}", plan.topics[topic]));
            format!("{}: {}; late records {fate}", origin().position(self.partition), message())
        });
        if let Some(topic) = plan.late_topic {
            self.write_dead_letter(plan, topic, &origin(), &message());
        }
    }

    /// A record that is too large for the topic loses its value, and then its key and headers. Its position remains.
    fn write_dead_letter(&mut self, plan: &Plan, topic: TopicIndex, origin: &Origin, message: &str) {
        let letter = |omitted: Option<&str>, key: &Option<Bytes>, value: &Option<Bytes>, mut headers: Headers| {
            let context = [
                ("message", Some(message.to_owned())),
                ("topic", Some(origin.topic.clone())),
                ("partition", Some(self.partition.to_string())),
                ("offset", origin.offset.map(|offset| offset.to_string())),
                ("omitted", omitted.map(str::to_owned)),
            ];
            for (name, text) in context.into_iter().filter(|(_, text)| text.is_some()) {
                headers.append(&format!("__streams.errors.{name}"), text.map(Bytes::from));
            }
            Output { topic, partition: None, time: None, key: key.clone(), value: value.clone(), headers: headers.0 }
        };
        let fits = |Output { key, value, headers, .. }: &Output| {
            // A null key for a compacted topic is not a matter of size; the broker's refusal stops the instance.
            let key = key.as_deref().unwrap_or_default();
            plan.topic_limits[topic].check_record(Some(key), value.as_deref(), headers).is_ok()
        };
        let Origin { key, value, headers, .. } = origin;
        let whole = Some(letter(None, key, value, headers.clone())).filter(fits);
        let letter = whole.unwrap_or_else(|| {
            let position = origin.position(self.partition);
            let topic = &plan.topics[topic];
            log_warning(format_args!("{position} is too large for {topic}; its dead letter has no value"));
            let without_value = Some(letter(Some("value"), key, &None, headers.clone())).filter(fits);
            without_value.unwrap_or_else(|| letter(Some("key,value,headers"), &None, &None, Headers::default()))
        });
        self.output.push(letter);
        if plan.dead_letter_topic == Some(topic) {
            self.dead_letters.add(|| format!("{}: {message}", origin.position(self.partition)));
        }
    }
}

impl Origin {
    pub(crate) fn record(record: &ConsumerRecord) -> Self {
        Self {
            topic: record.topic.to_string(),
            offset: Some(record.offset.0),
            key: record.key.clone(),
            value: record.value.clone(),
            headers: Headers(record.headers.clone()),
        }
    }

    /// A closed window or a timer, with the key and value that a record would have for it.
    pub(crate) fn entry(plan: &Plan, store: StoreId, key: Option<Vec<u8>>, value: Option<&[u8]>) -> Self {
        let key = key.map(Bytes::from);
        let value = value.map(Bytes::copy_from_slice);
        Self { topic: plan.changelogs[store].clone(), offset: None, key, value, headers: Headers::default() }
    }

    fn position(&self, partition: i32) -> String {
        let topic = &self.topic;
        match (self.offset, self.key.as_deref()) {
            (Some(offset), _) => format!("the record of topic {topic}, partition {partition}, offset {offset}"),
            (None, key) => {
                let key = shorten(key.map_or_else(|| "null".to_owned(), |key| key.escape_ascii().to_string()));
                format!("the window or timer of {topic}, partition {partition}, key {key}")
            }
        }
    }
}

impl Tally {
    fn add(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(describe);
    }
}

/// Names the record if an operator panics on it. It is forgotten otherwise.
struct PanicReport<'a, F: Fn() -> Origin>(&'a F, i32);

impl<F: Fn() -> Origin> Drop for PanicReport<'_, F> {
    fn drop(&mut self) {
        log_warning(format_args!("an operator panicked on {}", self.0().position(self.1)));
    }
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_MESSAGE_BYTES));
    text
}
