//! Parses schemas on demand. References resolve to registered versions only, never to a URL or a file.

use std::collections::BTreeSet;

use vltava_schema::{Dependency, Reference, Resolution, Schema};

use super::{State, Stored, Version, Visible, Which};
use crate::definition::{Definition, Summary};
use crate::error::{Error, Result};
use crate::records::MessageIndexes;

impl State {
    pub fn parse(&self, definition: &Definition) -> Result<Schema> {
        Schema::parse(definition.schema_type, &definition.schema, &self.dependencies(definition)?)
            .map_err(Error::invalid_schema)
    }

    /// Parses the schema at the first call. `None` if that fails, as it may for a schema that another registry accepted.
    pub fn summary<'a>(&self, stored: &'a Stored) -> Option<&'a Summary> {
        stored.cached_summary().or_else(|| {
            let summary = Summary::of(&self.parse(&stored.definition).ok()?);
            Some(stored.summary.get_or_init(|| summary))
        })
    }

    /// Whether `messageIndexes` changes how this schema is served. Parses it.
    pub fn hides_map_entries(&self, stored: &Stored) -> bool {
        stored.definition.may_have_map() && self.summary(stored).is_some_and(|summary| summary.hides_map_entries)
    }

    /// Whether the id is served with the message indexes that this subject is set to.
    pub fn suits(&self, stored: &Stored, subject: &str) -> bool {
        self.message_indexes(&stored.context, stored.id) == self.config(Some(subject)).message_indexes
            || !self.hides_map_entries(stored)
    }

    /// If the stored text hides map entries, replaces it with one in which all clients find the configured indexes.
    pub fn settle_indexes(&self, context: &str, id: i32, definition: &mut Definition) {
        if definition.may_have_map()
            && let Some(indexes) = self.message_indexes(context, id)
            && let Some(schema) = self.parse(definition).ok().filter(Schema::hides_map_entries)
        {
            let moved = (indexes == MessageIndexes::Declared).then(|| schema.with_map_entries_last(false)).flatten();
            definition.schema = moved.or_else(|| schema.with_map_entries_spelled(false)).expect("it is Protobuf");
        }
    }

    /// With the version -1, the subject's latest.
    pub fn target(&self, reference: &Reference) -> Result<&Version> {
        let found = match reference.version {
            -1 => self.version(&reference.subject, Which::Latest, Visible::Live),
            number => self.version(&reference.subject, Which::Number(number), Visible::All),
        };
        found.map_err(|_| Error::unresolved(reference))
    }

    /// The subjects that these schemas refer to, directly or indirectly. Each comes after one that refers to it.
    pub fn referenced_subjects<'a>(&'a self, schemas: impl IntoIterator<Item = &'a Definition>) -> Vec<&'a str> {
        let mut pending = Vec::from_iter(schemas);
        let mut seen = BTreeSet::new();
        let mut subjects = Vec::new();
        while let Some(definition) = pending.pop() {
            for reference in &definition.references {
                if seen.insert((&reference.subject, reference.version)) {
                    subjects.push(reference.subject.as_str());
                    pending.extend(self.target(reference).map(|target| &target.schema.definition));
                }
            }
        }
        subjects
    }

    fn dependencies(&self, definition: &Definition) -> Result<Vec<Dependency>> {
        let mut resolution = Resolution::new(&definition.references);
        while let Some(reference) = resolution.next_reference().map_err(Error::invalid_schema)? {
            let target = &self.target(&reference)?.schema.definition;
            if target.schema_type != definition.schema_type {
                let name = &reference.name;
                let format = target.schema_type;
                return Err(Error::invalid_schema(format_args!("the reference '{name}' has another type, {format}")));
            }
            resolution.add(reference.name, target.schema.clone(), &target.references);
        }
        Ok(resolution.finish())
    }
}

impl Stored {
    pub fn cached_summary(&self) -> Option<&Summary> {
        self.summary.get()
    }
}
