//! Logging in and out. These routes need no session, so they reveal nothing about the cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::json;

use super::{Reply, done};
use crate::{Error, Shared};

#[derive(Deserialize)]
pub struct Credentials {
    mechanism: String,
    user: String,
    password: String,
}

/// The user, or else the mechanisms to log in with.
pub async fn session(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Reply {
    match shared.user(&headers).await {
        Ok(user) => Ok(Json(json!({
            "user": user.name,
            "version": env!("CARGO_PKG_VERSION"),
            "read_only": shared.config.is_read_only,
        }))),
        Err(error) if error.status == StatusCode::UNAUTHORIZED => {
            Ok(Json(json!({ "mechanisms": shared.access()?.mechanisms })))
        }
        Err(error) => Err(error),
    }
}

pub async fn log_in(State(shared): State<Arc<Shared>>, Json(credentials): Json<Credentials>) -> Reply {
    match shared.log_in(&credentials.mechanism, &credentials.user, &credentials.password).await {
        Ok(token) => Ok(Json(json!({ "token": token }))),
        // The cause names a broker's address.
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE && shared.access().is_ok() => {
            Err(Error::unavailable("the broker does not answer: it may be starting or stopping"))
        }
        Err(error) => Err(error),
    }
}

pub async fn log_out(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Reply {
    shared.log_out(&headers);
    done()
}
