//! The requests of `vltava mirror`, which arrive in a tagged field of IncrementalAlterConfigs.
//!
//! Reading a mirror's status needs DescribeConfigs on the cluster. Everything else needs Alter on the cluster, because
//! a mirror creates topics, offsets and ACLs, and opens connections from the brokers.

use std::collections::BTreeSet;

use vltava_acl::{Operation, Resource, ResourceType};
use vltava_admin_messages::mirrors::Failure;
use vltava_admin_messages::mirrors::messages::{Action, MIRRORS, Request};
use vltava_protocol::messages::TaggedFields;
use vltava_types::ErrorCode;

use crate::api::request::access::AccessContext;
use crate::api::request::audit::change::{Change, OPERATION_REQUESTED};

pub const PERMISSIONS: [(Operation, ResourceType); 2] =
    [(Operation::Alter, ResourceType::Cluster), (Operation::DescribeConfigs, ResourceType::Cluster)];

/// The limit for a request of anyone but an administrator. Decoded JSON is many times larger.
const MAX_STATUS_REQUEST_BYTES: usize = 1024;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    let request = match authorize(context, fields) {
        Ok(request) => request,
        Err(failure) => return MIRRORS.encode(&Err::<(), _>(failure)),
    };
    let description = describe_change(&request);
    let result = context.broker.mirrors.handle(request).await;
    if let Some(description) = description {
        audit_result(context, description, &result);
    }
    MIRRORS.encode(&result)
}

pub fn audit_result<T>(context: &AccessContext<'_>, description: String, result: &Result<T, Failure>) {
    let error = match result {
        Ok(_) => ErrorCode::None,
        Err(failure) if failure.is_retriable => ErrorCode::RequestTimedOut,
        Err(_) => ErrorCode::InvalidRequest,
    };
    context.record_changes(&[Change::new(OPERATION_REQUESTED, description, error.code())]);
}

fn authorize(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<Request, Failure> {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        let is_status = fields.iter().all(|field| field.data().len() <= MAX_STATUS_REQUEST_BYTES)
            && matches!(MIRRORS.decode(fields), Ok(Request { action: Action::Describe, .. }));
        let needed = if is_status { Operation::DescribeConfigs } else { Operation::Alter };
        let denied = |_| Failure::denied(context.principal.as_str(), needed);
        context.authorize(needed, Resource::CLUSTER).map_err(denied)?;
    }
    MIRRORS.decode(fields)
}

/// The entry for the audit log. It omits the source's client settings.
fn describe_change(Request { mirror, action }: &Request) -> Option<String> {
    let list = |topics: &BTreeSet<String>| format!("{:.1000}", Vec::from_iter(topics.iter().cloned()).join(","));
    let change = match action {
        Action::Create { settings, .. } => {
            format!("create, from {:.1000}", settings.source.as_deref().unwrap_or_default())
        }
        Action::Update(settings) if settings.is_paused == Some(true) => "pause".to_owned(),
        Action::Update(settings) => {
            settings.source.as_ref().map_or("update".to_owned(), |to| format!("update, from {to:.1000}"))
        }
        Action::Resume => "resume".to_owned(),
        Action::Delete => "delete".to_owned(),
        Action::SetPhase { topics, phase } => format!("set {phase:?} for {}", list(topics)),
        Action::Promote { topics, .. } => format!("promote {}", list(&topics.keys().cloned().collect())),
        Action::ReplaceRights { is_dry_run: false } => "replace the ACLs and quotas".to_owned(),
        Action::Describe
        | Action::ReplaceRights { is_dry_run: true }
        | Action::MetadataOffset
        | Action::Connect { .. }
        | Action::Assess(_)
        | Action::Survey { .. }
        | Action::CopyOffsets { .. }
        | Action::OffsetChecksums { .. }
        | Action::Verify { .. } => return None,
    };
    Some(format!("mirror {mirror:.64}: {change}"))
}
