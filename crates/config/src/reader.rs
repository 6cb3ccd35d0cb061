//! The properties being read, with the problems and warnings found so far.

use std::collections::BTreeMap;

use crate::Values;

pub(super) struct Reader {
    pub(super) properties: BTreeMap<String, String>,
    problems: Vec<String>,
    warnings: Vec<String>,
}

impl Reader {
    pub(super) fn new(properties: BTreeMap<String, String>) -> Self {
        Self { properties, problems: Vec::new(), warnings: Vec::new() }
    }

    /// The problems and the warnings, one line each.
    pub(super) fn finish(self) -> (Vec<String>, Vec<String>) {
        (self.problems, self.warnings)
    }

    /// Records a reason not to start. Reading continues, so that all problems are reported together.
    pub(super) fn problem(&mut self, problem: String) {
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    pub(super) fn warning(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// The value as written, if it is set.
    pub(super) fn raw(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|value| value.trim())
    }

    pub(super) fn values(&self) -> Values<'_> {
        Values::new(&self.properties)
    }
}
