//! Why groups rebalance or hang. Kafka and older releases say nothing about it.

use tokio::time::timeout;
use vltava_admin_messages::rebalances::{REBALANCES, Request};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::make;
use vltava_protocol::messages::ListGroupsRequest;

use super::LIST_GROUPS_VERSION;
use crate::events::{Filter, Reader, Record, Timeline, printable};
use crate::rpc::LOCAL_TIMEOUT;

pub use vltava_admin_messages::rebalances::{Repetition, Trouble};

const SHOWN_EVENTS: usize = 10;

/// Shown even if later rebalances have displaced them.
const SHOWN_LOSSES: usize = 3;
const LOSS_KIND: &str = "group-missed-records";

/// The present and the past of one group.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Explanation {
    /// What holds the group up now, as printable sentences without a full stop.
    pub problems: Vec<String>,
    /// Its latest rebalances, refused members and losses, the oldest first.
    pub events: Vec<Record>,
    /// The nodes whose events are missing.
    pub silent_nodes: Vec<i32>,
}

/// Leaves out what the cluster does not tell.
pub async fn explain(admin: &mut Admin, group: &str) -> Explanation {
    let latest = read(admin.fork(), group, None, SHOWN_EVENTS);
    let losses = read(admin.fork(), group, Some(LOSS_KIND), SHOWN_LOSSES);
    let present = timeout(LOCAL_TIMEOUT, async {
        let coordinator = admin.coordinator(group).await?.id;
        troubles(admin, coordinator, Some(group), 0).await
    });
    let (present, latest, losses) = tokio::join!(present, Box::pin(latest), Box::pin(losses));
    let present = present.ok().and_then(Result::ok).unwrap_or_default();
    let problems = present
        .iter()
        .flat_map(|trouble| [hang(trouble, usize::MAX), repetition(trouble), refusals(trouble)])
        .flatten();
    let mut events = [losses.events, latest.events].concat();
    events.sort_by_key(|event| (event.time_ms, event.node, event.sequence));
    events.dedup();
    Explanation { problems: problems.collect(), events, silent_nodes: latest.missing.into_keys().collect() }
}

async fn read(admin: Admin, group: &str, kind: Option<&str>, limit: usize) -> Timeline {
    let kinds = vec![kind.unwrap_or("group").to_owned()];
    let filter = Filter { group: Some(group.to_owned()), kinds, ..Filter::default() };
    Reader::new(admin, filter).read(limit).await.unwrap_or_default()
}

/// What holds up one group of a coordinator now, or any of its groups.
pub async fn troubles(
    admin: &mut Admin,
    coordinator: i32,
    group: Option<&str>,
    min_wait_ms: u64,
) -> Result<Vec<Trouble>, AdminError> {
    let unknown_tagged_fields = REBALANCES.encode(&Request { group: group.map(str::to_owned), min_wait_ms });
    // A broker that ignores the question lists no groups for this filter.
    let request = make!(ListGroupsRequest { states_filter: vec!["Dead".into()], unknown_tagged_fields });
    let response = admin.client().call_broker(coordinator, LIST_GROUPS_VERSION, &request).await?;
    ApiError::check(response.error_code, None)?;
    Ok(REBALANCES.decode(&response.unknown_tagged_fields).unwrap_or_default())
}

/// Names up to `shown` blockers.
pub(crate) fn hang(trouble: &Trouble, shown: usize) -> Option<String> {
    let blockers = &trouble.blockers[..shown.min(trouble.blockers.len())];
    let others = match trouble.blocker_count.saturating_sub(blockers.len()) {
        0 => String::new(),
        count => format!("; and {count} more"),
    };
    (!blockers.is_empty())
        .then(|| printable(&format!("group {} waits in a rebalance: {}{others}", trouble.group, blockers.join("; "))))
}

pub(crate) fn repetition(trouble: &Trouble) -> Option<String> {
    let Repetition { description, .. } = trouble.repetition.as_ref()?;
    Some(printable(&format!("group {} keeps rebalancing: {description}", trouble.group)))
}

pub(crate) fn refusals(trouble: &Trouble) -> Option<String> {
    Some(printable(&format!("group {} keeps refusing clients: {}", trouble.group, trouble.refusals.as_ref()?)))
}
