//! Sends the admin requests that Kafka has no API for to one broker or to all. Its types are not a stable interface.

use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};
use vltava_client::{Admin, ClientError};
use vltava_protocol::messages::{IncrementalAlterConfigsRequest, TaggedFields};

pub use vltava_admin_messages::rpc::{Failure, Service, VERSION, to_json};

/// For a request that a broker answers from memory.
pub const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Channel {
    pub admin: Admin,
    service: Service,
}

impl Channel {
    #[must_use]
    pub const fn new(admin: Admin, service: Service) -> Self {
        Self { admin, service }
    }

    /// Asks any broker, and retries within the time limit of the [`Admin`].
    pub async fn call<T: DeserializeOwned>(&mut self, message: &(impl Serialize + Sync)) -> Result<T, Failure> {
        self.admin.restart_time_limit();
        let request = self.service.request(message);
        loop {
            let response = self.admin.client().call_any(VERSION, &request).await;
            match self.result_of(response.map(|response| response.unknown_tagged_fields)) {
                Ok(result) => return Ok(result),
                Err(failure) => self.back_off(failure).await?,
            }
        }
    }

    /// Asks every broker once. Returns the results, and one of the retriable failures if there are any.
    pub async fn call_all<T: DeserializeOwned>(
        &mut self,
        message: &(impl Serialize + Sync),
        limit: Duration,
    ) -> Result<(Vec<T>, Option<Failure>), Failure> {
        let mut results = vec![];
        let mut retriable = None;
        for response in self.send_to_all(&self.service.request(message), limit).await {
            match self.result_of(response) {
                Ok(result) => results.push(result),
                Err(failure) if failure.is_retriable => retriable = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        Ok((results, retriable))
    }

    /// Returns the failure unless another attempt should follow.
    pub async fn back_off(&mut self, failure: Failure) -> Result<(), Failure> {
        if !failure.is_retriable || self.admin.time_left().is_zero() {
            return Err(failure);
        }
        self.admin.client().ask_another();
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    async fn send_to_all(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
        limit: Duration,
    ) -> Vec<Result<TaggedFields, ClientError>> {
        let metadata = timeout(LOCAL_TIMEOUT, self.admin.client().metadata(Some(&[]), false)).await;
        let brokers = match metadata.unwrap_or(Err(ClientError::TimedOut)) {
            Ok(metadata) => metadata.brokers,
            Err(error) => {
                self.admin.client().ask_another();
                return vec![Err(error)];
            }
        };
        let calls = brokers.into_iter().map(|broker| {
            let mut admin = self.admin.fork();
            async move {
                let response = timeout(limit, admin.client().call_broker(broker.node_id, VERSION, request)).await;
                Ok(response.unwrap_or(Err(ClientError::TimedOut))?.unknown_tagged_fields)
            }
        });
        join_all(calls.collect::<Vec<_>>()).await
    }

    fn result_of<T: DeserializeOwned>(&self, response: Result<TaggedFields, ClientError>) -> Result<T, Failure> {
        self.service.decode(&response?)?
    }
}
