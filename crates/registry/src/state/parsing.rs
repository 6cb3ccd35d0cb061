//! Parses schemas on demand. References resolve to registered versions only, never to a URL or a file.

use std::collections::BTreeSet;

use vltava_schema::limits::{MAX_REFERENCES, MAX_TOTAL_BYTES};
use vltava_schema::{Dependency, Schema};

use super::{State, Stored, Visible, Which};
use crate::definition::{Definition, Summary};
use crate::error::{Error, Result};

/// The dependencies found so far, each before its dependents.
#[derive(Default)]
struct Closure<'a> {
    names: BTreeSet<&'a str>,
    dependencies: Vec<Dependency>,
    bytes: usize,
}

impl State {
    pub fn parse(&self, definition: &Definition) -> Result<Schema> {
        let mut closure = Closure::default();
        self.resolve(definition, &mut closure)?;
        Schema::parse(definition.schema_type, &definition.schema, &closure.dependencies).map_err(Error::invalid_schema)
    }

    /// Parses the schema at the first call. `None` if that fails, as it may for a schema that another registry accepted.
    pub fn summary<'a>(&self, stored: &'a Stored) -> Option<&'a Summary> {
        stored.cached_summary().or_else(|| {
            let summary = Summary::of(&self.parse(&stored.definition).ok()?);
            Some(stored.summary.get_or_init(|| summary))
        })
    }

    /// The first reference with a name wins, which also ends a cycle.
    fn resolve<'a>(&'a self, definition: &'a Definition, closure: &mut Closure<'a>) -> Result<()> {
        for reference in &definition.references {
            if !closure.names.insert(&reference.name) {
                continue;
            }
            let found = self.version(&reference.subject, Which::Number(reference.version), Visible::All);
            let target = &found.map_err(|_| Error::unresolved(reference))?.schema.definition;
            closure.bytes += target.schema.len();
            if closure.names.len() > MAX_REFERENCES || closure.bytes > MAX_TOTAL_BYTES {
                return Err(Error::invalid_schema(format_args!(
                    "it refers to more than {MAX_REFERENCES} schemas or {MAX_TOTAL_BYTES} bytes, directly or indirectly"
                )));
            }
            if target.schema_type != definition.schema_type {
                let (name, format) = (&reference.name, target.schema_type);
                return Err(Error::invalid_schema(format_args!("the reference '{name}' has another type, {format}")));
            }
            self.resolve(target, closure)?;
            closure.dependencies.push(Dependency { name: reference.name.clone(), text: target.schema.clone() });
        }
        Ok(())
    }
}

impl Stored {
    pub fn cached_summary(&self) -> Option<&Summary> {
        self.summary.get()
    }
}
