//! The mirrors of other clusters, and their lag.

pub mod changes;
mod settings;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde_json::{Value, json};
use vltava_admin::mirrors::status::{self, MirrorStatus, PartitionStatus, Summary};
use vltava_admin::mirrors::{Failure, MirrorAdmin};
use vltava_admin::offers::can_resume;

use super::{Long, Named, Reply};
use crate::jobs::Kind;
use crate::sessions::User;
use crate::{Error, Shared};

pub async fn list(user: User) -> Reply {
    let mirrors = all(&user).await?;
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

pub async fn describe(user: User, State(shared): State<Arc<Shared>>, Query(Named { name }): Query<Named>) -> Reply {
    let mirror = all(&user).await?.into_iter().find(|mirror| mirror.name == name);
    let mirror = mirror.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "no such mirror"))?;
    let copying = mirror.partitions.iter().map(|partition| {
        let end = (partition.state != status::State::Offline).then_some(Long(partition.high_watermark));
        let lag = lag(std::slice::from_ref(partition));
        json!({ "name": partition.topic, "partition": partition.partition, "end": end, "lag": lag })
    });
    let promoted = mirror.promoted.iter().flat_map(|(topic, ends)| {
        ends.iter().enumerate().map(move |(index, end)| {
            json!({ "name": topic, "partition": index, "end": Long(*end), "lag": { "state": "promoted" } })
        })
    });
    Ok(Json(json!({
        "source": mirror.source,
        "settings": settings::describe(&mirror),
        "state": mirror.state(),
        "is_paused": mirror.is_paused,
        "can_resume": can_resume(&mirror),
        "is_finished": mirror.is_finished,
        "read_only_topics": mirror.topics.len(),
        "offsets_age_ms": mirror.offsets_age_ms,
        "lag": lag(&mirror.partitions),
        "partitions": copying.chain(promoted).collect::<Vec<_>>(),
        "problems": mirror.obstacles(),
        "warnings": mirror.warnings,
        "jobs": shared.jobs.list(&user, &[Kind::Verification, Kind::Promotion], &name),
    })))
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        if failure.is_retriable { Self::unavailable(failure.message) } else { Self::invalid(failure.message) }
    }
}

async fn all(user: &User) -> Result<Vec<MirrorStatus>, Error> {
    MirrorAdmin::list(user.cluster.admin().await?).await.map_err(|failure| match failure.is_retriable {
        true => failure.into(),
        false => Error::new(StatusCode::FORBIDDEN, failure.message),
    })
}

fn lag(partitions: &[PartitionStatus]) -> Value {
    let Summary { state, lag_records, lag_ms, percent } = Summary::of(partitions);
    json!({ "state": state.name(), "records": lag_records.map(Long), "ms": lag_ms.map(Long), "percent": percent })
}
