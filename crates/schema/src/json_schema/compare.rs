//! Decides whether a reader's JSON Schema accepts every value of a writer's. What it cannot show counts as a break.
//!
//! It makes Confluent's two exceptions: a property with a default may become required, and the alternatives of a
//! `oneOf` are taken not to overlap. A value must also keep its [`Meaning`].

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use super::validate::Validator;
use super::{Bound, Count, Node, NodeId, Schema, Types};
use crate::compatibility::{Effort, Problems, Roles, TooComplex};
use crate::meaning::{self, Meaning};
use crate::{DataError, Decimal, Json};

type Outcome = Result<Problems, TooComplex>;

pub(crate) fn compare(reader: &Schema, writer: &Schema, roles: Roles) -> Outcome {
    let side = |schema| Side {
        schema,
        validator: Validator::new(schema),
        known: HashMap::new(),
        reused: HashSet::new(),
        compatible: Vec::new(),
    };
    Comparison { reader: side(reader), writer: side(writer), roles, effort: Effort::default() }
        .pair(reader.root, writer.root)
}

struct Comparison<'a> {
    reader: Side<'a>,
    writer: Side<'a>,
    roles: Roles,
    effort: Effort,
}

struct Side<'a> {
    schema: &'a Schema,
    validator: Validator<'a>,
    /// The results with this side as the reader. A pair that is still being compared counts as compatible.
    known: HashMap<(NodeId, NodeId, Types), Problems>,
    /// The pairs that were answered from `known`.
    reused: HashSet<(NodeId, NodeId, Types)>,
    /// The pairs that were found compatible, oldest first.
    compatible: Vec<(NodeId, NodeId, Types)>,
}

impl Side<'_> {
    fn forget_compatible_from(&mut self, start: usize) {
        for pair in self.compatible.drain(start..) {
            self.known.remove(&pair);
            self.reused.remove(&pair);
        }
    }
}

impl From<DataError> for TooComplex {
    fn from(_: DataError) -> Self {
        Self
    }
}

impl Comparison<'_> {
    fn pair(&mut self, reader: NodeId, writer: NodeId) -> Outcome {
        self.restricted(reader, writer, Types::ALL)
    }

    /// Whether the writer's subschema accepts every value of the reader's.
    fn is_reverse(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, TooComplex> {
        std::mem::swap(&mut self.reader, &mut self.writer);
        let problems = self.pair(writer, reader);
        std::mem::swap(&mut self.reader, &mut self.writer);
        Ok(problems?.is_empty())
    }

    fn is_equivalent(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, TooComplex> {
        Ok(self.pair(reader, writer)?.is_empty() && self.is_reverse(reader, writer)?)
    }

    /// Considers only the writer's values of these types.
    fn restricted(&mut self, reader: NodeId, writer: NodeId, types: Types) -> Outcome {
        self.effort.enter()?;
        let written = &self.writer.schema[writer];
        let types = types.common(written.types);
        if reader == NodeId::ANY || types == Types::NONE {
            return self.effort.leave(Problems::default());
        }
        if let Some(problems) = self.reader.known.get(&(reader, writer, types)) {
            self.reader.reused.insert((reader, writer, types));
            return self.effort.leave(problems.clone());
        }
        let reader_start = self.reader.compatible.len();
        let writer_start = self.writer.compatible.len();
        self.reader.known.insert((reader, writer, types), Problems::default());
        let changed_meaning = self.meanings(reader, writer, types)?;
        let problems = match &written.values {
            _ if !changed_meaning.is_empty() => changed_meaning,
            Some(values) => {
                self.values(reader, writer, values.values().filter(|value| types.contains(Types::of(value))))?
            }
            None => match self.writer_parts(reader, written, types)? {
                Some(problems) if problems.is_empty() => problems,
                of_parts => {
                    let own = self.keywords(&self.reader.schema[reader], writer, types)?;
                    of_parts.filter(|_| !own.is_empty() && written.properties.is_empty()).unwrap_or(own)
                }
            },
        };
        if problems.is_empty() {
            self.reader.compatible.push((reader, writer, types));
        } else if self.reader.reused.contains(&(reader, writer, types)) {
            // The results since this pair began may rest on the wrong assumption that it is compatible.
            self.reader.forget_compatible_from(reader_start);
            self.writer.forget_compatible_from(writer_start);
        }
        self.reader.known.insert((reader, writer, types), problems.clone());
        self.effort.leave(problems)
    }

    fn meanings(&mut self, reader: NodeId, writer: NodeId, types: Types) -> Outcome {
        let read = meaning_of(self.reader.schema, reader, &mut self.effort)?;
        let written = meaning_of(self.writer.schema, writer, &mut self.effort)?;
        // The comparison of the parts decides for a node that combines several, and null has no meaning.
        let is_combined = |node: &Node| node.in_place().next().is_some();
        if types == Types::NULL
            || (read.is_none() && is_combined(&self.reader.schema[reader]))
            || (written.is_none() && is_combined(&self.writer.schema[writer]))
        {
            return Ok(Problems::default());
        }
        Ok(meaning::compare(read, written, self.roles))
    }

    fn values<'v>(&mut self, reader: NodeId, writer: NodeId, values: impl Iterator<Item = &'v Json>) -> Outcome {
        let mut problems = Problems::default();
        for value in values {
            if self.reader.validator.attempt(reader, value)?.is_err()
                && self.writer.validator.attempt(writer, value)?.is_ok()
            {
                let value = format!("the value {:.100}", value.to_string());
                problems.add(Problems::one("ENUM_ARRAY_NARROWED", self.roles.reader_lacks(value)));
            }
        }
        Ok(problems)
    }

    /// It is enough that the reader accepts one part of the writer's `allOf`, or all of its alternatives.
    fn writer_parts(&mut self, reader: NodeId, writer: &Node, types: Types) -> Result<Option<Problems>, TooComplex> {
        let mut last = None;
        for group in writer.all_of.chunks(1).chain([&*writer.any_of, &*writer.one_of]).filter(|group| !group.is_empty())
        {
            let mut problems = Problems::default();
            for part in group {
                problems.add(self.restricted(reader, *part, types)?);
            }
            if problems.is_empty() {
                return Ok(Some(problems));
            }
            last = Some(problems);
        }
        // One of several parts does not describe the writer, so its problems would mislead.
        Ok(last.filter(|_| writer.all_of.len() <= 1))
    }

    fn keywords(&mut self, reader: &Node, writer_id: NodeId, types: Types) -> Outcome {
        let writer = &self.writer.schema[writer_id];
        if !reader.types.contains(types) {
            let kind = if types.contains(reader.types) { "TYPE_NARROWED" } else { "TYPE_CHANGED" };
            return Ok(Problems::one(kind, self.roles.differ("the type", reader.types.describe(), types.describe())));
        }
        let mut problems = self.scalars(reader, writer, types);
        if types.contains(Types::ARRAY) {
            problems.add(self.arrays(reader, writer)?);
        }
        if types.contains(Types::OBJECT) {
            problems.add(self.properties(reader, writer)?);
            problems.add(self.objects(reader, writer)?);
        }
        for part in &reader.all_of {
            problems.add(self.restricted(*part, writer_id, types)?);
        }
        for alternatives in [&reader.any_of, &reader.one_of].into_iter().filter(|group| !group.is_empty()) {
            problems.add(self.alternatives(alternatives, writer_id, types)?);
        }
        problems.add(self.conditions(reader, writer)?);
        problems.add(self.unevaluated(reader, writer)?);
        Ok(problems)
    }

    fn alternatives(&mut self, alternatives: &[NodeId], writer_id: NodeId, types: Types) -> Outcome {
        let writer = &self.writer.schema[writer_id];
        let mut problems = Problems::default();
        for group in [&[writer_id][..], &writer.any_of, &writer.one_of].into_iter().filter(|group| !group.is_empty()) {
            problems = Problems::default();
            for (position, part) in group.iter().enumerate() {
                // An alternative usually keeps its position.
                let (before, after) = alternatives.split_at(position.min(alternatives.len()));
                for (_, single) in types.common(self.writer.schema[*part].types).members() {
                    problems.add(self.any_alternative(after.iter().chain(before), *part, single)?);
                }
            }
            if problems.is_empty() {
                break;
            }
        }
        Ok(problems)
    }

    fn any_alternative<'n>(&mut self, ids: impl Iterator<Item = &'n NodeId>, writer: NodeId, types: Types) -> Outcome {
        let mut closest: Option<Problems> = None;
        for id in ids {
            let problems = self.restricted(*id, writer, types)?;
            if problems.is_empty() {
                return Ok(problems);
            }
            if self.reader.schema[*id].types.contains(types) {
                closest = closest.filter(|best| best.weight() <= problems.weight()).or(Some(problems));
            }
        }
        let missing = || self.roles.reader_lacks(format_args!("an alternative for {}", types.describe()));
        Ok(closest.unwrap_or_else(|| Problems::one("SUM_TYPE_NARROWED", missing())))
    }

    fn scalars(&self, reader: &Node, writer: &Node, types: Types) -> Problems {
        let mut problems = self.unless(reader.values.is_none(), "ENUM_ADDED", "enum");
        if types.contains(Types::INTEGER) {
            problems.add(self.unless(
                is_implied(&reader.minimum, &writer.minimum, Ordering::Less),
                "MINIMUM_INCREASED",
                "minimum",
            ));
            problems.add(self.unless(
                is_implied(&reader.maximum, &writer.maximum, Ordering::Greater),
                "MAXIMUM_DECREASED",
                "maximum",
            ));
            let step =
                writer.multiple_of.clone().or_else(|| (!types.contains(Types::NUMBER)).then(|| Decimal::from(1)));
            let divides =
                reader.multiple_of.as_ref().is_none_or(|divisor| step.is_some_and(|step| step.is_multiple_of(divisor)));
            problems.add(self.unless(divides, "MULTIPLE_OF_CHANGED", "multipleOf"));
        }
        if types.contains(Types::STRING) {
            problems.add(self.counts(
                reader.length,
                writer.length,
                "Length",
                ["MIN_LENGTH_INCREASED", "MAX_LENGTH_DECREASED"],
            ));
            problems.add(self.unless(
                reader.pattern.is_none() || reader.pattern == writer.pattern,
                "PATTERN_CHANGED",
                "pattern",
            ));
        }
        problems
    }

    fn arrays(&mut self, reader: &Node, writer: &Node) -> Outcome {
        let mut problems =
            self.counts(reader.item_count, writer.item_count, "Items", ["MIN_ITEMS_INCREASED", "MAX_ITEMS_DECREASED"]);
        problems.add(self.unless(writer.unique_items || !reader.unique_items, "UNIQUE_ITEMS_ADDED", "uniqueItems"));
        for index in 0..reader.prefix_items.len().max(writer.prefix_items.len()) {
            problems.add(self.pair(reader.item(index), writer.item(index))?.at(&format!("[{index}]")));
        }
        problems.add(self.pair(reader.items, writer.items)?.at("[]"));
        problems.add(match (reader.contains, writer.contains) {
            (Some((read, wanted)), Some((written, given))) if self.is_equivalent(read, written)? => {
                self.counts(wanted, given, "Contains", ["CONTAINS_CHANGED"; 2])
            }
            (contains, _) => self.unless(contains.is_none(), "CONTAINS_CHANGED", "contains"),
        });
        Ok(problems)
    }

    fn properties(&mut self, reader: &Node, writer: &Node) -> Outcome {
        let mut problems = Problems::default();
        let removed = writer.properties.keys().filter(|name| !reader.properties.contains_key(*name));
        for name in reader.properties.keys().chain(removed) {
            let applied = |side: &mut Side<'_>, node: &Node| {
                let declared = side.validator.declarations(node, name);
                declared.map(|ids| if ids.is_empty() { vec![node.additional_properties] } else { ids })
            };
            let written = applied(&mut self.writer, writer)?;
            for read in applied(&mut self.reader, reader)? {
                let found = self.any_written(read, written.iter().copied())?;
                let Roles { reader: reading, writer: writing } = self.roles;
                let found = match (read, &*written) {
                    _ if found.is_empty() => continue,
                    (NodeId::NEVER, _) => Problems::one(
                        "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        format!("{reading} does not allow the property, and {writing} does"),
                    ),
                    (_, [NodeId::ANY]) if !writer.properties.contains_key(name) => Problems::one(
                        "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                        format!(
                            "only {reading} declares the property, and {writing} allows any value there because additionalProperties is not false"
                        ),
                    ),
                    _ => found,
                };
                problems.add(found.at(name));
            }
        }
        problems.add(self.undeclared_properties(reader, writer)?);
        Ok(problems)
    }

    fn undeclared_properties(&mut self, reader: &Node, writer: &Node) -> Outcome {
        let allows = self.pair(reader.additional_properties, writer.additional_properties)?.is_empty();
        let mut problems = self.unless(allows, "ADDITIONAL_PROPERTIES_NARROWED", "additionalProperties");
        for (pattern, read) in &reader.pattern_properties {
            // A new pattern may overlap with any of the writer's.
            let all = || writer.pattern_properties.values().chain([&writer.additional_properties]).collect();
            for written in writer.pattern_properties.get(pattern).map_or_else(all, |same| vec![same]) {
                problems.add(self.pair(*read, *written)?.at(pattern));
            }
        }
        for (pattern, written) in &writer.pattern_properties {
            if !reader.pattern_properties.contains_key(pattern) {
                problems.add(self.pair(reader.additional_properties, *written)?.at(pattern));
            }
        }
        Ok(problems)
    }

    fn objects(&mut self, reader: &Node, writer: &Node) -> Outcome {
        self.effort.spend(reader.required.len() + reader.dependencies.len() * writer.dependencies.len() / 16)?;
        let kinds = ["MIN_PROPERTIES_INCREASED", "MAX_PROPERTIES_DECREASED"];
        let mut problems = self.counts(reader.property_count, writer.property_count, "Properties", kinds);
        for name in reader.required.difference(&writer.required) {
            if !reader
                .properties
                .get(name)
                .is_some_and(|id| self.reader.schema[*id].annotations.contains_key("default"))
            {
                let description = self.roles.differ("the property", "required without a default", "not required");
                problems.add(Problems::one("REQUIRED_ATTRIBUTE_ADDED", description).at(name));
            }
        }
        let allows = self.restricted(reader.property_names, writer.property_names, Types::STRING)?.is_empty();
        problems.add(self.unless(allows, "PROPERTY_NAMES_NARROWED", "propertyNames"));
        for (name, read) in &reader.dependencies {
            let written = writer.dependencies.iter().filter(|(other, _)| other == name).map(|(_, id)| *id);
            let allows = self.any_written(*read, written.chain([NodeId::ANY]))?.is_empty();
            problems.add(self.unless(allows, "DEPENDENCY_NARROWED", "dependencies").at(name));
        }
        Ok(problems)
    }

    /// A value satisfies all of `written`, so it is enough that the reader accepts one.
    fn any_written(&mut self, reader: NodeId, written: impl Iterator<Item = NodeId>) -> Outcome {
        let mut problems = Problems::default();
        for writer in written {
            problems = self.pair(reader, writer)?;
            if problems.is_empty() {
                break;
            }
        }
        Ok(problems)
    }

    fn conditions(&mut self, reader: &Node, writer: &Node) -> Outcome {
        let mut problems = Problems::default();
        if let Some(not) = reader.not {
            let allows = self.is_reverse(not, writer.not.unwrap_or(NodeId::NEVER))?;
            problems.add(self.unless(allows, "NOT_TYPE_EXTENDED", "not"));
        }
        match (reader.condition, writer.condition) {
            (Some(read), Some(written)) if self.is_equivalent(read[0], written[0])? => {
                problems.add(self.pair(read[1], written[1])?);
                problems.add(self.pair(read[2], written[2])?);
            }
            (condition, _) => problems.add(self.unless(condition.is_none(), "CONDITION_CHANGED", "if")),
        }
        Ok(problems)
    }

    /// The reader must evaluate what the writer does, and accept the writer's rest.
    fn unevaluated(&mut self, reader: &Node, writer: &Node) -> Outcome {
        let mut problems = Problems::default();
        for (keyword, read, written) in [
            ("unevaluatedProperties", reader.unevaluated_properties, writer.unevaluated_properties),
            ("unevaluatedItems", reader.unevaluated_items, writer.unevaluated_items),
        ] {
            let Some(read) = read.filter(|read| *read != NodeId::ANY) else { continue };
            let allows = self.pair(read, written.unwrap_or_default())?.is_empty();
            problems.add(self.unless(allows, "UNEVALUATED_NARROWED", keyword));
            let kept: HashSet<_> = evaluated(self.reader.schema, reader, &mut self.effort)?.into_iter().collect();
            for name in evaluated(self.writer.schema, writer, &mut self.effort)? {
                problems.add(self.unless(kept.contains(&name), "UNEVALUATED_NARROWED", keyword).at(&name));
            }
        }
        Ok(problems)
    }

    fn counts(&self, reader: Count, writer: Count, noun: &str, [min, max]: [&'static str; 2]) -> Problems {
        let mut problems = self.unless(reader.min <= writer.min, min, format_args!("min{noun}"));
        let allows = reader.max.unwrap_or(u64::MAX) >= writer.max.unwrap_or(u64::MAX);
        problems.add(self.unless(allows, max, format_args!("max{noun}")));
        problems
    }

    fn unless(&self, allows: bool, kind: &'static str, keyword: impl std::fmt::Display) -> Problems {
        if allows {
            return Problems::default();
        }
        let Roles { reader, writer } = self.roles;
        Problems::one(kind, format!("the keyword {keyword} of {reader} rejects values that {writer} allows"))
    }
}

/// The node's own meaning, or that of a part of its `allOf`, or of its only alternative to null.
fn meaning_of(schema: &Schema, id: NodeId, effort: &mut Effort) -> Result<Option<Meaning>, TooComplex> {
    let mut queue = vec![id];
    let mut seen = HashSet::new();
    let mut found = None;
    let mut types = Types::ALL;
    while let Some(node) = queue.pop().map(|id| &schema[id]) {
        found = found.or_else(|| Meaning::of_annotations(&node.annotations, "title"));
        types = types.common(node.types);
        effort
            .spend((node.all_of.len() + node.any_of.len() + node.one_of.len()) / 16 + usize::from(!seen.is_empty()))?;
        let mut others = node.any_of.iter().chain(&node.one_of).filter(|id| schema[**id].types != Types::NULL);
        let only = match (others.next(), others.next()) {
            (only, None) => only,
            _ => None,
        };
        queue.extend(node.all_of.iter().chain(only).filter(|id| seen.insert(**id)));
    }
    // A decimal is a number, or else its unscaled bytes in Base64.
    Ok(if types.contains(Types::STRING) { found } else { found.map(Meaning::with_scale_in_value) })
}

/// Whether the writer's bound implies the reader's. `looser` is the direction in which a bound allows more.
fn is_implied(reader: &Option<Bound>, writer: &Option<Bound>, looser: Ordering) -> bool {
    let (Some(reader), Some(writer)) = (reader, writer) else { return reader.is_none() };
    let order = reader.limit.cmp(&writer.limit);
    order == looser || (order.is_eq() && (writer.is_exclusive || !reader.is_exclusive))
}

/// Labels for the properties and items that a node and its combined subschemas can evaluate.
fn evaluated(schema: &Schema, node: &Node, effort: &mut Effort) -> Result<Vec<String>, TooComplex> {
    let mut labels = Vec::new();
    let mut queue = vec![node];
    let mut seen = HashSet::new();
    while let Some(node) = queue.pop() {
        labels.extend(node.properties.keys().chain(node.pattern_properties.keys()).cloned());
        labels.extend((0..node.prefix_items.len()).map(|index| format!("[{index}]")));
        let rest = [
            ("*", node.evaluates_properties || (!seen.is_empty() && node.unevaluated_properties.is_some())),
            ("[]", node.evaluates_items || (!seen.is_empty() && node.unevaluated_items.is_some())),
            ("[contains]", node.contains.is_some()),
        ];
        labels.extend(rest.into_iter().filter(|(_, applies)| *applies).map(|(label, _)| label.to_owned()));
        queue.extend(node.in_place().filter(|id| seen.insert(*id)).map(|id| &schema[id]));
    }
    effort.spend(labels.len() + seen.len()).map(|()| labels)
}
