//! Keys and values in Confluent's wire format, to and from JSON.

use std::fmt;
use std::sync::Arc;

use vltava_schema::protobuf::Readings;
use vltava_schema::wire::{self, SchemaId};
use vltava_schema::{Format, Json, Model, Schema};

use crate::{Client, Error, Version};

const FORBIDDEN: u16 = 403;
const NOT_FOUND: u16 = 404;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decoded {
    pub id: SchemaId,
    pub format: Format,
    pub json: Json,
    /// Set if the record may be another Protobuf message than the one that was decoded.
    pub ambiguity: Option<Ambiguity>,
}

/// A Protobuf record that fits two messages, because serializers disagree about its schema's message indexes.
/// It is displayed as a warning that names the fix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ambiguity {
    id: SchemaId,
    readings: Readings,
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
        Ok(Some(Decoded { id, format: schema.format(), json, ambiguity: Ambiguity::of(id, &schema, &payload) }))
    }

    /// Refuses an id of `subject` that means another schema to the readers of the subject `readers`. A writer that may not
    /// read its own id is not checked. A registry without contexts serves one schema to both, or none to the readers.
    pub async fn check_readers(&self, id: i32, subject: &str, readers: &str) -> Result<(), Error> {
        if subject == readers {
            return Ok(());
        }
        let id = SchemaId::Id(id);
        let read = Box::pin(self.for_subject(readers).definition(id)).await;
        if read.as_ref().is_err_and(|error| error.status() == Some(NOT_FOUND)) {
            return Ok(());
        }
        let written = match Box::pin(self.for_subject(subject).definition(id)).await {
            Err(error) if error.status() == Some(FORBIDDEN) => return Ok(()),
            written => written?,
        };
        // Whoever may read a schema under one subject may under all, so a denial means that the readers get another.
        let is_denied = read.as_ref().is_err_and(|error| error.status() == Some(FORBIDDEN));
        if !is_denied && Box::pin(self.are_equivalent(&read?, &written)).await? {
            return Ok(());
        }
        Err(Error::Config(format!(
            "{subject} has the id {id}, which means a schema of another context to the readers of {readers}, so they \
             would misread the records; use a schema with another id"
        )))
    }

    /// After [`Client::for_subject`], this refuses a version whose id means another schema to that subject's readers.
    pub async fn serializer(&self, subject: &str, version: Version) -> Result<Serializer, Error> {
        let found = self.version(subject, version).await?;
        if let Some(readers) = &self.subject {
            self.check_readers(found.id, subject, readers).await?;
        }
        let schema = self.for_subject(&found.subject).load(SchemaId::Id(found.id), &found.definition).await?;
        Ok(Serializer::new(found.id, schema))
    }

    pub async fn serializer_by_id(&self, id: i32) -> Result<Serializer, Error> {
        Ok(Serializer::new(id, self.schema(SchemaId::Id(id)).await?))
    }
}

impl Ambiguity {
    /// `payload` is what follows the id of `schema`.
    #[must_use]
    pub fn of(id: SchemaId, schema: &Schema, payload: &[u8]) -> Option<Self> {
        let Model::Protobuf(file) = schema.model() else { return None };
        Some(Self { id, readings: file.ambiguity(payload)? })
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, readings: Readings { compiled, declared, is_read_as_declared, .. } } = self;
        let (read, other, condition) = if *is_read_as_declared {
            (declared, compiled, "their serializer counted map entries")
        } else {
            (compiled, declared, "Java wrote them without counting map entries")
        };
        write!(
            formatter,
            "records of schema {id} are read as {read}, but are {other} if {condition}; set messageIndexes in the config \
             of the schema's subject to COMPILED for {compiled} or DECLARED for {declared}, and restart its clients"
        )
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
            let id = self.id;
            let format = self.schema.format();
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
