//! Resetting a group or a queue: a preview, and then a commit of exactly the offsets that the preview showed.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use vltava_admin::failures::{Failed, Mistake};
use vltava_admin::forecast::Change;
use vltava_admin::place::Place;
use vltava_admin::reset::{self, NoOffsets};
use vltava_client::{AdminError, ApiError};

use super::{Long, Reply, done, forecast};
use crate::Error;
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Wanted {
    name: String,
    /// If absent, wherever the group has offsets.
    topic: Option<String>,
    /// All if empty.
    #[serde(default)]
    partitions: Vec<i32>,
    #[serde(flatten)]
    target: Target,
}

#[derive(Deserialize)]
pub struct Confirmed {
    name: String,
    offsets: Vec<(String, i32, Long)>,
    /// From the preview, if there was one.
    basis: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(tag = "to", content = "value", rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Offset(Long),
    Time(Long),
    Shift(Long),
}

pub async fn preview(User { cluster, name: user, .. }: User, Json(wanted): Json<Wanted>) -> Reply {
    let Wanted { name, topic, partitions, target } = wanted;
    let mut admin = cluster.admin().await?;
    let mut warnings = Vec::<String>::new();
    let kind = reset::kind_of(&mut admin, &name).await.map_err(cause)?;
    let plan = reset::plan_chosen(&mut admin, &name, kind, topic.as_slice(), &partitions, target.into(), &mut warnings)
        .await
        .map_err(|error| refusal(error, target))?;
    let basis = reset::basis(&mut admin, kind, &reset::new_offsets(&plan)).await.map_err(cause)?;
    let forecast = forecast::of(Change::Reset { group: name, kind, plan: plan.clone() }, &mut admin, user).await;
    let rows = plan.into_iter().map(|((topic, partition), change)| {
        let old = change.old.map(Long);
        let new = Long(change.new);
        let end = Long(change.end);
        json!({ "topic": topic, "partition": partition, "old": old, "new": new, "end": end })
    });
    Ok(Json(
        json!({ "partitions": rows.collect::<Vec<_>>(), "warnings": warnings, "basis": basis, "forecast": forecast }),
    ))
}

pub async fn apply(User { cluster, .. }: User, Json(Confirmed { name, offsets, basis }): Json<Confirmed>) -> Reply {
    let offsets = offsets.into_iter().map(|(topic, partition, Long(offset))| ((topic, partition), offset)).collect();
    let mut admin = cluster.admin().await?;
    let kind = reset::kind_of(&mut admin, &name).await.map_err(cause)?;
    if let Some(basis) = basis
        && basis != reset::basis(&mut admin, kind, &offsets).await.map_err(cause)?
    {
        return Err(Error::new(StatusCode::CONFLICT, "the group or a topic was deleted after the preview"));
    }
    reset::apply(&mut admin, &name, kind, &offsets).await.map_err(cause)?;
    done()
}

/// The advice for a time that is given as an offset names the form's choices, not the command line's syntax.
fn refusal(error: anyhow::Error, target: Target) -> Error {
    let Some(mistake) = error.downcast_ref::<Mistake>() else { return cause(error) };
    match target {
        Target::Offset(Long(offset)) if Place::Offset(offset).check([0].into_iter()).as_ref() == Err(mistake) => {
            Error::invalid(format!(
                r#"offset {offset} is past the end of every partition: choose "A time" or "Latest""#
            ))
        }
        // A message may begin with a name, which the page must not capitalize.
        _ => Error::invalid(format!("cannot reset: {mistake}")),
    }
}

/// The dialog names the action already.
fn cause(error: anyhow::Error) -> Error {
    match error.downcast_ref::<Failed>() {
        Some(Failed { cause: AdminError::Api(ApiError { code, message: None }), .. }) => (*code).into(),
        _ if error.is::<NoOffsets>() => Error::invalid("the group has no offsets to reset"),
        _ => error.into(),
    }
}

impl From<Target> for reset::Target {
    fn from(target: Target) -> Self {
        match target {
            Target::Earliest => Self::Place(Place::EARLIEST),
            Target::Latest => Self::Place(Place::LATEST),
            Target::Offset(Long(offset)) => Self::Place(Place::Offset(offset)),
            Target::Time(Long(time)) => Self::Place(Place::Time(time.max(0))),
            Target::Shift(Long(by)) => Self::Shift(by),
        }
    }
}
