//! Decides which registered schemas a schema is parsed with. The caller fetches them.

use std::collections::{HashMap, HashSet, VecDeque};

use crate::limits::{MAX_REFERENCES, MAX_TOTAL_BYTES};
use crate::{Dependency, Reference};

/// A breadth-first walk through references. Of those with one name the nearest wins, and then the first. So a schema
/// gets the versions that it names itself, and a cycle ends.
#[derive(Debug, Default)]
pub struct Resolution {
    direct: Vec<String>,
    names: HashSet<String>,
    pending: VecDeque<Reference>,
    /// Each schema's text and the names that it refers to.
    fetched: HashMap<String, (String, Vec<String>)>,
    bytes: usize,
}

#[derive(Debug, thiserror::Error)]
#[error("it refers to more than {MAX_REFERENCES} schemas or {MAX_TOTAL_BYTES} bytes, directly or indirectly")]
#[non_exhaustive]
pub struct TooManyReferences;

impl Resolution {
    #[must_use]
    pub fn new(references: &[Reference]) -> Self {
        let mut resolution = Self::default();
        resolution.direct = resolution.enqueue(references);
        resolution
    }

    /// The next schema to fetch and to [`add`](Self::add).
    pub fn next_reference(&mut self) -> Result<Option<Reference>, TooManyReferences> {
        if self.names.len() > MAX_REFERENCES || self.bytes > MAX_TOTAL_BYTES {
            return Err(TooManyReferences);
        }
        Ok(self.pending.pop_front())
    }

    pub fn add(&mut self, name: String, text: String, references: &[Reference]) {
        self.bytes += text.len();
        let used = self.enqueue(references);
        self.fetched.insert(name, (text, used));
    }

    /// Each dependency comes before those that use it.
    #[must_use]
    pub fn finish(mut self) -> Vec<Dependency> {
        let direct = std::mem::take(&mut self.direct);
        let mut ordered = Vec::new();
        self.order(direct, &mut ordered);
        ordered
    }

    fn enqueue(&mut self, references: &[Reference]) -> Vec<String> {
        self.pending.extend(references.iter().filter(|reference| self.names.insert(reference.name.clone())).cloned());
        references.iter().map(|reference| reference.name.clone()).collect()
    }

    fn order(&mut self, names: Vec<String>, ordered: &mut Vec<Dependency>) {
        for name in names {
            if let Some((text, used)) = self.fetched.remove(&name) {
                self.order(used, ordered);
                ordered.push(Dependency { name, text });
            }
        }
    }
}
