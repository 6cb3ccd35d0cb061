//! Finds the target of a `$ref` in a schema, its registered references and the meta-schemas. A URI is only a name: nothing is fetched.

use std::collections::HashMap;
use std::rc::Rc;

use percent_encoding::percent_decode_str;

use super::meta_schema;
use crate::error::invalid;
use crate::limits::{MAX_ELEMENTS, MAX_NAME_BYTES};
use crate::{Json, SchemaError};

#[derive(Default)]
pub(super) struct Resolver<'a> {
    /// Documents by name, subschemas by `$id`, and anchors as `URI#name`.
    targets: HashMap<String, &'a Json>,
    /// The scope of each object, by its address.
    scopes: HashMap<*const Json, Scope<'a>>,
}

#[derive(Clone)]
struct Scope<'a> {
    base: Rc<str>,
    /// What `#` refers to.
    resource: &'a Json,
    document: &'a Json,
}

impl<'a> Resolver<'a> {
    pub(super) fn add(&mut self, name: &str, document: &'a Json) -> Result<(), SchemaError> {
        let base = join("", name.split('#').next().unwrap_or(name));
        self.name(base.clone(), document)?;
        self.index(document, Scope { base: base.into(), resource: document, document })
    }

    /// Whether the object's document is of draft 2019-09 or later. Without `$schema` it is draft 7, as for Confluent.
    pub(super) fn is_modern(&self, object: &Json) -> bool {
        let draft = self.scope(object).document.get("$schema").and_then(Json::as_str);
        draft.is_some_and(|draft| draft.len() <= MAX_NAME_BYTES && draft.contains("/draft/20"))
    }

    pub(super) fn resolve(&mut self, object: &Json, reference: &str) -> Result<&'a Json, SchemaError> {
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        if let Some(built_in) = meta_schema::find(uri).filter(|_| !self.targets.contains_key(uri)) {
            self.add(uri, built_in)?;
        }
        let scope = self.scope(object);
        let named = |base| self.targets.get(&join(base, uri)).copied();
        let resource = if uri.is_empty() { Some(scope.resource) } else { named(&scope.base).or_else(|| named("")) };
        let Some(resource) = resource else {
            invalid!("$ref {reference:?} is not among the schema's references; URLs and files are never opened")
        };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        let target = if fragment.is_empty() || fragment.starts_with('/') {
            // Generators put an `$id` on every subschema, and still point from the document's root.
            point(resource, &fragment).or_else(|| point(scope.document, &fragment).filter(|_| uri.is_empty()))
        } else {
            let scope = self.scopes.get(&std::ptr::from_ref(resource));
            scope.and_then(|scope| self.targets.get(&format!("{}#{fragment}", scope.base)).copied())
        };
        target.ok_or_else(|| SchemaError(format!("$ref {reference:?} points to nothing")))
    }

    fn scope(&self, object: &Json) -> &Scope<'a> {
        &self.scopes[&std::ptr::from_ref(object)]
    }

    fn index(&mut self, json: &'a Json, mut scope: Scope<'a>) -> Result<(), SchemaError> {
        let members = match json {
            Json::Array(items) => return items.iter().try_for_each(|item| self.index(item, scope.clone())),
            Json::Object(members) => members,
            _ => return Ok(()),
        };
        let text = |keyword| members.get(keyword).and_then(Json::as_str);
        // Draft 4 has `id`, which is also a common member of examples and defaults.
        let legacy = text("id").filter(|id| id.starts_with('#') || std::ptr::eq(json, scope.document));
        let id = text("$id").or(legacy).unwrap_or_default();
        let (uri, anchor) = id.split_once('#').unwrap_or((id, ""));
        if !uri.is_empty() {
            scope = Scope { base: join(&scope.base, uri).into(), resource: json, ..scope };
            self.name(scope.base.to_string(), json)?;
        }
        for anchor in [Some(anchor), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten() {
            if !anchor.is_empty() {
                self.name(format!("{}#{anchor}", scope.base), json)?;
            }
        }
        self.scopes.insert(json, scope.clone());
        if self.scopes.len() > 2 * MAX_ELEMENTS {
            invalid!("the schema has more than {} objects", 2 * MAX_ELEMENTS);
        }
        members.values().try_for_each(|member| self.index(member, scope.clone()))
    }

    /// Of two targets with one URI, the first counts.
    fn name(&mut self, uri: String, target: &'a Json) -> Result<(), SchemaError> {
        if uri.len() > MAX_NAME_BYTES {
            invalid!("a URI has more than {MAX_NAME_BYTES} bytes");
        }
        self.targets.entry(uri).or_insert(target);
        Ok(())
    }
}

/// Follows a JSON pointer (RFC 6901).
fn point<'a>(root: &'a Json, pointer: &str) -> Option<&'a Json> {
    pointer.split('/').skip(1).try_fold(root, |json, token| match json {
        Json::Array(items) => items.get(token.parse::<usize>().ok()?),
        _ => json.get(&token.replace("~1", "/").replace("~0", "~")),
    })
}

/// Resolves a URI against a base (RFC 3986, section 5.2). The base may itself be relative.
fn join(base: &str, uri: &str) -> String {
    if uri.split('/').next().is_some_and(|first| first.contains(':')) {
        return uri.to_owned();
    }
    let path_start = base.find("://").map_or(0, |at| base[at + 3..].find('/').map_or(base.len(), |end| at + 3 + end));
    let (origin, path) = base.split_at(path_start);
    let mut segments: Vec<_> = if uri.starts_with('/') { Vec::new() } else { path.split('/').collect() };
    if origin.is_empty() || !path.is_empty() {
        segments.pop();
    }
    for segment in uri.split('/').filter(|segment| *segment != ".") {
        if segment != ".." || segments.pop_if(|last| !matches!(*last, "" | "..")).is_none() {
            segments.push(segment);
        }
    }
    format!("{origin}{}", segments.join("/"))
}
