//! `vltava queues list`, `describe` and `members`. An unknown count is null.

use serde_json::{Value, json};
use vltava_admin::groups::{Group, overview};
use vltava_admin::lag::Lag;
use vltava_admin::probe::Probe;
use vltava_admin::{moves, queues};
use vltava_client::admin::{ShareDetails, ShareOffsets};
use vltava_host::clock;

use super::View;
use crate::commands::groups::explain;
use crate::commands::report::Report;
use crate::commands::{Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};

const COUNTS: [&str; 8] =
    ["waiting", "in_flight", "delayed", "dead_pending", "dead", "discarded", "deleted", "oldest_seconds"];

pub async fn list(common: &Listing, console: &mut Console<'_>) -> Outcome {
    let mut admin = common.admin(console).await?;
    let groups = Probe::new(&mut admin, "list queues").await?.watch(admin.list_share_groups()).await?;
    let mut report = with_counts(&["queue", "topics", "members", "lag"]);
    let mut failures = Failures::to("describe");
    let mut known = Box::pin(overview::queues(&mut admin)).await.unwrap_or_default();
    for name in groups.iter().map(|group| group.group_id.as_str()) {
        let (members, offsets) = match known.remove(name) {
            Some((members, offsets)) => (Some(members), offsets),
            // A request of its own is retried, and names the cause of a failure.
            None => match failures.check(name, admin.describe_share_group(name).await) {
                Some((_, group)) => (
                    Some(group.members.len()),
                    failures.check(name, admin.share_offsets(name).await).unwrap_or_default(),
                ),
                None => (None, ShareOffsets::default()),
            },
        };
        let lag = Lag::of_queue(&offsets, clock::now().value()).records;
        report.push(row([json!(name), json!(offsets.topics()), json!(members), json!(lag)], offsets.total().as_ref()));
        warn_of_problems(name, &offsets, console)?;
    }
    common.show_partial(&report, failures, console)
}

pub async fn describe(queue: &View, console: &mut Console<'_>) -> Outcome {
    let mut admin = queue.common.admin(console).await?;
    let offsets = queues::offsets(&mut admin, &queue.name).await?;
    let mut report = with_counts(&["topic", "partition", "start_offset", "lag"]);
    let mut failures = Failures::to("describe");
    for ((topic, index), found) in &offsets.partitions {
        report.push(row(
            [json!(topic), json!(index), json!(found.start_offset), json!(found.lag)],
            found.details.as_ref(),
        ));
        if let Some(error) = &found.error {
            failures.add(format_args!("{topic}-{index}"), error);
        }
    }
    warn_of_problems(&queue.name, &offsets, console)?;
    queue.common.show_partial(&report, failures, console)?;
    explain(&mut admin, &queue.name, &queue.common, console).await
}

pub async fn members(View { common, name }: &View, console: &mut Console<'_>) -> Outcome {
    let described = common.admin(console).await?.describe_share_group(name).await.map(Group::of_share_group);
    let mut report = Report::new(&["member", "client", "host", "partitions"]);
    for member in described.map_err(cannot(format!("describe {name}")))?.members {
        let partitions = member.partitions.iter().map(moves::name).collect();
        report.push(vec![json!(member.id), json!(member.client_id), json!(member.host), partitions]);
    }
    common.show(&report, console)
}

fn with_counts(columns: &[&'static str]) -> Report {
    Report::new(&[columns, &COUNTS].concat()).with_alarm(|column, value| {
        matches!(column, "dead_pending" | "discarded" | "deleted") && value.as_i64() > Some(0)
    })
}

fn row(first: [Value; 4], details: Option<&ShareDetails>) -> Vec<Value> {
    let counts = details.map_or([None; 7], |it| {
        [it.waiting, it.in_flight, it.delayed, it.pending_dead_letters, it.dead_lettered, it.discarded, it.deleted]
            .map(Some)
    });
    let age =
        details.and_then(|it| it.oldest_timestamp).map(|time| clock::now().0.saturating_sub(time.0).max(0) / 1000);
    first.into_iter().chain(counts.into_iter().chain([age]).map(Value::from)).collect()
}

fn warn_of_problems(queue: &str, offsets: &ShareOffsets, console: &mut Console<'_>) -> Outcome {
    for problem in offsets.problems().keys() {
        console.complain(format_args!("warning: dead letters of {queue} are blocked: {problem}"))?;
    }
    for problem in queues::stopped(offsets) {
        console.complain(format_args!("warning: queue {queue} {problem}"))?;
    }
    Ok(())
}
