//! `/compatibility`: tests a schema without registering it.

use axum::extract::Path;
use serde_json::json;
use vltava_acl::Operation;

use super::{Call, Reply, input, reply};
use crate::decide::Candidate;
use crate::state::{Visible, Which};

/// Against the versions that a registration would be checked against.
pub async fn with_subject(call: Call, Path(subject): Path<String>) -> Reply {
    test(&call, &subject, None).await
}

pub async fn with_version(call: Call, Path((subject, version)): Path<(String, String)>) -> Reply {
    test(&call, &subject, Some(input::version(&version)?)).await
}

async fn test(call: &Call, subject: &str, which: Option<Which>) -> Reply {
    let submission = call.submission(subject)?;
    let is_verbose = call.query.flag("verbose")?;
    call.compute(move |call, state| {
        let submission = call.complete(state, &submission, Operation::Describe)?;
        call.authorize_references(state, [&submission.definition])?;
        let candidate = Candidate::new(state, &submission)?;
        candidate.validate()?;
        let messages = match which.map(|which| state.version(&submission.subject, which, Visible::Live)) {
            None => candidate.conflicts()?,
            // A subject's first schema is compatible.
            Some(Err(error)) if error.is_not_found() && which == Some(Which::Latest) => Vec::new(),
            Some(version) => candidate.conflicts_with(version?)?,
        };
        if !messages.is_empty() {
            call.authorize_conflicts(state, &submission.subject)?;
        }
        let mut body = json!({ "is_compatible": messages.is_empty() });
        if is_verbose {
            body["messages"] = messages.into();
        }
        reply(&body)
    })
    .await
}
