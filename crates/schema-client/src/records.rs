//! Keys and values in Confluent's wire format, to and from JSON.

use std::sync::Arc;

use vltava_schema::wire::{self, SchemaId};
use vltava_schema::{Format, Json, Model, Schema};

use crate::{Client, Error, Version};

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    pub id: SchemaId,
    pub format: Format,
    pub json: Json,
}

/// Encodes values with one registered schema.
#[derive(Clone, Debug)]
pub struct Serializer {
    id: i32,
    schema: Arc<Schema>,
    message: Option<String>,
}

impl Client {
    /// Decodes a key or value with the schema that wrote it. `None` if it names no schema.
    /// `header` is the value of the record's [`Part::header`](wire::Part::header).
    pub async fn decode(&self, data: &[u8], header: Option<&[u8]>) -> Result<Option<Decoded>, Error> {
        let Some((id, payload)) = wire::split(data, header) else { return Ok(None) };
        let schema = self.schema(id).await?;
        let json = schema.decode(&payload).map_err(|cause| Error::Data { id, cause })?;
        Ok(Some(Decoded { id, format: schema.format(), json }))
    }

    pub async fn serializer(&self, subject: &str, version: Version) -> Result<Serializer, Error> {
        let found = self.version(subject, version).await?;
        // The cache is by id, and in another context than the client's an id may mean another schema.
        if found.subject.starts_with(":.") {
            return Ok(Serializer::new(found.id, Arc::new(self.parse(&found.definition).await?)));
        }
        Ok(Serializer::new(found.id, self.load(SchemaId::Id(found.id), &found.definition).await?))
    }

    pub async fn serializer_by_id(&self, id: i32) -> Result<Serializer, Error> {
        Ok(Serializer::new(id, self.schema(SchemaId::Id(id)).await?))
    }
}

impl Serializer {
    /// `id` must be the registry's id of `schema`.
    #[must_use]
    pub const fn new(id: i32, schema: Arc<Schema>) -> Self {
        Self { id, schema, message: None }
    }

    /// Chooses a Protobuf message other than the schema's first.
    pub fn with_message(self, name: &str) -> Result<Self, Error> {
        let Model::Protobuf(schema) = self.schema.model() else {
            let (id, format) = (self.id, self.schema.format());
            return Err(Error::Config(format!("schema {id} is {format}; only Protobuf has messages to choose from")));
        };
        let message = schema.message(Some(name)).map_err(|error| Error::Config(error.to_string()))?;
        Ok(Self { message: Some(message.full_name().to_owned()), ..self })
    }

    #[must_use]
    pub const fn id(&self) -> i32 {
        self.id
    }

    #[must_use]
    pub const fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// The bytes of a key or value, starting with the schema's id.
    pub fn serialize(&self, value: &Json) -> Result<Vec<u8>, Error> {
        let payload = self.schema.encode(value, self.message.as_deref());
        Ok(wire::join(self.id, &payload.map_err(|cause| Error::Data { id: SchemaId::Id(self.id), cause })?))
    }
}
