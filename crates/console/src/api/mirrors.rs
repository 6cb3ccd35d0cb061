//! The mirrors of other clusters, and their lag.

use axum::Json;
use serde_json::{Value, json};
use vltava_mirror_admin::MirrorAdmin;
use vltava_mirror_admin::status::{PartitionStatus, Summary};

use super::{Long, Reply};
use crate::Error;
use crate::sessions::User;

pub async fn list(User { cluster, .. }: User) -> Reply {
    let mirrors = MirrorAdmin::list(cluster.admin().await?).await.map_err(|failure| match failure.is_retriable {
        true => Error::unavailable(failure.message),
        false => Error::new(axum::http::StatusCode::FORBIDDEN, failure.message),
    })?;
    let mirrors = mirrors.iter().map(|mirror| {
        let topics =
            mirror.by_topic().map(|all| json!({ "name": all[0].topic, "partitions": all.len(), "lag": lag(all) }));
        json!({
            "name": mirror.name,
            "source": mirror.source,
            "state": mirror.state(),
            "lag": lag(&mirror.partitions),
            "topics": topics.collect::<Vec<_>>(),
            "promoted": mirror.promoted.len(),
            "problems": mirror.all_problems(),
            "warnings": mirror.warnings,
        })
    });
    Ok(Json(json!({ "mirrors": mirrors.collect::<Vec<_>>() })))
}

fn lag(partitions: &[PartitionStatus]) -> Value {
    let Summary { state, lag_records, lag_ms, percent } = Summary::of(partitions);
    json!({ "state": state.name(), "records": lag_records.map(Long), "ms": lag_ms.map(Long), "percent": percent })
}
