//! `vltava groups`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Subcommand;
use indicatif::HumanDuration;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use vltava_admin::failures::some_of;
use vltava_admin::forecast::Change;
use vltava_admin::groups::overview::{self, Reader};
use vltava_admin::groups::{Group, Row, rebalances};
use vltava_admin::lag::Lag;
use vltava_admin::moment;
use vltava_admin::probe::Probe;
use vltava_admin::retention::{Expiry, Outlook};
use vltava_client::{Admin, AdminError};
use vltava_protocol::messages::list_groups_response::ListedGroup;

use super::report::{Format, Report};
use super::reset::ResetOptions;
use super::{Changing, Common, Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::time_limit::restart_if_answered;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List groups with their lag, in records and in time.
    List {
        #[command(flatten)]
        common: Listing,
    },
    /// Show what a group consumes, how far it is behind, what it has missed, and why it rebalances.
    Describe {
        #[command(flatten)]
        common: Listing,
        group: String,
    },
    /// Show the members of a group.
    Members {
        #[command(flatten)]
        common: Listing,
        group: String,
    },
    /// Set the offsets of a group without members, in all its partitions or in some.
    Reset {
        #[command(flatten)]
        common: Common,
        group: String,
        #[command(flatten)]
        options: ResetOptions,
    },
    /// Delete groups without members, with all their offsets.
    Delete {
        #[command(flatten)]
        common: Changing,
        #[arg(required = true)]
        groups: Vec<String>,
    },
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List { common } => {
            let mut admin = common.admin(console).await?;
            let probe = Probe::new(&mut admin, "list groups").await?;
            let groups = probe.watch(admin.list_groups(&[], &[])).await?;
            let time_limit = ["time_lag", "time_lag_ms"].map(|name| common.time_for(name, &admin)).into_iter().max();
            let time_limit = time_limit.flatten();
            let Some(limit) = common.time_for("lag", &admin).max(time_limit) else {
                return common.show(&list(&groups, &BTreeMap::new(), &[]), console);
            };
            if time_limit.is_none() {
                let (readers, _) = readers(Box::pin(overview::lags(&mut admin, None, limit)).await, console)?;
                return common.show(&list(&groups, &readers, &[LAG]), console);
            }
            let (readers, _) = readers(Box::pin(overview::lags_with_time(&mut admin, None, limit)).await, console)?;
            common.show(&list(&groups, &readers, &[LAG, TIME_LAG]), console)?;
            explain_unknown_times(readers.values().map(|it| Lag { records: it.lag, millis: it.lag_ms }), console)
        }
        Command::Describe { common, group } => {
            let mut admin = common.admin(console).await?;
            let described = describe(&mut admin, &group).await?;
            let rows = Box::pin(described.outlooks(&mut admin, &group)).await;
            let rows = rows.map_err(cannot(format!("describe {group}")))?;
            if rows.is_empty() && !described.kind.has_offsets() {
                let protocol = described.kind.name();
                console
                    .complain(format_args!("{group} has the protocol {protocol:?}; its members are not consumers"))?;
            }
            let unknown = rows.iter().filter(|(.., outlook)| outlook.expiry == Expiry::Unknown).count();
            if unknown > 0 {
                console.complain(format_args!(
                    "the time until retention is unknown for {unknown} of {} partitions: it needs Read and \
                     DescribeConfigs on the topic, Describe on the cluster for retention.bytes, or a longer --timeout",
                    rows.len()
                ))?;
            }
            common.show(&offsets(&rows, common.output), console)?;
            explain_unknown_times(rows.iter().map(|(_, lag, _)| *lag), console)?;
            explain(&mut admin, &group, &common, console).await
        }
        Command::Members { common, group } => {
            let described = describe(&mut common.admin(console).await?, &group).await?;
            common.show(&members(&described), console)
        }
        Command::Reset { common, group, options } => {
            let mut admin = common.admin(console).await?;
            common.show(&options.run(&mut admin, &group, &common, console).await?, console)
        }
        Command::Delete { common, groups } => {
            let mut admin = common.admin(console).await?;
            let changes = Vec::from_iter(groups.iter().cloned().map(Change::DeleteGroup));
            if !common.announce(&changes, &mut admin, console).await? {
                return Ok(());
            }
            let mut failures = Failures::to("delete");
            for group in groups {
                let outcome = admin.delete_group(&group).await;
                restart_if_answered(&mut admin, &outcome);
                if failures.check(&group, outcome).is_some() {
                    console.complain(format_args!("deleted {group}"))?;
                }
            }
            failures.finish()
        }
    }
}

async fn describe(admin: &mut Admin, group: &str) -> anyhow::Result<Group> {
    Group::describe(admin, group).await.map_err(cannot(format!("describe {group}")))
}

fn explain_unknown_times(mut lags: impl Iterator<Item = Lag>, console: &mut Console<'_>) -> Outcome {
    if lags.any(|lag| lag.records > Some(0) && lag.millis.is_none()) {
        console.complain(
            "note: a time lag is unknown: it needs Read on the topic, a first unread record that still exists, and \
             time to fetch that",
        )?;
    }
    Ok(())
}

/// Follows the table of `vltava queues describe` too. It goes to standard error, because scripts read that table.
pub(super) async fn explain(admin: &mut Admin, group: &str, common: &Common, console: &mut Console<'_>) -> Outcome {
    if common.output != Format::Table {
        return Ok(());
    }
    admin.restart_time_limit();
    let explanation = Box::pin(rebalances::explain(admin, group)).await;
    for problem in &explanation.problems {
        console.complain_in_lines(format_args!("\n{problem}"))?;
    }
    let mut report = Report::new(&["time (utc)", "event"]);
    for event in &explanation.events {
        let time = moment::shown_in_seconds(event.time_ms, &TimeZone::UTC);
        report.push(vec![json!(time), json!(event.message)]);
    }
    if !report.is_empty() {
        console.complain_in_lines(format_args!("\n{}", report.show(Format::Table, false).trim_end()))?;
    }
    if !explanation.silent_nodes.is_empty() {
        console.complain(format_args!(
            "note: the events of these nodes are missing: {}",
            some_of(&explanation.silent_nodes)
        ))?;
    }
    Ok(())
}

/// The groups with offsets, and whether they are complete. Warns of what is missing.
pub(super) fn readers(
    measured: Result<overview::Overview, AdminError>,
    console: &mut Console<'_>,
) -> anyhow::Result<(BTreeMap<String, Reader>, bool)> {
    let (groups, gaps) = match measured {
        Ok(overview) => (overview.groups, overview.gaps),
        Err(error) => (BTreeMap::new(), vec![format!("no offsets of groups: {error}")]),
    };
    gaps.iter().try_for_each(|gap| console.complain(format_args!("warning: {gap}")))?;
    Ok((groups, gaps.is_empty()))
}

/// A column of the list that costs further requests.
type LagColumn = (&'static str, fn(&Reader) -> Value);

const LAG: LagColumn = ("lag", |reader| json!(reader.lag));
const TIME_LAG: LagColumn = ("time_lag_ms", |reader| json!(reader.lag_ms));

fn list(groups: &[ListedGroup], readers: &BTreeMap<String, Reader>, lag_columns: &[LagColumn]) -> Report {
    let mut columns = vec!["group", "state", "type", "protocol"];
    columns.extend(lag_columns.iter().map(|(name, _)| *name));
    let mut report = Report::new(&columns);
    for group in groups {
        let text = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
        let state = &group.group_state;
        let kind = &group.group_type;
        let protocol = &group.protocol_type;
        let mut row = vec![text(&group.group_id), text(state), text(kind), text(protocol)];
        let reader = readers.get(group.group_id.as_str());
        row.extend(lag_columns.iter().map(|(_, value)| reader.map_or(Value::Null, value)));
        report.push(row);
    }
    report
}

fn offsets(rows: &[(Row, Lag, Outlook)], format: Format) -> Report {
    let columns = [
        "topic",
        "partition",
        "offset",
        "log_end_offset",
        "lag",
        "consumer",
        "host",
        "missed",
        "expires_in_seconds",
        "time_lag_ms",
    ];
    let mut report = Report::new(&columns)
        .with_alarm(|name, value| name == "missed" && value.as_i64() > Some(0))
        .with_text(|name, row| match (name, row) {
            ("expires_in_seconds", [.., expiry, _time_lag]) => match expiry.as_u64()? {
                0 => Some("now".to_owned()),
                seconds => Some(HumanDuration(Duration::from_secs(seconds)).to_string()),
            },
            _ => None,
        });
    for (row, lag, outlook) in rows {
        let expiry = match (outlook.expiry, format) {
            (Expiry::InMs(ms), _) => json!(ms / 1000),
            (Expiry::Unknown, Format::Table) => json!("unknown"),
            (Expiry::Unknown | Expiry::Never, _) => Value::Null,
        };
        // As in Kafka's tool, a negative lag shows that the group is ahead of the log.
        let ahead = row.log_end_offset.zip(row.offset).map(|(end, offset)| end - offset).filter(|lag| *lag < 0);
        report.push(vec![
            json!(row.topic),
            json!(row.partition),
            json!(row.offset),
            json!(row.log_end_offset),
            json!(ahead.or(lag.records)),
            json!(row.consumer_id),
            json!(row.host),
            json!(outlook.missed),
            expiry,
            json!(lag.millis),
        ]);
    }
    report
}

fn members(group: &Group) -> Report {
    let mut report = Report::new(&["consumer", "instance", "client", "host", "partitions"]);
    for member in &group.members {
        let partitions: Vec<String> =
            member.partitions.iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect();
        report.push(vec![
            json!(member.id),
            json!(member.instance_id),
            json!(member.client_id),
            json!(member.host),
            json!(partitions),
        ]);
    }
    report
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{Expiry, Format, Lag, Outlook, Row, offsets};

    #[test]
    fn lag_is_shown_where_it_is_known() {
        let row = |partition, offset| Row {
            topic: "t".to_owned(),
            partition,
            offset,
            log_end_offset: Some(12),
            ..Row::default()
        };
        let lag = Lag { records: Some(7), millis: Some(90_000) };
        let outlook = Outlook { missed: Some(0), expiry: Expiry::InMs(10_800_000) };
        let rows = [(row(0, Some(5)), lag, outlook), (row(1, None), Lag::default(), Outlook::default())];
        expect![[r#"
            TOPIC  PARTITION  OFFSET  LOG END OFFSET  LAG  CONSUMER  HOST  MISSED  EXPIRES IN  TIME LAG
            t              0       5              12    7         -     -       0     3 hours     1m30s
            t              1       -              12    -         -     -       -           -         -
        "#]]
        .assert_eq(&offsets(&rows, Format::Table).show(Format::Table, false));
    }
}
