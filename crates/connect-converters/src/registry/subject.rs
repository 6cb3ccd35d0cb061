//! Finds or registers a derived schema under its subject.

use vltava_connect_api::Schema;
use vltava_schema::protobuf::reflect::MessageDescriptor;
use vltava_schema::{Format, Model, Schema as Derived};
use vltava_schema_client::{Client, Definition, Error, Version};

use super::Mapping;
use super::protobuf_out::{self, TimeNames};

/// The latest versions whose field numbers are kept.
const MAX_HISTORY: usize = 100;

pub(super) struct Subject<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a str,
    pub(super) normalizes: bool,
}

impl Subject<'_> {
    pub(super) async fn look_up(&self, derived: &Derived) -> Result<i32, Error> {
        Ok(self.client.lookup(self.name, &definition(derived), self.normalizes).await?.id)
    }

    pub(super) async fn register(&self, derived: &Derived) -> anyhow::Result<i32> {
        self.client.register(self.name, &definition(derived), self.normalizes).await.map_err(|error| {
            if error.status() != Some(409) {
                return error.into();
            }
            let closing = if derived.format() == Format::Json { "set object.additional.properties=false, " } else { "" };
            anyhow::anyhow!(
                "{error}; to accept the change, {closing}run `vltava schemas compatibility {} NONE`, and restore the level once the task runs",
                self.name
            )
        })
    }

    /// A Protobuf schema in the form that suits the subject's versions. With `keeps_id`, a version that lacks only the
    /// names of its times is preferred.
    pub(super) async fn fitted(
        &self,
        derived: Derived,
        schema: &Schema,
        mapping: &Mapping,
        keeps_id: bool,
    ) -> anyhow::Result<Derived> {
        if derived.format() != Format::Protobuf {
            return Ok(derived);
        }
        if keeps_id {
            let unnamed = derive(schema, &[], TimeNames::Omitted, mapping)?;
            if unnamed.canonical() != derived.canonical() {
                let unnamed = self.renumbered(unnamed, schema, TimeNames::Omitted, mapping).await?;
                match self.look_up(&unnamed).await {
                    Ok(_) => return Ok(unnamed),
                    Err(error) if matches!(error.code(), Some(Error::SCHEMA_NOT_FOUND | Error::SUBJECT_NOT_FOUND)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        self.renumbered(derived, schema, TimeNames::Written, mapping).await
    }

    /// Numbers by position would give a dropped column's number to the next one, and older readers would confuse the two.
    async fn renumbered(
        &self,
        derived: Derived,
        schema: &Schema,
        time_names: TimeNames,
        mapping: &Mapping,
    ) -> anyhow::Result<Derived> {
        match self.look_up(&derived).await {
            Err(error) if error.code() == Some(Error::SCHEMA_NOT_FOUND) => {}
            Err(error) if error.code() != Some(Error::SUBJECT_NOT_FOUND) => return Err(error.into()),
            _ => return Ok(derived),
        }
        let mut history = Vec::new();
        for number in self.client.versions(self.name, false).await?.into_iter().rev().take(MAX_HISTORY) {
            let version = self.client.serializer(self.name, Version::Number(number)).await?;
            if let Model::Protobuf(file) = version.schema().model() {
                history.extend(file.message(derived.record_name().as_deref()));
            }
        }
        derive(schema, &history, time_names, mapping)
    }
}

fn derive(
    schema: &Schema,
    history: &[MessageDescriptor],
    time_names: TimeNames,
    mapping: &Mapping,
) -> anyhow::Result<Derived> {
    Ok(Derived::parse(Format::Protobuf, &protobuf_out::schema(schema, history, time_names, mapping)?, &[])?)
}

fn definition(derived: &Derived) -> Definition {
    Definition { format: derived.format(), text: derived.canonical().to_owned(), references: Vec::new() }
}
