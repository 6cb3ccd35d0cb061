//! The pages' files, embedded in the binary.

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};

use crate::Error;

macro_rules! embed {
    ($($name:literal,)*) => { &[$(($name, include_bytes!(concat!("../assets/", $name))),)*] };
}

const FILES: &[(&str, &[u8])] = embed![
    "api.js",
    "balancer.js",
    "brokers.js",
    "changes.js",
    "chart.js",
    "clients.js",
    "configs.js",
    "connect.js",
    "connector.js",
    "consoles.js",
    "dom.js",
    "events.js",
    "findings.js",
    "forecast.js",
    "format.js",
    "groups.js",
    "history.js",
    "icon.svg",
    "index.html",
    "login.js",
    "main.js",
    "mirror-forms.js",
    "mirrors.js",
    "monitor.js",
    "overview.js",
    "payload.js",
    "produce.js",
    "purge.js",
    "queue-forms.js",
    "queues.js",
    "reading.js",
    "records.js",
    "schema-forms.js",
    "schemas.js",
    "security.js",
    "style.css",
    "tables.js",
    "timeline.js",
    "times.js",
    "topic.js",
    "topics.js",
    "transactions.js",
    "widgets.js",
    "worker.js",
    "vendor/uPlot.LICENSE",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
];

pub fn get(method: &Method, path: &str) -> Result<Response, Error> {
    if method != Method::GET && method != Method::HEAD {
        return Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "only GET is served"));
    }
    let wanted = if path == "/" { Some("index.html") } else { path.strip_prefix("/assets/") };
    let found = FILES.iter().find(|(name, _)| Some(*name) == wanted);
    let (name, content) = found.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "no such file"))?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Ok(([(CONTENT_TYPE, content_type)], *content).into_response())
}
