//! Validates a value with exact arithmetic and a bounded amount of work.

use std::collections::HashSet;

use super::{Count, Node, NodeId, Schema, Types, identity};
use crate::limits::MAX_DEPTH;
use crate::{DataError, Json, Members};

const MAX_STEPS: usize = 5_000_000;
/// The bytes of text that count as one step.
const STEP_BYTES: usize = 32;
/// The cost of a search with look-around or backreferences.
const BACKTRACKING_STEPS: usize = 500;

/// The indexes of the items or members that a subschema has evaluated.
type Evaluated = Vec<usize>;

impl Schema {
    /// Checks a value against one subschema.
    pub fn validate(&self, id: NodeId, value: &Json) -> Result<(), DataError> {
        Validator::new(self).check(id, value).map(drop)
    }
}

pub(super) struct Validator<'a> {
    schema: &'a Schema,
    steps: usize,
    depth: usize,
}

impl<'a> Validator<'a> {
    pub(super) const fn new(schema: &'a Schema) -> Self {
        Self { schema, steps: 0, depth: 0 }
    }

    /// The outer error is a limit. The inner one says why the value does not match.
    pub(super) fn attempt(&mut self, id: NodeId, value: &Json) -> Result<Result<Evaluated, DataError>, DataError> {
        match self.check(id, value) {
            Err(error) if error.is_limit() => Err(error),
            outcome => Ok(outcome),
        }
    }

    /// The subschemas that `properties` and `patternProperties` apply to a property.
    pub(super) fn declarations(&mut self, node: &Node, name: &str) -> Result<Vec<NodeId>, DataError> {
        self.spend(1 + name.len() / STEP_BYTES)?;
        let mut found: Vec<_> = node.properties.get(name).copied().into_iter().collect();
        for (pattern, id) in &node.pattern_properties {
            found.extend(self.finds(pattern, name)?.then_some(*id));
        }
        Ok(found)
    }

    fn finds(&mut self, pattern: &str, text: &str) -> Result<bool, DataError> {
        let compiled = self.schema.compiled(pattern)?;
        self.spend(
            (pattern.len() + text.len()) / STEP_BYTES + if compiled.backtracks() { BACKTRACKING_STEPS } else { 1 },
        )?;
        compiled.is_found(text).map_err(|error| DataError::limit(format!("pattern {pattern:?}: {error}")))
    }

    fn check(&mut self, id: NodeId, value: &Json) -> Result<Evaluated, DataError> {
        self.spend(1)?;
        if id == NodeId::ANY {
            return Ok(Evaluated::new());
        }
        self.depth += 1;
        let outcome = self.node(&self.schema[id], value);
        self.depth -= 1;
        outcome
    }

    fn spend(&mut self, steps: usize) -> Result<(), DataError> {
        self.steps += steps;
        if self.steps > MAX_STEPS || self.depth > 2 * MAX_DEPTH {
            return Err(DataError::limit(format!(
                "validation needs more than {MAX_STEPS} steps or {} levels",
                2 * MAX_DEPTH
            )));
        }
        Ok(())
    }

    fn node(&mut self, node: &Node, value: &Json) -> Result<Evaluated, DataError> {
        self.scalar(node, value)?;
        let mut evaluated = self.combinations(node, value)?;
        match value {
            Json::Array(items) => self.array(node, items, &mut evaluated)?,
            Json::Object(members) => self.object(node, members, &mut evaluated)?,
            _ => {}
        }
        Ok(evaluated)
    }

    fn scalar(&mut self, node: &Node, value: &Json) -> Result<(), DataError> {
        if let Json::Number(text) | Json::String(text) = value {
            self.spend(text.len() / STEP_BYTES)?;
        }
        require(node.types != Types::NONE, || "the schema does not allow it".to_owned())?;
        if !node.types.contains(Types::of(value)) {
            return Err(DataError::expected(node.types.describe(), value));
        }
        if let Some(values) = &node.values {
            require(values.contains_key(&self.identity(value)?), || {
                "not one of the values that the schema lists".to_owned()
            })?;
        }
        match value {
            Json::Number(_) => self.number(node, value),
            Json::String(text) => {
                node.length.check(text.chars().count(), "characters")?;
                let Some(pattern) = &node.pattern else { return Ok(()) };
                require(self.finds(pattern, text)?, || format!("expected a match of the pattern {pattern:.200}"))
            }
            _ => Ok(()),
        }
    }

    fn number(&mut self, node: &Node, value: &Json) -> Result<(), DataError> {
        if node.minimum.is_none() && node.maximum.is_none() && node.multiple_of.is_none() {
            return Ok(());
        }
        let number = value.to_decimal().map_err(DataError::limit)?;
        self.spend(4 + number.scale().unsigned_abs() as usize / 4)?;
        if let Some(bound) = &node.minimum {
            let (holds, words) = if bound.is_exclusive {
                (number > bound.limit, "more than")
            } else {
                (number >= bound.limit, "at least")
            };
            require(holds, || format!("expected {words} {}", bound.limit))?;
        }
        if let Some(bound) = &node.maximum {
            let (holds, words) = if bound.is_exclusive {
                (number < bound.limit, "less than")
            } else {
                (number <= bound.limit, "at most")
            };
            require(holds, || format!("expected {words} {}", bound.limit))?;
        }
        let Some(divisor) = &node.multiple_of else { return Ok(()) };
        require(number.is_multiple_of(divisor), || format!("expected a multiple of {divisor}"))
    }

    fn combinations(&mut self, node: &Node, value: &Json) -> Result<Evaluated, DataError> {
        self.spend(node.dependencies.len())?;
        let mut evaluated = Evaluated::new();
        let dependencies = node.dependencies.iter().filter(|(name, _)| value.get(name).is_some()).map(|(_, id)| id);
        for id in node.all_of.iter().chain(dependencies) {
            evaluated.extend(self.check(*id, value)?);
        }
        self.alternatives(&node.any_of, value, &mut evaluated)?;
        let matches = self.alternatives(&node.one_of, value, &mut evaluated)?;
        require(matches <= 1, || format!("it matches {matches} alternatives of oneOf"))?;
        if let Some(not) = node.not {
            require(self.attempt(not, value)?.is_err(), || "it matches the schema under \"not\"".to_owned())?;
        }
        if let Some([condition, then, otherwise]) = node.condition {
            let outcome = self.attempt(condition, value)?;
            evaluated.extend(self.check(if outcome.is_ok() { then } else { otherwise }, value)?);
            evaluated.extend(outcome.unwrap_or_default());
        }
        Ok(evaluated)
    }

    /// Counts the matches. Without one, it returns the error of the alternative that came closest.
    fn alternatives(&mut self, ids: &[NodeId], value: &Json, evaluated: &mut Evaluated) -> Result<usize, DataError> {
        let mut matches = 0;
        let mut closest = None;
        for id in ids {
            match self.attempt(*id, value)? {
                Ok(more) => {
                    matches += 1;
                    evaluated.extend(more);
                }
                Err(error) => {
                    let types = self.schema[*id].types;
                    let rank = (error.depth(), types.contains(Types::of(value)), types != Types::NULL);
                    closest = closest.filter(|(best, _)| *best >= rank).or(Some((rank, error)));
                }
            }
        }
        closest.filter(|_| matches == 0).map_or(Ok(matches), |(_, error)| Err(error))
    }

    fn array(&mut self, node: &Node, items: &[Json], evaluated: &mut Evaluated) -> Result<(), DataError> {
        node.item_count.check(items.len(), "items")?;
        evaluated.sort_unstable();
        let earlier = std::mem::take(evaluated);
        let mut contained = 0;
        let mut seen = HashSet::new();
        for (index, item) in items.iter().enumerate() {
            self.check(node.item(index), item).map_err(|error| error.at(index))?;
            let mut is_evaluated =
                node.evaluates_items || index < node.prefix_items.len() || earlier.binary_search(&index).is_ok();
            if let Some((id, _)) = node.contains
                && self.attempt(id, item)?.is_ok()
            {
                (contained, is_evaluated) = (contained + 1, true);
            }
            if let Some(rest) = node.unevaluated_items.filter(|_| !is_evaluated) {
                self.check(rest, item).map_err(|error| error.at(index))?;
            }
            evaluated.extend((is_evaluated || node.unevaluated_items.is_some()).then_some(index));
            if node.unique_items && !seen.insert(self.identity(item)?) {
                return Err(DataError::new("it repeats an earlier item").at(index));
            }
        }
        node.contains.map_or(Ok(()), |(_, count)| count.check(contained, "items that match \"contains\""))
    }

    fn object(&mut self, node: &Node, members: &Members, evaluated: &mut Evaluated) -> Result<(), DataError> {
        node.property_count.check(members.len(), "properties")?;
        self.spend(node.required.len())?;
        if let Some(missing) = node.required.iter().find(|name| !members.contains_key(*name)) {
            return Err(DataError::new("it is required and missing").at(missing));
        }
        evaluated.sort_unstable();
        let earlier = std::mem::take(evaluated);
        for (index, (name, member)) in members.iter().enumerate() {
            let was_evaluated = earlier.binary_search(&index).is_ok();
            let mut ids = self.declarations(node, name)?;
            if ids.is_empty() {
                let additional = node.evaluates_properties.then_some(node.additional_properties);
                ids.extend(additional.or(node.unevaluated_properties.filter(|_| !was_evaluated)));
            }
            evaluated.extend((was_evaluated || !ids.is_empty()).then_some(index));
            for id in ids {
                self.check(id, member).map_err(|error| error.at(name))?;
            }
            if node.property_names != NodeId::ANY {
                self.check(node.property_names, &name.as_str().into()).map_err(|error| error.at(name))?;
            }
        }
        Ok(())
    }

    fn identity(&mut self, value: &Json) -> Result<String, DataError> {
        let text = identity(value);
        self.spend(text.len() / 4).map(|()| text)
    }
}

impl Count {
    fn check(self, count: usize, noun: &str) -> Result<(), DataError> {
        require(count as u64 >= self.min, || format!("expected at least {} {noun}", self.min))?;
        self.max.map_or(Ok(()), |max| require(count as u64 <= max, || format!("expected at most {max} {noun}")))
    }
}

fn require(holds: bool, problem: impl FnOnce() -> String) -> Result<(), DataError> {
    if holds { Ok(()) } else { Err(DataError::new(problem())) }
}
