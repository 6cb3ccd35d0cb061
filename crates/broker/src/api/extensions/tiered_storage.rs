//! The requests about tiered storage, which arrive in a tagged field of IncrementalAlterConfigs.
//!
//! The status needs DescribeConfigs on the cluster. A restore needs Alter on the cluster, because it creates topics and
//! offsets from any directory that the brokers can read. So do a fork and an adoption.
//! Restoring settings needs AlterConfigs too.

use vltava_acl::{Operation, Resource};
use vltava_admin_messages::tiering::{Failure, Request, TIERED_STORAGE};
use vltava_protocol::messages::TaggedFields;

use crate::api::extensions::mirrors::audit_result;
use crate::api::request::access::AccessContext;

/// Decoded JSON is many times larger.
const MAX_REQUEST_BYTES: usize = 1 << 20;

pub async fn handle(context: &AccessContext<'_>, fields: &TaggedFields) -> TaggedFields {
    respond(context, fields).await.unwrap_or_else(|failure| TIERED_STORAGE.encode(&Err::<(), _>(failure)))
}

async fn respond(context: &AccessContext<'_>, fields: &TaggedFields) -> Result<TaggedFields, Failure> {
    if !context.allows(Operation::Alter, Resource::CLUSTER) {
        authorize(context, Operation::DescribeConfigs)?;
    }
    if fields.iter().any(|field| field.data().len() > MAX_REQUEST_BYTES) {
        return Err(Failure::new(format!("the request is larger than {MAX_REQUEST_BYTES} bytes")));
    }
    let remote = &context.broker.remote;
    let restorer = || authorize(context, Operation::Alter).and_then(|()| remote.restorer());
    Ok(match TIERED_STORAGE.decode(fields)? {
        Request::Status { topics } => TIERED_STORAGE.encode(&Ok::<_, Failure>(remote.describe(topics).await)),
        Request::Sources => TIERED_STORAGE.encode(&restorer()?.sources().await),
        Request::DeletedSources { generation } => TIERED_STORAGE.encode(&restorer()?.deleted_sources(generation).await),
        Request::Fork { from } => {
            authorize(context, Operation::Alter)?;
            let result = remote.fork(&from).await;
            audit_result(context, format!("fork from {from:.100} in the object store"), &result);
            TIERED_STORAGE.encode(&result)
        }
        Request::Adopt { discards_uploads } => {
            authorize(context, Operation::Alter)?;
            let result = remote.adopt(discards_uploads).await;
            audit_result(context, "adopt the directory in the object store".to_owned(), &result);
            TIERED_STORAGE.encode(&result)
        }
        Request::Progress { topics, metadata_offset } => {
            TIERED_STORAGE.encode(&restorer()?.progress(&topics, metadata_offset))
        }
        Request::RestoreTopic { from, topic, generation, options } => {
            let is_dry_run = options.is_dry_run;
            let result = restorer()?.begin(&from, &topic, generation, options).await;
            if !is_dry_run {
                audit_result(context, format!("restore topic {topic:.249} from {from:.100}"), &result);
            }
            TIERED_STORAGE.encode(&result)
        }
        Request::Backups => TIERED_STORAGE.encode(&restorer()?.backups().await),
        Request::Point { from, at } => TIERED_STORAGE.encode(&restorer()?.point(&from, at).await),
        Request::RestoreBackupTopic { from, time, topic, options } => {
            let is_dry_run = options.is_dry_run;
            let result = restorer()?.begin_from_backup(&from, time, &topic, options).await;
            if !is_dry_run {
                audit_result(context, format!("restore topic {topic:.249} from the backup of {from:.100}"), &result);
            }
            TIERED_STORAGE.encode(&result)
        }
        Request::RestoreAs { from, time, topic, target, is_newest, options } => {
            let is_dry_run = options.is_dry_run;
            let result = restorer()?.begin_as((&from, time), (&topic, &target), is_newest, options).await;
            if !is_dry_run {
                let action = format!("restore topic {topic:.249} as {target:.249} from the backup of {from:.100}");
                audit_result(context, action, &result);
            }
            TIERED_STORAGE.encode(&result)
        }
        Request::Points { from, at } => TIERED_STORAGE.encode(&restorer()?.list_points(&from, at).await),
        Request::DeletedTopics { from, generation } => {
            TIERED_STORAGE.encode(&restorer()?.deleted_topics(&from, generation).await)
        }
        Request::SavedSchemas { from, time, subjects, wants_earlier } => {
            TIERED_STORAGE.encode(&restorer()?.saved_schemas(&from, time, &subjects, wants_earlier).await)
        }
        Request::RestoreBackupGroups { from, time, topics, metadata_offset, is_dry_run } => {
            let result = restorer()?.groups_of_backup((&from, time), &topics, metadata_offset, is_dry_run).await;
            if !is_dry_run {
                audit_result(context, format!("restore groups from the backup of {from:.100}"), &result);
            }
            TIERED_STORAGE.encode(&result)
        }
        Request::RestoreSettings { from, time, kind, is_dry_run } => {
            authorize(context, Operation::AlterConfigs)?;
            let result = restorer()?.settings(&from, time, kind, is_dry_run).await;
            if !is_dry_run {
                audit_result(context, format!("restore {kind} from the backup of {from:.100}"), &result);
            }
            TIERED_STORAGE.encode(&result)
        }
        Request::RestoreGroups { from, generations, metadata_offset, is_dry_run } => {
            let result = restorer()?.groups(&from, &generations, metadata_offset, is_dry_run).await;
            if !is_dry_run {
                audit_result(context, format!("restore groups from {from:.100}"), &result);
            }
            TIERED_STORAGE.encode(&result)
        }
    })
}

fn authorize(context: &AccessContext<'_>, operation: Operation) -> Result<(), Failure> {
    let denied = |_| Failure::denied(context.principal.as_str(), operation);
    context.authorize(operation, Resource::CLUSTER).map_err(denied)
}
