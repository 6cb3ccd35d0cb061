//! `vltava groups`.

use std::time::Duration;

use clap::Subcommand;
use indicatif::HumanDuration;
use jiff::Timestamp;
use serde_json::{Value, json};
use vltava_admin::events::printable;
use vltava_admin::failures::some_of;
use vltava_admin::groups::{Group, Row, rebalances};
use vltava_admin::lag::Lag;
use vltava_admin::probe::Probe;
use vltava_admin::reset::{self, Target};
use vltava_admin::retention::{Expiry, Outlook};
use vltava_client::Admin;
use vltava_protocol::messages::list_groups_response::ListedGroup;

use super::report::{Format, Report};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::place::{Place, place};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List groups.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Show what a group consumes, how far it is behind, what it has missed, and why it rebalances.
    Describe {
        #[command(flatten)]
        common: Common,
        group: String,
    },
    /// Show the members of a group.
    Members {
        #[command(flatten)]
        common: Common,
        group: String,
    },
    /// Set the offsets of a group without members.
    Reset {
        #[command(flatten)]
        common: Common,
        group: String,
        /// The topics; those that the group has offsets for if not given.
        #[arg(short, long = "topic")]
        topics: Vec<String>,
        /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z; UTC without a zone) or an age (15m).
        #[arg(long, value_name = "PLACE", value_parser = place, allow_hyphen_values = true)]
        to: Place,
        /// Do it, instead of showing what would be done.
        #[arg(long)]
        execute: bool,
    },
    /// Delete groups without members, with all their offsets.
    Delete {
        #[command(flatten)]
        common: Common,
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
            common.show(&list(&groups), console)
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
            explain(&mut admin, &group, &common, console).await
        }
        Command::Members { common, group } => {
            let described = describe(&mut common.admin(console).await?, &group).await?;
            common.show(&members(&described), console)
        }
        Command::Reset { common, group, topics, to, execute } => {
            let mut admin = common.admin(console).await?;
            common.show(&reset_offsets(&mut admin, &group, &topics, to, execute, console).await?, console)
        }
        Command::Delete { common, groups } => {
            let mut admin = common.admin(console).await?;
            let mut failures = Failures::to("delete");
            for group in groups {
                if failures.check(&group, admin.delete_group(&group).await).is_some() {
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

/// Follows the table of `vltava queues describe` too. It goes to standard error, because scripts read that table.
pub(super) async fn explain(admin: &mut Admin, group: &str, common: &Common, console: &mut Console<'_>) -> Outcome {
    if common.output != Format::Table {
        return Ok(());
    }
    admin.restart_time_limit();
    let explanation = Box::pin(rebalances::explain(admin, group)).await;
    for problem in &explanation.problems {
        console.complain(format_args!("\n{problem}"))?;
    }
    let mut report = Report::new(&["time (utc)", "event"]);
    for event in &explanation.events {
        let time = Timestamp::from_second(event.time_ms / 1000).ok().map(|time| time.to_string());
        report.push(vec![json!(time), json!(printable(&event.message))]);
    }
    if !report.is_empty() {
        console.complain(format_args!("\n{}", report.show(Format::Table, false).trim_end()))?;
    }
    if !explanation.silent_nodes.is_empty() {
        console.complain(format_args!(
            "note: the events of these nodes are missing: {}",
            some_of(&explanation.silent_nodes)
        ))?;
    }
    Ok(())
}

/// `vltava queues reset` too.
pub(super) async fn reset_offsets(
    admin: &mut Admin,
    group: &str,
    topics: &[String],
    to: Place,
    execute: bool,
    console: &mut Console<'_>,
) -> anyhow::Result<Report> {
    let kind = reset::kind_of(admin, group).await?;
    let plan = reset::plan(admin, group, kind, topics, Target::Place(to), console).await?;
    match execute {
        true => reset::apply(admin, group, kind, &reset::new_offsets(&plan)).await?,
        false => console.complain("nothing is changed without --execute")?,
    }
    let mut report = Report::new(&["topic", "partition", "old_offset", "new_offset"]);
    for ((topic, partition), change) in plan {
        report.push(vec![json!(topic), json!(partition), json!(change.old), json!(change.new)]);
    }
    Ok(report)
}

fn list(groups: &[ListedGroup]) -> Report {
    let mut report = Report::new(&["group", "state", "type", "protocol"]);
    for group in groups {
        let text = |text: &str| if text.is_empty() { Value::Null } else { json!(text) };
        let (state, kind, protocol) = (&group.group_state, &group.group_type, &group.protocol_type);
        report.push(vec![text(&group.group_id), text(state), text(kind), text(protocol)]);
    }
    report
}

fn offsets(rows: &[(Row, Lag, Outlook)], format: Format) -> Report {
    let expiry = if format == Format::Table { "expires_in" } else { "expires_in_seconds" };
    let columns = ["topic", "partition", "offset", "log_end_offset", "lag", "consumer", "host", "missed", expiry];
    let mut report = Report::new(&columns).with_alarm(|name, value| name == "missed" && value.as_i64() > Some(0));
    for (row, lag, outlook) in rows {
        let expiry = match (outlook.expiry, format) {
            (Expiry::InMs(0), Format::Table) => json!("now"),
            (Expiry::InMs(ms), Format::Table) => {
                json!(HumanDuration(Duration::from_millis(ms.unsigned_abs())).to_string())
            }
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
        let (lag, outlook) =
            (Lag { records: Some(7), millis: None }, Outlook { missed: Some(0), expiry: Expiry::InMs(10_800_000) });
        let rows = [(row(0, Some(5)), lag, outlook), (row(1, None), Lag::default(), Outlook::default())];
        expect![[r#"
            TOPIC  PARTITION  OFFSET  LOG END OFFSET  LAG  CONSUMER  HOST  MISSED  EXPIRES IN
            t              0       5              12    7         -     -       0  3 hours
            t              1       -              12    -         -     -       -  -
        "#]]
        .assert_eq(&offsets(&rows, Format::Table).show(Format::Table, false));
    }
}
