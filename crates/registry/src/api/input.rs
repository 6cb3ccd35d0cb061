//! Reads the paths, queries and bodies of requests.

use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use vltava_schema::limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES};

use crate::contexts;
use crate::decide::Submission;
use crate::definition::Definition;
use crate::error::{Code, Error, Result};
use crate::limits::{MAX_ATTACHMENT_BYTES, MAX_SUBJECT_BYTES};
use crate::prescan;
use crate::state::{Visible, Which};

/// A parsed value can take a hundred times as much memory as its text. A schema is one string.
const MAX_JSON_VALUES: usize = 10_000;

#[derive(Clone)]
pub struct Query(Vec<(String, String)>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaBody {
    #[serde(flatten)]
    definition: Definition,
    id: Option<i32>,
    version: Option<i32>,
    guid: Option<String>,
    schema_tags_to_add: Option<Vec<IgnoredAny>>,
    schema_tags_to_remove: Option<Vec<IgnoredAny>>,
}

impl Query {
    pub fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).find(|value| !value.is_empty())
    }

    pub fn flag(&self, name: &'static str) -> Result<bool> {
        let parsed = self.get(name).map_or(Ok(false), |value| value.to_ascii_lowercase().parse());
        parsed.map_err(|_| Code::BadRequest.error(format!("The parameter {name} must be true or false.")))
    }

    pub fn visible(&self) -> Result<Visible> {
        Ok(match (self.flag("deletedOnly")?, self.flag("deleted")?) {
            (true, _) => Visible::Deleted,
            (false, true) => Visible::All,
            (false, false) => Visible::Live,
        })
    }

    /// Applies `offset` and `limit`. A negative number means none.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<Vec<T>> {
        let count = |name| match self.get(name).map(str::parse::<i64>).transpose() {
            Ok(number) => Ok(number.and_then(|number| usize::try_from(number).ok())),
            Err(_) => Err(Code::BadRequest.error(format!("The parameter {name} must be a whole number."))),
        };
        Ok(items.into_iter().skip(count("offset")?.unwrap_or(0)).take(count("limit")?.unwrap_or(usize::MAX)).collect())
    }
}

/// The segment after a leading `/contexts/`, and the rest of the path.
pub fn split_path(path: &str) -> (Option<&str>, &str) {
    let Some(rest) = path.strip_prefix("/contexts/") else { return (None, path) };
    let (context, rest) = rest.find('/').map_or((rest, "/"), |end| rest.split_at(end));
    (Some(context), rest)
}

/// The context of the names in a request that have none.
pub fn context(path: &str) -> Result<String> {
    let Some(segment) = split_path(path).0 else { return Ok(contexts::DEFAULT.to_owned()) };
    let context = percent_decode_str(segment).decode_utf8().ok().and_then(|name| contexts::named(&name));
    scope(&context.ok_or_else(|| Code::BadRequest.error("The name of a context is UTF-8 without a colon."))?, "")
}

/// A subject, or a context without one.
pub fn scope(context: &str, name: &str) -> Result<String> {
    let scope = contexts::qualify(context, name);
    let is_nested = contexts::of(&scope) != contexts::DEFAULT && name.starts_with(contexts::EXPLICIT_DEFAULT);
    if scope.starts_with(contexts::ANY) || is_nested {
        return Err(Code::InvalidSubject.error("The subject must name one context."));
    }
    if scope.len() > MAX_SUBJECT_BYTES || scope.contains(char::is_control) {
        return Err(invalid_subject());
    }
    Ok(scope)
}

pub fn subject(context: &str, name: &str) -> Result<String> {
    let subject = scope(context, name)?;
    match contexts::split(&subject) {
        (_, "") => Err(invalid_subject()),
        (contexts::GLOBAL, _) => {
            Err(Code::InvalidSubject.error("The context .__GLOBAL has settings, and no subjects."))
        }
        _ => Ok(subject),
    }
}

fn invalid_subject() -> Error {
    Code::InvalidSubject
        .error(format!("A subject has 1 to {MAX_SUBJECT_BYTES} bytes with its context, and no control characters."))
}

pub fn version(text: &str) -> Result<Which> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Which::Number(number)),
        Ok(-1) => Ok(Which::Latest),
        Err(_) if text.eq_ignore_ascii_case("latest") => Ok(Which::Latest),
        _ => Err(Code::InvalidVersion
            .error(format!("The version '{text}' is not 'latest' or a number from 1 to {}.", i32::MAX))),
    }
}

/// `invalid` is the code for JSON of the wrong shape.
pub fn json<T: DeserializeOwned>(body: &[u8], invalid: Code) -> Result<T> {
    prescan::check(body, MAX_JSON_VALUES).and_then(|()| vltava_json::from_slice::<T>(body)).map_err(|error| {
        let code = if error.is_data() { invalid } else { Code::BadRequest };
        let cause = error.to_string();
        code.error(format!("The request's body is not valid: {}", &cause[..cause.floor_char_boundary(500)]))
    })
}

pub fn submission(subject: String, text: &[u8], normalize: bool) -> Result<Submission> {
    let body: SchemaBody = json(text, Code::InvalidSchema)?;
    if [body.schema_tags_to_add, body.schema_tags_to_remove].iter().flatten().any(|tags| !tags.is_empty()) {
        return Err(Code::Unprocessable.error("Editing tags is not supported. Write them into the schema."));
    }
    let mut definition = body.definition;
    if definition.lacks_only_text() {
        // A definition does not tell an absent type from Avro.
        let fields: serde_json::Value = json(text, Code::InvalidSchema)?;
        if !definition.references.is_empty() || fields["schemaType"].as_str().is_some_and(|name| !name.is_empty()) {
            return Err(Error::invalid_schema(
                "an update of only metadata or rules has no schemaType and no references",
            ));
        }
    }
    for (size, limit, what) in [
        (definition.schema.len(), MAX_SCHEMA_BYTES, "bytes"),
        (definition.references.len(), MAX_REFERENCES, "references"),
        (definition.attachment_bytes(), MAX_ATTACHMENT_BYTES, "bytes of references, metadata and rules"),
    ] {
        if size > limit {
            return Err(Error::invalid_schema(format_args!("it has {size} {what}, and the limit is {limit}")));
        }
    }
    for reference in &mut definition.references {
        if reference.subject.starts_with(contexts::EXPLICIT_DEFAULT) && contexts::of(&subject) != contexts::DEFAULT {
            return Err(Error::invalid_schema("a schema in a named context cannot refer to the default context"));
        }
        reference.subject = self::subject(contexts::DEFAULT, &reference.subject)?;
    }
    let guid = body.guid.filter(|guid| !guid.is_empty()).map(|guid| guid.parse()).transpose();
    // Clients write an absent number as 0 or -1.
    let given = |number: Option<i32>| number.filter(|number| *number > 0);
    Ok(Submission {
        subject,
        definition,
        normalize,
        id: given(body.id),
        version: given(body.version),
        guid: guid.map_err(|_| Error::invalid_schema("its guid is not a UUID"))?,
        is_update: false,
    })
}
