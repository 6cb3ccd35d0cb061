//! Applies responses to a share consumer's sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use vltava_protocol::messages::{MetadataResponse, ShareAcknowledgeResponse, ShareFetchResponse, WireId as _};
use vltava_protocol::share::AcknowledgeType;
use vltava_types::{ErrorCode, Offset, TopicId};

use super::locks::Run;
use super::session::Session;
use super::{AcknowledgeFailure, CommitError, ShareConsumer, ShareError};
use crate::network::Purpose;
use crate::{AdminError, ApiError, ClientError, TopicPartition, log_warning};

/// Bounds the memory of an application that never commits. Further failures are logged.
const MAX_FAILURES: usize = 100_000;

pub(super) enum Completion {
    Metadata(Result<MetadataResponse, ClientError>),
    Session { broker: i32, response: Result<Response, ClientError>, received_at: Instant },
}

pub(super) enum Response {
    Fetch(ShareFetchResponse),
    Acknowledge(ShareAcknowledgeResponse),
}

/// The failed acknowledgements since the last commit.
#[derive(Default)]
pub(super) struct Failures(Vec<AcknowledgeFailure>);

impl ShareConsumer {
    pub(super) fn on_completion(&mut self, completion: Completion) {
        let (broker, response, at) = match completion {
            Completion::Metadata(response) => return self.on_metadata(response),
            Completion::Session { broker, response, received_at } => (broker, response, received_at),
        };
        let mut session = self.sessions.remove(&broker).expect("a session outlives its request");
        session.due_at = None;
        let outcome = match response {
            Ok(Response::Fetch(response)) => self.on_fetched(broker, &mut session, response, at),
            Ok(Response::Acknowledge(response)) => self.on_acknowledged(&mut session, &response, at),
            Err(error) => Err(error.into()),
        };
        match outcome {
            Ok(()) => drop(self.sessions.insert(broker, session)),
            Err(error) => self.on_session_lost(broker, session, error),
        }
    }

    fn on_metadata(&mut self, response: Result<MetadataResponse, ClientError>) {
        self.schedule.is_metadata_in_flight = false;
        match response.map(|response| self.view.update(&response)) {
            Ok(refused) => {
                if let Some((topic, code)) = refused.into_iter().find(|(_, code)| !is_retriable(*code)) {
                    self.error = Some(ShareError::Topic { topic, cause: ApiError { code, message: None } });
                }
            }
            Err(error) if error.is_retriable() => self.schedule.wants_metadata = true,
            Err(error) => self.error = Some(error.into()),
        }
    }

    fn on_fetched(
        &mut self,
        broker: i32,
        session: &mut Session,
        response: ShareFetchResponse,
        at: Instant,
    ) -> Result<(), AdminError> {
        ApiError::check(response.error_code, response.error_message.as_ref())?;
        let mut has_records = false;
        session.is_healthy = true;
        for topic in response.responses {
            for data in topic.partitions {
                let id = (TopicId::from_wire(topic.topic_id), data.partition_index);
                let Some(locks) = session.locks.get_mut(&id) else { continue };
                if let Err(cause) = ApiError::check(data.error_code, data.error_message.as_ref()) {
                    (session.is_healthy, self.schedule.wants_metadata) = (false, true);
                    if !is_retriable(cause.code) {
                        self.error = Some(ShareError::Topic { topic: locks.name.topic.clone(), cause });
                    }
                } else if !data.acquired_records.is_empty() {
                    has_records = true;
                    let expires_at = at + self.note_lock_duration(response.acquisition_lock_timeout_ms);
                    locks.on_fetched(data.records, data.acquired_records, expires_at);
                }
            }
        }
        if has_records {
            self.schedule.empty_fetches = 0;
        } else if !session.is_healthy {
            self.schedule.failed_at.insert(broker, at);
        }
        Ok(())
    }

    fn on_acknowledged(
        &mut self,
        session: &mut Session,
        response: &ShareAcknowledgeResponse,
        at: Instant,
    ) -> Result<(), AdminError> {
        ApiError::check(response.error_code, response.error_message.as_ref())?;
        let mut outcomes = BTreeMap::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                let outcome = ApiError::check(data.error_code, data.error_message.as_ref());
                outcomes.insert((TopicId::from_wire(topic.topic_id), data.partition_index), outcome);
            }
        }
        let expires_at = at + self.note_lock_duration(response.acquisition_lock_timeout_ms);
        for (id, runs) in std::mem::take(&mut session.sent) {
            let locks = session.locks.get_mut(&id).expect("only a fetch removes locks");
            match outcomes.remove(&id).unwrap_or_else(|| Err(unanswered(&ClientError::Incomplete))) {
                Ok(()) => {
                    let renewed = runs.iter().filter(|run| run.kind == AcknowledgeType::Renew);
                    renewed.for_each(|run| locks.on_renewed(run, expires_at));
                }
                Err(cause) => self.failures.add(&locks.name, &runs, &cause),
            }
        }
        Ok(())
    }

    /// Locks belong to a session, so its acknowledgements cannot be sent again.
    fn on_session_lost(&mut self, broker: i32, mut session: Session, error: AdminError) {
        // If the broker still has the session, this releases its records before their locks expire.
        self.network.disconnect(broker, Purpose::Fetch);
        self.schedule.wants_metadata = true;
        self.schedule.failed_at.insert(broker, Instant::now());
        let (cause, is_retriable) = match &error {
            AdminError::Api(error) => (error.clone(), is_retriable(error.code)),
            AdminError::Client(error) => (unanswered(error), error.is_retriable()),
        };
        for (id, mut locks) in session.locks {
            let runs = [session.sent.remove(&id).unwrap_or_default(), locks.take_unsent(false)].concat();
            self.failures.add(&locks.name, &runs, &cause);
        }
        if !is_retriable {
            self.error = Some(self.membership.explain(error));
        }
    }

    fn note_lock_duration(&mut self, timeout_ms: i32) -> Duration {
        if let Ok(timeout_ms @ 1..) = u64::try_from(timeout_ms) {
            self.lock_duration = Some(Duration::from_millis(timeout_ms));
        }
        self.lock_duration.unwrap_or(self.config.max_poll_interval)
    }
}

impl Failures {
    pub fn add(&mut self, partition: &TopicPartition, runs: &[Run], cause: &ApiError) {
        for run in runs {
            let Some(acknowledgement) = run.requested else { continue };
            let previous = self.0.pop_if(|last| {
                last.offsets.end().0 == run.first - 1
                    && (&last.partition, last.acknowledgement, &last.cause) == (partition, acknowledgement, cause)
            });
            let offsets = previous.map_or(Offset(run.first), |previous| *previous.offsets.start())..=Offset(run.last);
            let failure =
                AcknowledgeFailure { partition: partition.clone(), offsets, acknowledgement, cause: cause.clone() };
            if self.0.len() < MAX_FAILURES { self.0.push(failure) } else { log_warning(failure) }
        }
    }

    pub fn take(&mut self) -> Result<(), CommitError> {
        let failures = std::mem::take(&mut self.0);
        if failures.is_empty() { Ok(()) } else { Err(CommitError { failures }) }
    }
}

fn unanswered(error: &ClientError) -> ApiError {
    ApiError { code: ErrorCode::NetworkException, message: Some(error.to_string()) }
}

/// Kafka's consumer also retries UNKNOWN_SERVER_ERROR, which its leaders return when they cannot load a share partition.
fn is_retriable(code: ErrorCode) -> bool {
    match code {
        ErrorCode::ShareSessionNotFound
        | ErrorCode::InvalidShareSessionEpoch
        | ErrorCode::ShareSessionLimitReached
        | ErrorCode::FencedStateEpoch
        | ErrorCode::InconsistentTopicId
        | ErrorCode::GroupIdNotFound
        | ErrorCode::UnknownServerError => true,
        ErrorCode::CorruptMessage => false,
        code => crate::error::is_retriable(code),
    }
}
