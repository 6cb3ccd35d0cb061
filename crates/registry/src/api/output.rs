//! Writes responses.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use vltava_schema::{Format, Schema};

use super::Call;
use crate::decide::Registered;
use crate::definition::Definition;
use crate::error::{Code, Error, Result};
use crate::limits::SMALL_LISTING_BYTES;
use crate::reader::Snapshot;
use crate::state::Version;

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub type Reply = Result<Response>;

/// A version of a subject.
#[derive(Serialize)]
pub struct VersionBody<'a> {
    subject: &'a str,
    version: i32,
    id: i32,
    guid: String,
    #[serde(flatten)]
    definition: Definition,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl<'a> VersionBody<'a> {
    pub fn new(subject: &'a str, Registered { id, guid, version, definition }: Registered, deleted: bool) -> Self {
        Self { subject, version, id, guid: guid.to_string(), definition, deleted }
    }
}

/// Holds its permit until it is sent, or its connection is closed.
struct LargeListing {
    text: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for LargeListing {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

pub fn reply(value: &impl Serialize) -> Reply {
    Ok(verbatim(serde_json::to_string(value).expect("responses are plain data")))
}

/// As [`reply`], for a response that grows with the registry. It stays in memory until the client has read it.
pub fn listing(call: &Call, value: &impl Serialize) -> Reply {
    let text = serde_json::to_string(value).expect("responses are plain data");
    if text.len() <= SMALL_LISTING_BYTES {
        return Ok(verbatim(text));
    }
    let permit = Arc::clone(&call.registry.0.large_listings)
        .try_acquire_owned()
        .map_err(|_| Code::Busy.error("Too many large lists are being sent. Try again, or use offset and limit."))?;
    Ok(verbatim(Bytes::from_owner(LargeListing { text, _permit: permit })))
}

/// Every response is JSON. Some clients, such as Provectus's UI, decode only the type that they have asked for.
pub fn accepted_media_type(headers: &HeaderMap) -> HeaderValue {
    let accepted = || headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepts = |media_type: &&str| accepted().any(|value| value.contains(media_type));
    let known = [MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json"];
    HeaderValue::from_static(known.into_iter().find(accepts).unwrap_or(MEDIA_TYPE))
}

pub fn verbatim(text: impl Into<Body>) -> Response {
    let mut response: Response = Response::new(text.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The definition of an id as it is served, in the `format` that the query asks for. A format applies to one type of schema
/// and leaves others as they are.
pub async fn formatted(
    call: &Call,
    snapshot: &Arc<Snapshot>,
    context: &str,
    id: i32,
    mut definition: Definition,
) -> Result<Definition> {
    let convert: Option<fn(&Schema) -> Option<String>> = match (call.query.get("format"), definition.schema_type) {
        (Some("serialized"), Format::Protobuf) => Some(Schema::serialized),
        (Some("resolved"), Format::Avro) if !definition.references.is_empty() => {
            call.authorize_references(&snapshot.state, [&definition])?;
            Some(Schema::inlined)
        }
        (None | Some("default" | "serialized" | "resolved"), _) => None,
        (Some(other), _) => return Err(Code::Unprocessable.error(format!("The format '{other}' is not supported."))),
    };
    warn_of_disputed_indexes(call, snapshot, context, id).await;
    if convert.is_none() && !(definition.may_have_map() && snapshot.state.message_indexes(context, id).is_some()) {
        return Ok(definition);
    }
    let snapshot = Arc::clone(snapshot);
    let context = context.to_owned();
    let format = move || {
        snapshot.state.settle_indexes(&context, id, &mut definition);
        if let Some(convert) = convert {
            definition.schema = convert(&snapshot.state.parse(&definition)?).ok_or_else(|| {
                Code::Unprocessable
                    .error("The references define one name differently, or are nested too deeply to inline.")
            })?;
        }
        Ok(definition)
    };
    call.registry.0.workers.run(format).await
}

/// Warns once for each id whose records the clients may read as different messages.
async fn warn_of_disputed_indexes(call: &Call, snapshot: &Arc<Snapshot>, context: &str, id: i32) {
    let Some(Version { subject, schema, .. }) = snapshot.state.uses(context, id).next() else { return };
    if schema.indexes_check.is_completed()
        || !schema.definition.may_have_map()
        || snapshot.state.message_indexes(context, id).is_some()
    {
        return;
    }
    let snapshot = Arc::clone(snapshot);
    let subject = Arc::clone(subject);
    let schema = Arc::clone(schema);
    let check = move || {
        let is_disputed = snapshot.state.hides_map_entries(&schema);
        schema.indexes_check.call_once(|| {
            if is_disputed {
                tracing::warn!(
                    "schema {id} of subject '{subject}' has a map field before a nested message, so Java and other \
                     clients can misread each other's records of a nested type: PUT /config/{subject} with \
                     messageIndexes DECLARED if Java writes them with auto.register.schemas, use.latest.version or \
                     normalize.schemas, and otherwise COMPILED"
                );
            }
        });
    };
    call.registry.0.workers.run(check).await;
}

/// Gives the router's own errors the usual body. Serializers probe routes that may not exist, and parse the answer.
pub fn with_error_body(mut response: Response) -> Response {
    let status = response.status();
    if response.headers().get(CONTENT_TYPE).is_none_or(|media_type| media_type != MEDIA_TYPE) {
        response.headers_mut().remove(CONTENT_LENGTH);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        *response.body_mut() = error_body(status.as_u16(), &format!("HTTP {status}")).into();
    }
    response
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = verbatim(error_body(self.code as u16, &self.message));
        *response.status_mut() = StatusCode::from_u16(self.code.status()).expect("a code begins with a status");
        if self.code == Code::Unauthenticated {
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema registry\""));
        }
        response
    }
}

fn error_body(code: u16, message: &str) -> String {
    json!({ "error_code": code, "message": message }).to_string()
}
