//! Carries the admin requests that Kafka has no API for. Its types are not a stable interface.
//!
//! A message is JSON in a tagged field (KIP-482) of an IncrementalAlterConfigs request without resources, or of its
//! response. A broker without the service ignores the field. Every request can be repeated.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
#[cfg(feature = "client")]
use vltava_client::{ClientError, Connection};
use vltava_protocol::make;
use vltava_protocol::messages::{IncrementalAlterConfigsRequest, TaggedField, TaggedFields};
use vltava_types::ErrorCode;

/// The first version of IncrementalAlterConfigs with tagged fields.
pub const VERSION: i16 = 1;

/// A family of requests with one tag.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    tag: u32,
    unsupported: &'static str,
}

impl Service {
    /// `tag` must be far above the tags that Kafka assigns.
    #[must_use]
    pub const fn new(tag: u32, unsupported: &'static str) -> Self {
        Self { tag, unsupported }
    }

    /// The answer of Kafka, and of a release without the service.
    #[must_use]
    pub fn unsupported(self) -> Failure {
        Failure::new(self.unsupported)
    }

    #[must_use]
    pub fn is_addressed(self, fields: &TaggedFields) -> bool {
        fields.contains_tag(self.tag)
    }

    /// The tagged fields that carry a message.
    pub fn encode(self, message: &impl Serialize) -> TaggedFields {
        self.wrap(to_json(message))
    }

    /// The tagged fields that carry the result of [`to_json`].
    #[must_use]
    pub fn wrap(self, json: Bytes) -> TaggedFields {
        TaggedFields::from_sorted(vec![TaggedField::new(self.tag, json)]).expect("one field is sorted")
    }

    /// The inverse of [`Service::encode`].
    pub fn decode<T: DeserializeOwned>(self, fields: &TaggedFields) -> Result<T, Failure> {
        let field = fields.iter().find(|field| field.tag() == self.tag).ok_or_else(|| self.unsupported())?;
        // The parser's own message can quote a credential.
        serde_json::from_slice(field.data()).map_err(|_| Failure::malformed())
    }

    /// Asks the broker behind one connection, once.
    #[cfg(feature = "client")]
    pub async fn call<T: DeserializeOwned>(
        self,
        connection: &mut Connection,
        message: &(impl Serialize + Sync),
    ) -> Result<T, Failure> {
        self.decode(&connection.call_negotiated(VERSION, &self.request(message)).await?.unknown_tagged_fields)?
    }

    /// The request that carries a message.
    pub fn request(self, message: &impl Serialize) -> IncrementalAlterConfigsRequest {
        make!(IncrementalAlterConfigsRequest { unknown_tagged_fields: self.encode(message) })
    }
}

pub fn to_json(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("the keys of all maps are strings or numbers").into()
}

/// Why a request failed, in words for the administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub message: String,
    pub is_retriable: bool,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: false }
    }

    pub fn retriable(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: true }
    }

    /// Also the answer of a release that lacks the request.
    #[must_use]
    pub fn malformed() -> Self {
        Self::new("the message is malformed, or from a newer release")
    }

    #[must_use]
    pub fn denied(principal: &str, operation: impl std::fmt::Debug) -> Self {
        Self::new(format!("{}: {principal} needs {operation:?} on the cluster", ErrorCode::ClusterAuthorizationFailed))
    }

    #[must_use]
    pub fn context(self, context: impl std::fmt::Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }
}

#[cfg(feature = "client")]
impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self { message: error.to_string(), is_retriable: error.is_retriable() }
    }
}
