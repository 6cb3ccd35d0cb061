//! The routes under `/api`. Names travel in queries and bodies, since a group's name can be any text.

mod balancer;
mod brokers;
mod clients;
mod configs;
mod connect;
mod consoles;
mod events;
mod findings;
mod forecast;
mod groups;
mod history;
mod jobs;
mod login;
mod mirrors;
mod offers;
mod overview;
mod produce;
mod purge;
mod queues;
mod records;
mod reset;
mod schemas;
mod security;
mod tiering;
mod topics;
mod transactions;

use std::sync::{Arc, LazyLock};

use axum::http::Method;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::{Error, Shared};

/// Rows on a page of topics or groups.
const PAGE_SIZE: usize = 50;

/// The routes that take a POST, for the sake of its body, and change nothing in the cluster or in Connect.
const READING_POSTS: [&str; 10] = [
    "/api/login",
    "/api/logout",
    "/api/records",
    "/api/connect",
    "/api/connect/plugins",
    "/api/connect/plugin",
    "/api/connector/status",
    "/api/connector/config",
    "/api/connector/topics",
    "/api/connector/offsets",
];

/// Every handler except those of `login` takes a [`User`](crate::sessions::User), which requires a session.
pub fn routes() -> Router<Arc<Shared>> {
    static ROUTES: LazyLock<Router<Arc<Shared>>> = LazyLock::new(|| {
        Router::new()
            .route("/api/session", get(login::session))
            .route("/api/login", post(login::log_in))
            .route("/api/logout", post(login::log_out))
            .route("/api/cluster", get(overview::cluster))
            .route("/api/consoles", get(consoles::list))
            .route("/api/findings", get(findings::list))
            .route("/api/forecast", post(forecast::read))
            .route("/api/events", get(events::list))
            .route("/api/history", get(history::read))
            .route("/api/throughput", get(overview::throughput))
            .route("/api/broker/configs", get(configs::of_broker).post(configs::change_broker))
            .route("/api/broker/directories", get(brokers::log_directories))
            .route("/api/broker/can-stop", get(brokers::can_stop))
            .route("/api/balancer", get(balancer::status))
            .route("/api/balancer/plan", get(balancer::plan))
            .route("/api/balancer/pause", post(balancer::pause))
            .route("/api/balancer/resume", post(balancer::resume))
            .route("/api/topics", get(topics::list))
            .route("/api/topics/create", post(topics::create))
            .route("/api/topics/lag", get(groups::of_topics))
            .route("/api/topic", get(topics::describe))
            .route("/api/topic/configs", get(configs::of_topic).post(configs::change_topic))
            .route("/api/topic/partitions", post(topics::add_partitions))
            .route("/api/topic/delete", post(topics::delete))
            .route("/api/topic/purge/preview", post(purge::preview))
            .route("/api/topic/purge", post(purge::apply))
            .route("/api/records", post(records::read))
            .route("/api/produce", post(produce::produce))
            .route("/api/subjects", get(schemas::subjects))
            .route("/api/subject", get(schemas::subject))
            .route("/api/schema", get(schemas::by_id))
            .route("/api/subject/check", post(schemas::changes::check))
            .route("/api/subject/register", post(schemas::changes::register))
            .route("/api/subject/delete", post(schemas::changes::delete))
            .route("/api/subject/delete/preview", post(schemas::changes::preview_deletion))
            .route("/api/compatibility", post(schemas::changes::set_compatibility))
            .route("/api/groups", get(groups::list))
            .route("/api/group", get(groups::describe))
            .route("/api/group/history", get(groups::history))
            .route("/api/group/retention", get(groups::retention))
            .route("/api/group/preview", post(reset::preview))
            .route("/api/group/reset", post(reset::apply))
            .route("/api/group/delete", post(groups::delete))
            .route("/api/queues", get(queues::list))
            .route("/api/queue", get(queues::describe))
            .route("/api/queue/configs", get(queues::configs))
            .route("/api/queues/create", post(queues::changes::create))
            .route("/api/queue/configure", post(queues::changes::configure))
            .route("/api/queue/delete", post(queues::changes::delete))
            .route("/api/queue/redrive", post(queues::changes::redrive))
            .route("/api/mirrors", get(mirrors::list))
            .route("/api/mirrors/assess", post(mirrors::changes::assess))
            .route("/api/mirrors/create", post(mirrors::changes::create))
            .route("/api/mirror", get(mirrors::describe))
            .route("/api/mirror/update", post(mirrors::changes::update))
            .route("/api/mirror/pause", post(mirrors::changes::pause))
            .route("/api/mirror/resume", post(mirrors::changes::resume))
            .route("/api/mirror/delete", post(mirrors::changes::delete))
            .route("/api/mirror/verify", post(mirrors::changes::verify))
            .route("/api/mirror/promote", post(mirrors::changes::promote))
            .route("/api/mirror/promote/preview", post(mirrors::changes::preview_promotion))
            .route("/api/job", get(jobs::poll))
            .route("/api/cluster/offers", get(offers::of_cluster))
            .route("/api/topic/offers", get(offers::of_topic))
            .route("/api/group/offers", get(offers::of_group))
            .route("/api/clients", get(clients::list))
            .route("/api/transactions", get(transactions::list))
            .route("/api/transactions/abort", post(transactions::abort))
            .route("/api/users", get(security::users).post(security::change_user))
            .route("/api/acls", get(security::acls).post(security::create_acl))
            .route("/api/acls/delete", post(security::delete_acl))
            .route("/api/quotas", get(security::quotas))
            .route("/api/connect", post(connect::list))
            .route("/api/connect/plugins", post(connect::plugins))
            .route("/api/connect/plugin", post(connect::plugin))
            .route("/api/connector/status", post(connect::status))
            .route("/api/connector/config", post(connect::config))
            .route("/api/connector/topics", post(connect::topics))
            .route("/api/connector/offsets", post(connect::offsets))
            .route("/api/connector/change", post(connect::change))
    });
    ROUTES.clone()
}

/// Whether a read-only console serves the request. A new route counts as a change until it is listed.
pub fn only_reads(method: &Method, path: &str) -> bool {
    method == Method::GET || method == Method::HEAD || READING_POSTS.contains(&path)
}

type Reply = Result<Json<Value>, Error>;

/// A 64-bit number, which is a decimal string in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Long(i64);

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// Selects one page of a list of names.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Paging {
    /// A part of the name, in any case.
    q: String,
    /// From 0. A page beyond the end is the last one.
    page: usize,
    /// Every page at once, for a table that is sorted or filtered.
    all: bool,
    internal: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Page {
    index: usize,
    size: usize,
    total: usize,
}

impl Paging {
    fn select<T>(&self, all: impl IntoIterator<Item = (String, T)>) -> (Vec<(String, T)>, Page) {
        let wanted = self.q.trim().to_lowercase();
        let matching: Vec<_> = all.into_iter().filter(|(name, _)| name.to_lowercase().contains(&wanted)).collect();
        let total = matching.len();
        if self.all {
            return (matching, Page { index: 0, size: PAGE_SIZE, total });
        }
        let index = self.page.min(total.saturating_sub(1) / PAGE_SIZE);
        (matching.into_iter().skip(index * PAGE_SIZE).take(PAGE_SIZE).collect(), Page { index, size: PAGE_SIZE, total })
    }
}

impl Serialize for Long {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Long {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.trim().parse().map(Self).map_err(|_| D::Error::custom(format!("{text:?} is not a 64-bit integer")))
    }
}

/// `None` if any part is unknown.
fn total(parts: impl IntoIterator<Item = Option<i64>>) -> Option<Long> {
    parts.into_iter().try_fold(0, |sum: i64, part| Some(sum.saturating_add(part?))).map(Long)
}

fn done() -> Reply {
    Ok(Json(serde_json::json!({})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longs_are_strings_in_both_directions() {
        let text = serde_json::to_string(&Long(i64::MAX)).unwrap();
        assert_eq!(text, "\"9223372036854775807\"");
        assert_eq!(serde_json::from_str::<Long>(&text).unwrap(), Long(i64::MAX));
        assert!(serde_json::from_str::<Long>("1").is_err());
    }

    #[test]
    fn a_page_beyond_the_end_is_the_last_page_of_the_matches() {
        let names = (0..120).flat_map(|index| [(format!("Orders-{index}"), ()), (format!("other-{index}"), ())]);
        let (rows, page) = Paging { q: "orders".into(), page: usize::MAX, ..Paging::default() }.select(names);
        assert_eq!((rows.len(), rows[0].0.as_str()), (20, "Orders-100"));
        assert_eq!(page, Page { index: 2, size: 50, total: 120 });
    }
}
