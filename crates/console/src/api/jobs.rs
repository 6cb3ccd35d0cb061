//! The progress and result of a [job](crate::jobs).

use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;

use super::Reply;
use crate::Shared;
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Wanted {
    job: String,
}

pub async fn poll(user: User, State(shared): State<Arc<Shared>>, Query(Wanted { job }): Query<Wanted>) -> Reply {
    shared.jobs.poll(&user, &job).map(Json)
}
