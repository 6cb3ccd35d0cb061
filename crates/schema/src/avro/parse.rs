//! Reads an Avro schema from its JSON text.

use std::collections::{HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::{Field, Kind, Logical, Schema, Type, TypeId, split_name};
use crate::error::invalid;
use crate::limits::{MAX_ELEMENTS, MAX_NAME_BYTES};
use crate::schema::Form;
use crate::{Dependency, Json, Members, SchemaError};

impl Schema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self, SchemaError> {
        let mut parser = Parser::default();
        let root = parser.documents(text, dependencies).map_err(|error| match parser.undefined.take() {
            // A second pass stops at the name's first use, and so can say where that is.
            Some(name) => {
                let mut strict = Parser { undefined: Some(name), ..Parser::default() };
                strict.documents(text, dependencies).err().unwrap_or(error)
            }
            None => error,
        })?;
        let schema = Self { types: parser.types, first_own: TypeId(parser.document_start), root };
        // The printed form defines each type at its first use, which can be much deeper than its place in the text.
        if parser.has_forward_references {
            Json::parse(&schema.print(Form::Canonical).to_string())?;
        }
        Ok(schema)
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: HashMap<String, TypeId>,
    /// The index of the current document's first type.
    document_start: usize,
    elements: usize,
    /// The types that the current document has used, and not yet defined.
    forward: IndexMap<String, TypeId>,
    has_forward_references: bool,
    /// A name that its document uses and never defines.
    undefined: Option<String>,
}

impl Parser {
    fn documents(&mut self, text: &str, dependencies: &[Dependency]) -> Result<TypeId, SchemaError> {
        for Dependency { name, text } in dependencies {
            self.document(text).map_err(|error| error.within(format_args!("reference {name}")))?;
        }
        self.document(text)
    }

    fn document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        self.document_start = self.types.len();
        let root = self.any(Json::parse(text).or_else(|_| Json::parse(&without_comments(text)))?, "")?;
        let Some((name, _)) = self.forward.iter().min_by_key(|(_, id)| **id) else { return Ok(root) };
        self.undefined = Some(name.clone());
        Err(unknown(name))
    }

    fn any(&mut self, json: Json, namespace: &str) -> Result<TypeId, SchemaError> {
        self.count(1)?;
        let (name, mut properties) = match json {
            Json::String(name) if Kind::primitive(&name).is_none() => return self.lookup(&name, namespace),
            Json::String(name) => (name, Members::new()),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(mut members) => (required_text(&mut members, "type")?, members),
            other => invalid!("a type must be a name, an object or an array, not {}", other.type_name()),
        };
        let kind = match (name.as_str(), Kind::primitive(&name)) {
            (_, Some(kind)) => kind,
            ("record" | "error" | "enum" | "fixed", _) => return self.named(&name, properties, namespace),
            ("array", _) => Kind::Array(self.any(required(&mut properties, "items")?, namespace)?),
            ("map", _) => Kind::Map(self.any(required(&mut properties, "values")?, namespace)?),
            _ => return self.lookup(&name, namespace),
        };
        drop_reserved(&mut properties);
        Ok(self.add(Type { logical: Logical::of(&kind, &properties), kind, properties, ..Type::default() }))
    }

    fn union(&mut self, branches: Vec<Json>, namespace: &str) -> Result<TypeId, SchemaError> {
        let branches = branches.into_iter().map(|branch| self.any(branch, namespace)).collect::<Result<Vec<_>, _>>()?;
        let mut labels = HashSet::new();
        for branch in branches.iter().map(|branch| &self.types[branch.0]) {
            if matches!(branch.kind, Kind::Union(_)) {
                invalid!("a union cannot directly contain a union");
            }
            if !labels.insert(branch.label()) {
                invalid!("the union has {} twice", branch.label());
            }
        }
        Ok(self.add(Type { kind: Kind::Union(branches), ..Type::default() }))
    }

    fn named(&mut self, keyword: &str, mut members: Members, enclosing: &str) -> Result<TypeId, SchemaError> {
        let declared = text(&mut members, "namespace")?;
        let name = qualify(&required_text(&mut members, "name")?, declared.as_deref().unwrap_or(enclosing))?;
        let (namespace, simple) = split_name(&name);
        check_name(simple)?;
        if Kind::primitive(&name).is_some() {
            invalid!("a type cannot be named {name}");
        }
        let aliases =
            self.aliases(&mut members)?.iter().map(|alias| qualify(alias, namespace)).collect::<Result<_, _>>()?;
        let doc = doc(&mut members);
        // The name is defined first, because a record's fields may use it. Two references may both define a type.
        let id = self.forward.swap_remove(&name).unwrap_or_else(|| self.add(Type::default()));
        self.types[id.0] =
            Type { name: Some(name.clone()), doc, aliases, is_error: keyword == "error", ..Type::default() };
        if self.names.insert(name.clone(), id).is_some_and(|earlier| earlier.0 >= self.document_start) {
            invalid!("the type {name} is defined twice; refer to it by its name");
        }
        let kind = match keyword {
            "enum" => enumeration(&mut members),
            "fixed" => fixed(&mut members),
            _ => self.record(&mut members, namespace),
        };
        let kind = kind.map_err(|error| error.within(format_args!("{keyword} {simple}")))?;
        drop_reserved(&mut members);
        let defined = &mut self.types[id.0];
        (defined.logical, defined.kind, defined.properties) = (Logical::of(&kind, &members), kind, members);
        Ok(id)
    }

    fn record(&mut self, members: &mut Members, namespace: &str) -> Result<Kind, SchemaError> {
        let Json::Array(declared) = required(members, "fields")? else { invalid!("\"fields\" must be an array") };
        let mut fields = IndexMap::new();
        for field in declared {
            let Json::Object(mut members) = field else { invalid!("each field must be an object") };
            let name = required_text(&mut members, "name")?;
            check_name(&name)?;
            if fields.contains_key(&name) {
                invalid!("the field {name} is defined twice");
            }
            let field = self.field(members, namespace).map_err(|error| error.within(format_args!("field {name}")))?;
            fields.insert(name, field);
        }
        Ok(Kind::Record(fields))
    }

    fn field(&mut self, mut members: Members, namespace: &str) -> Result<Field, SchemaError> {
        let order = text(&mut members, "order")?.map(|order| order.to_lowercase()).filter(|order| order != "ascending");
        if !matches!(order.as_deref(), None | Some("descending" | "ignore")) {
            invalid!("\"order\" must be ascending, descending or ignore");
        }
        Ok(Field {
            type_id: self.any(required(&mut members, "type")?, namespace)?,
            doc: doc(&mut members),
            default: members.shift_remove("default"),
            order,
            aliases: self.aliases(&mut members)?.into_iter().collect(),
            properties: members,
        })
    }

    fn aliases(&mut self, members: &mut Members) -> Result<Vec<String>, SchemaError> {
        let Some(aliases) = members.shift_remove("aliases") else { return Ok(Vec::new()) };
        let Some(aliases) = aliases.to_strings() else { invalid!("\"aliases\" must be an array of strings") };
        self.count(aliases.len()).map(|()| aliases)
    }

    fn lookup(&mut self, name: &str, namespace: &str) -> Result<TypeId, SchemaError> {
        let full_name = qualify(name, namespace)?;
        let known = self.names.get(&full_name).or_else(|| self.forward.get(&full_name));
        if let Some(id) = known.or_else(|| self.names.get(name)) {
            return Ok(*id);
        }
        if self.undefined.as_ref() == Some(&full_name) {
            return Err(unknown(name));
        }
        let id = self.add(Type { name: Some(full_name.clone()), ..Type::default() });
        self.forward.insert(full_name, id);
        self.has_forward_references = true;
        Ok(id)
    }

    fn add(&mut self, new: Type) -> TypeId {
        self.types.push(new);
        TypeId(self.types.len() - 1)
    }

    fn count(&mut self, elements: usize) -> Result<(), SchemaError> {
        self.elements += elements;
        if self.elements > MAX_ELEMENTS {
            invalid!("the schema has more than {MAX_ELEMENTS} types and aliases");
        }
        Ok(())
    }
}

fn unknown(name: &str) -> SchemaError {
    SchemaError(format!("unknown type {name:?}: define it, or add a reference to its schema"))
}

fn enumeration(members: &mut Members) -> Result<Kind, SchemaError> {
    let Some(declared) = required(members, "symbols")?.to_strings() else {
        invalid!("\"symbols\" must be an array of strings")
    };
    let mut symbols = IndexSet::new();
    for symbol in declared {
        check_name(&symbol)?;
        if let Some(symbol) = symbols.replace(symbol) {
            invalid!("the symbol {symbol} is listed twice");
        }
    }
    let default = text(members, "default")?;
    if default.as_ref().is_some_and(|default| !symbols.contains(default)) {
        invalid!("the default is not one of the symbols");
    }
    Ok(Kind::Enum { symbols, default })
}

fn fixed(members: &mut Members) -> Result<Kind, SchemaError> {
    match required(members, "size")?.to_integer::<i32>().map(usize::try_from) {
        Ok(Ok(size)) => Ok(Kind::Fixed(size)),
        _ => invalid!("\"size\" must be a number of bytes"),
    }
}

/// As in Java, the attributes of other kinds are not kept as properties.
fn drop_reserved(members: &mut Members) {
    const RESERVED: [&str; 9] = ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "values"];
    members.retain(|name, _| !RESERVED.contains(&name.as_str()));
}

fn qualify(name: &str, namespace: &str) -> Result<String, SchemaError> {
    let (namespace, simple) = name.rsplit_once('.').unwrap_or((namespace, name));
    if namespace.len() + simple.len() >= MAX_NAME_BYTES {
        invalid!("a name has more than {MAX_NAME_BYTES} bytes");
    }
    if namespace.starts_with('.') {
        invalid!("the namespace {namespace:?} starts with a dot");
    }
    Ok(if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") })
}

fn check_name(name: &str) -> Result<(), SchemaError> {
    if name.len() > MAX_NAME_BYTES {
        invalid!("a name has more than {MAX_NAME_BYTES} bytes");
    }
    if name.is_empty() || name.starts_with(char::is_numeric) || !name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        invalid!("invalid name {name:?}: use letters, digits and underscores, and no digit first");
    }
    Ok(())
}

fn required(members: &mut Members, name: &str) -> Result<Json, SchemaError> {
    members.shift_remove(name).ok_or_else(|| SchemaError(format!("{name:?} is missing")))
}

fn required_text(members: &mut Members, name: &str) -> Result<String, SchemaError> {
    text(members, name)?.ok_or_else(|| SchemaError(format!("{name:?} is missing")))
}

/// As in Java, one that is not a string is dropped.
fn doc(members: &mut Members) -> Option<String> {
    text(members, "doc").ok().flatten()
}

fn text(members: &mut Members, name: &str) -> Result<Option<String>, SchemaError> {
    match members.shift_remove(name) {
        None | Some(Json::Null) => Ok(None),
        Some(Json::String(text)) => Ok(Some(text)),
        Some(other) => invalid!("{name:?} must be a string, not {}", other.type_name()),
    }
}

/// Blanks the comments that Java's parser allows. Lines and columns stay in place for error messages.
fn without_comments(mut rest: &str) -> String {
    let mut out = String::with_capacity(rest.len());
    let mut in_string = false;
    let mut is_escaped = false;
    while let Some(next) = rest.chars().next() {
        let comment_end = match rest.as_bytes() {
            [b'/', b'/', ..] if !in_string => rest.find(['\n', '\r']).unwrap_or(rest.len()),
            [b'/', b'*', ..] if !in_string => rest[2..].find("*/").map_or(rest.len(), |end| end + 4),
            _ => {
                in_string ^= next == '"' && !is_escaped;
                is_escaped = next == '\\' && !is_escaped;
                out.push(next);
                rest = &rest[next.len_utf8()..];
                continue;
            }
        };
        out.extend(rest[..comment_end].chars().map(|character| if character == '\n' { '\n' } else { ' ' }));
        rest = &rest[comment_end..];
    }
    out
}
