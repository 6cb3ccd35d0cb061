//! Writes a schema with its attributes in the order of Java's `Schema.toString`, which Confluent's registry stores.

use std::collections::{HashMap, HashSet};

use super::{Field, Kind, Schema, TypeId, split_name};
use crate::json::sorted_members;
use crate::limits::MAX_DEPTH;
use crate::schema::Form;
use crate::{Json, Members};

impl Schema {
    pub(crate) fn print(&self, form: Form) -> Json {
        Printer::new(self, form, self.first_own).any(self.root, "")
    }

    /// With the definitions of the referenced types. `None` if no single valid text can hold them.
    pub(crate) fn print_inlined(&self, form: Form) -> Option<String> {
        if self.first_own == TypeId(0) {
            return Some(self.print(form).to_string());
        }
        let text = Printer::new(self, form, TypeId(0)).any(self.root, "").to_string();
        (self.has_one_meaning_per_name() && Json::parse(&text).is_ok()).then_some(text)
    }

    /// Several references may define a type.
    fn has_one_meaning_per_name(&self) -> bool {
        let outline =
            |id| Printer::new(self, Form::Normalized, TypeId(self.types.len())).definition(id, "").to_string();
        let mut first = HashMap::new();
        (0..self.types.len()).map(TypeId).all(|id| {
            let Some(name) = &self[id].name else { return true };
            let this = outline(id);
            *first.entry(name).or_insert_with(|| this.clone()) == this
        })
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    form: Form,
    /// The types before this one are only named.
    first_defined: TypeId,
    defined: HashSet<&'a str>,
    depth: usize,
}

impl<'a> Printer<'a> {
    fn new(schema: &'a Schema, form: Form, first_defined: TypeId) -> Self {
        Self { schema, form, first_defined, defined: HashSet::new(), depth: 0 }
    }

    fn any(&mut self, id: TypeId, enclosing: &str) -> Json {
        let schema = self.schema;
        // A chain of names has any length. Beyond this depth the text does not parse anyway.
        if let Some(name) = &schema[id].name
            && (id < self.first_defined || self.depth > MAX_DEPTH + 1 || !self.defined.insert(name))
        {
            return relative(name, enclosing).into();
        }
        self.depth += 1;
        let json = self.definition(id, enclosing);
        self.depth -= 1;
        json
    }

    fn definition(&mut self, id: TypeId, enclosing: &str) -> Json {
        let this = &self.schema[id];
        let mut out = Members::new();
        let mut namespace = enclosing;
        set(&mut out, "type", Some(if this.is_error { "error" } else { this.kind.name() }));
        if let Some(name) = &this.name {
            namespace = split_name(name).0;
            set(&mut out, "name", Some(this.short_label()));
            set(&mut out, "namespace", (namespace != enclosing).then_some(namespace));
            set(&mut out, "doc", this.doc.as_deref());
        }
        match &this.kind {
            Kind::Union(branches) => return Json::Array(branches.iter().map(|id| self.any(*id, namespace)).collect()),
            Kind::Fixed(size) => set(&mut out, "size", Some(Json::integer(*size as u64))),
            Kind::Enum { symbols, default } => {
                set(&mut out, "symbols", Some(Json::Array(symbols.iter().cloned().map(Json::String).collect())));
                set(&mut out, "default", default.as_deref());
            }
            Kind::Array(items) => set(&mut out, "items", Some(self.any(*items, namespace))),
            Kind::Map(values) => set(&mut out, "values", Some(self.any(*values, namespace))),
            Kind::Record(fields) => {
                let fields = fields.iter().map(|(name, field)| self.field(name, field, namespace)).collect();
                set(&mut out, "fields", Some(Json::Array(fields)));
            }
            primitive if this.properties.is_empty() => return primitive.name().into(),
            _ => {}
        }
        out.extend(self.properties(&this.properties));
        let alias = |alias: &String| match split_name(alias) {
            ("", simple) if !namespace.is_empty() => format!(".{simple}"),
            _ => relative(alias, namespace).to_owned(),
        };
        set(&mut out, "aliases", self.aliases(this.aliases.iter().map(alias).collect()));
        Json::Object(out)
    }

    fn field(&mut self, name: &str, field: &Field, namespace: &str) -> Json {
        let default = |default: &Json| if self.form == Form::Normalized { default.sorted() } else { default.clone() };
        let default = field.default.as_ref().map(default);
        let mut out = Members::new();
        set(&mut out, "name", Some(name));
        set(&mut out, "type", Some(self.any(field.type_id, namespace)));
        set(&mut out, "doc", field.doc.as_deref());
        set(&mut out, "default", default);
        set(&mut out, "order", field.order.as_deref());
        set(&mut out, "aliases", self.aliases(field.aliases.iter().cloned().collect()));
        out.extend(self.properties(&field.properties));
        Json::Object(out)
    }

    fn properties(&self, properties: &Members) -> Members {
        if self.form == Form::Normalized { sorted_members(properties) } else { properties.clone() }
    }

    fn aliases(&self, mut aliases: Vec<String>) -> Option<Json> {
        if self.form == Form::Normalized {
            aliases.sort_unstable();
        }
        (!aliases.is_empty()).then(|| Json::Array(aliases.into_iter().map(Json::String).collect()))
    }
}

fn relative<'a>(full_name: &'a str, enclosing: &str) -> &'a str {
    let (namespace, simple) = split_name(full_name);
    if namespace == enclosing && Kind::primitive(simple).is_none() { simple } else { full_name }
}

fn set(out: &mut Members, name: &str, value: Option<impl Into<Json>>) {
    out.extend(value.map(|value| (name.to_owned(), value.into())));
}
