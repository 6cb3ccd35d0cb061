//! Turns the keywords of a JSON Schema into nodes. A queue replaces recursion, because `$ref` chains have any length.

use std::collections::HashMap;
use std::sync::OnceLock;

use indexmap::IndexMap;

use super::resolve::Resolver;
use super::{Bound, Count, Node, NodeId, Schema, Types, identity};
use crate::error::invalid;
use crate::limits::{Budget, MAX_ELEMENTS, MAX_PATTERNS};
use crate::{DataError, Decimal, Dependency, Json, Members, SchemaError};

impl Schema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, SchemaError> {
        let document = Box::new(Json::parse(text)?);
        let parse = |Dependency { name, text }: &Dependency| {
            Json::parse(text).map_err(|error| SchemaError(format!("reference {name}: {error}")))
        };
        let referenced = dependencies.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut resolver = Resolver::default();
        // Direct references come last in the list, and have priority over indirect ones of the same name.
        for (dependency, document) in dependencies.iter().zip(&referenced).rev() {
            resolver.add(&dependency.name, document)?;
        }
        resolver.add("", &document)?;

        let nodes = vec![Node::default(), Node { types: Types::NONE, ..Node::default() }];
        let mut compiler =
            Compiler { resolver, nodes, ids: HashMap::new(), queue: Vec::new(), place: "", copies: Budget::default() };
        let root = compiler.subschema(&document)?;
        while let Some((id, json, place)) = compiler.queue.pop() {
            compiler.place = place;
            let locate =
                |error: SchemaError| if place.is_empty() { error } else { error.within(format_args!("in {place:?}")) };
            compiler.nodes[id.0] = compiler.node(json).map_err(locate)?;
        }

        let nodes = compiler.nodes;
        let patterns = nodes.iter().flat_map(|node| node.pattern.iter().chain(node.pattern_properties.keys()));
        let patterns: HashMap<_, _> = patterns.map(|pattern| (pattern.clone(), OnceLock::new())).collect();
        if patterns.len() > MAX_PATTERNS {
            invalid!("the schema has more than {MAX_PATTERNS} different patterns");
        }
        Ok(Self { document, nodes, root, patterns })
    }
}

struct Compiler<'a> {
    resolver: Resolver<'a>,
    nodes: Vec<Node>,
    /// By the address of the subschema.
    ids: HashMap<*const Json, NodeId>,
    queue: Vec<(NodeId, &'a Json, &'a str)>,
    /// The nearest property or definition, for error messages.
    place: &'a str,
    /// Pays for the values that nodes copy. A `$ref` may point into such a value, whose parts are then copied again.
    copies: Budget,
}

impl<'a> Compiler<'a> {
    fn subschema(&mut self, json: &'a Json) -> Result<NodeId, SchemaError> {
        match json {
            Json::Bool(accepts) => return Ok(if *accepts { NodeId::ANY } else { NodeId::NEVER }),
            Json::Object(members) if members.is_empty() => return Ok(NodeId::ANY),
            Json::Object(_) => {}
            other => invalid!("a schema must be an object or a boolean, not {}", other.type_name()),
        }
        if let Some(id) = self.ids.get(&std::ptr::from_ref(json)) {
            return Ok(*id);
        }
        let id = self.add(Node::default())?;
        self.ids.insert(json, id);
        self.queue.push((id, json, self.place));
        Ok(id)
    }

    fn add(&mut self, node: Node) -> Result<NodeId, SchemaError> {
        if self.nodes.len() >= MAX_ELEMENTS {
            invalid!("the schema has more than {MAX_ELEMENTS} subschemas");
        }
        self.nodes.push(node);
        Ok(NodeId(self.nodes.len() - 1))
    }

    fn node(&mut self, json: &'a Json) -> Result<Node, SchemaError> {
        let mut node = Node { annotations: annotations(json), ..Node::default() };
        for copied in node.annotations.values().chain(json.get("enum")).chain(json.get("const")) {
            charge(copied, &mut self.copies)?;
        }
        for keyword in ["definitions", "$defs"] {
            // Confluent ignores a definition that nothing uses, so only the keyword's type is checked.
            read(json, keyword, "an object", Json::as_object)?;
        }
        for keyword in ["$ref", "$dynamicRef", "$recursiveRef"] {
            if let Some(reference) = read(json, keyword, "a string", Json::as_str)? {
                let target = self.resolver.resolve(json, reference)?;
                node.all_of.push(self.subschema(target)?);
            }
        }
        // Up to draft 7, `$ref` replaces the keywords beside it.
        if !node.all_of.is_empty() && !self.resolver.is_modern(json) {
            return Ok(node);
        }
        scalar_keywords(json, &mut node)?;
        self.array_keywords(json, &mut node)?;
        self.object_keywords(json, &mut node)?;
        node.all_of.extend(self.list(json, "allOf")?);
        node.any_of = self.list(json, "anyOf")?;
        node.one_of = self.list(json, "oneOf")?;
        node.not = self.one(json, "not")?;
        if let Some(condition) = self.one(json, "if")? {
            let then = self.one(json, "then")?;
            let otherwise = self.one(json, "else")?;
            node.condition = Some([condition, then.unwrap_or_default(), otherwise.unwrap_or_default()]);
        }
        // Without other subschemas of the same value, unevaluated properties are simply additional ones.
        if node.in_place().next().is_none()
            && let Some(rest) = node.unevaluated_properties.take().filter(|_| !node.evaluates_properties)
        {
            (node.additional_properties, node.evaluates_properties) = (rest, true);
        }
        Ok(node)
    }

    fn array_keywords(&mut self, json: &'a Json, node: &mut Node) -> Result<(), SchemaError> {
        let is_tuple = matches!(json.get("items"), Some(Json::Array(_)));
        let (prefix, rest) = if is_tuple { ("items", "additionalItems") } else { ("prefixItems", "items") };
        node.prefix_items = self.list(json, prefix)?;
        if let Some(items) = self.one(json, rest)? {
            (node.items, node.evaluates_items) = (items, true);
        }
        node.item_count = count(json, "Items", 0)?;
        let boolean = |json: &Json| if let Json::Bool(value) = json { Some(*value) } else { None };
        node.unique_items = read(json, "uniqueItems", "a boolean", boolean)?.unwrap_or_default();
        node.contains = self.one(json, "contains")?.zip(Some(count(json, "Contains", 1)?));
        node.unevaluated_items = self.one(json, "unevaluatedItems")?;
        Ok(())
    }

    fn object_keywords(&mut self, json: &'a Json, node: &mut Node) -> Result<(), SchemaError> {
        node.properties = self.named(json, "properties")?;
        node.pattern_properties = self.named(json, "patternProperties")?;
        if let Some(additional) = self.one(json, "additionalProperties")? {
            (node.additional_properties, node.evaluates_properties) = (additional, true);
        }
        node.required = read(json, "required", "an array of names", Json::to_strings)?.into_iter().flatten().collect();
        node.property_count = count(json, "Properties", 0)?;
        node.property_names = self.one(json, "propertyNames")?.unwrap_or_default();
        node.unevaluated_properties = self.one(json, "unevaluatedProperties")?;
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in read(json, keyword, "an object", Json::as_object)?.into_iter().flatten() {
                let id = match dependency.to_strings() {
                    Some(names) => self.add(Node { required: names.into_iter().collect(), ..Node::default() })?,
                    None => self.subschema(dependency).map_err(|error| error.within(keyword))?,
                };
                node.dependencies.push((name.clone(), id));
            }
        }
        Ok(())
    }

    fn one(&mut self, json: &'a Json, keyword: &str) -> Result<Option<NodeId>, SchemaError> {
        json.get(keyword).map(|inner| self.subschema(inner).map_err(|error| error.within(keyword))).transpose()
    }

    fn list(&mut self, json: &'a Json, keyword: &str) -> Result<Vec<NodeId>, SchemaError> {
        let items = read(json, keyword, "an array of schemas", Json::as_array)?;
        if matches!((keyword, items), ("anyOf" | "oneOf", Some([]))) {
            invalid!("{keyword:?} must not be empty");
        }
        items.into_iter().flatten().map(|item| self.subschema(item).map_err(|error| error.within(keyword))).collect()
    }

    fn named(&mut self, json: &'a Json, keyword: &str) -> Result<IndexMap<String, NodeId>, SchemaError> {
        let outer = self.place;
        let mut ids = IndexMap::new();
        for (name, inner) in read(json, keyword, "an object", Json::as_object)?.into_iter().flatten() {
            self.place = name;
            ids.insert(name.clone(), self.subschema(inner).map_err(|error| error.within(format_args!("{name:?}")))?);
        }
        self.place = outer;
        Ok(ids)
    }
}

fn annotations(json: &Json) -> Members {
    let is_kept = |name: &str| matches!(name, "title" | "description" | "default") || name.starts_with("connect.");
    let members = json.as_object().into_iter().flatten();
    members.filter(|(name, _)| is_kept(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn charge(json: &Json, budget: &mut Budget) -> Result<(), DataError> {
    budget.value(0)?;
    match json {
        Json::Null | Json::Bool(_) => Ok(()),
        Json::Number(text) | Json::String(text) => budget.bytes(text.len()),
        Json::Array(items) => items.iter().try_for_each(|item| charge(item, budget)),
        Json::Object(members) => members.iter().try_for_each(|(name, member)| {
            budget.bytes(name.len())?;
            charge(member, budget)
        }),
    }
}

fn scalar_keywords(json: &Json, node: &mut Node) -> Result<(), SchemaError> {
    node.types =
        read(json, "type", "null, boolean, integer, number, string, array or object", types)?.unwrap_or_default();
    let entry = |value: &Json| (identity(value), value.clone());
    node.values = read(json, "enum", "an array", Json::as_array)?.map(|values| values.iter().map(entry).collect());
    if let Some((key, value)) = json.get("const").map(entry) {
        let is_listed = node.values.as_ref().is_none_or(|values| values.contains_key(&key));
        node.values = Some(is_listed.then_some((key, value)).into_iter().collect());
    }
    // Of two equal bounds the exclusive one counts: `max_by` returns the last, and `min_by` the first.
    node.minimum = bounds(json, "minimum", "exclusiveMinimum")?.max_by(|a, b| a.limit.cmp(&b.limit));
    node.maximum = bounds(json, "maximum", "exclusiveMaximum")?.rev().min_by(|a, b| a.limit.cmp(&b.limit));
    let positive = |json| number(json).filter(|number| *number > Decimal::default());
    node.multiple_of = read(json, "multipleOf", "a positive number", positive)?;
    node.length = count(json, "Length", 0)?;
    node.pattern = read(json, "pattern", "a string", Json::as_str)?.map(str::to_owned);
    Ok(())
}

fn types(json: &Json) -> Option<Types> {
    json.as_array().unwrap_or(std::slice::from_ref(json)).iter().try_fold(Types::NONE, |all, name| {
        Types::NAMES.iter().find(|(known, _)| name.as_str() == Some(known)).map(|(_, types)| all.with(*types))
    })
}

fn bounds(json: &Json, plain: &str, exclusive: &str) -> Result<impl DoubleEndedIterator<Item = Bound>, SchemaError> {
    let bound = |keyword, is_exclusive| {
        read(json, keyword, "a number", |json| number(json).map(|limit| Bound { limit, is_exclusive }))
    };
    let found = match json.get(exclusive) {
        // Draft 4.
        Some(Json::Bool(is_exclusive)) => [bound(plain, *is_exclusive)?, None],
        _ => [bound(plain, false)?, bound(exclusive, true)?],
    };
    Ok(found.into_iter().flatten())
}

fn number(json: &Json) -> Option<Decimal> {
    if let Json::Number(text) = json { text.parse().ok() } else { None }
}

fn count(json: &Json, noun: &str, default_min: u64) -> Result<Count, SchemaError> {
    let limit = |end| read(json, &format!("{end}{noun}"), "a count", |json| json.to_integer().ok());
    Ok(Count { min: limit("min")?.unwrap_or(default_min), max: limit("max")? })
}

fn read<'a, T>(
    json: &'a Json,
    keyword: &str,
    expected: &str,
    convert: impl FnOnce(&'a Json) -> Option<T>,
) -> Result<Option<T>, SchemaError> {
    let wrong = || SchemaError(format!("{keyword:?} must be {expected}"));
    json.get(keyword).map(|value| convert(value).ok_or_else(wrong)).transpose()
}
