//! `vltava groups reset` and `vltava queues reset`.

use clap::{ArgGroup, Args};
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_admin::groups::Group;
use vltava_admin::reset::{self, Target};
use vltava_client::Admin;
use vltava_host::clock;

use super::report::Report;
use super::{Common, changing};
use crate::console::Console;
use crate::place::local_zone;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)))]
pub struct ResetOptions {
    /// A topic, or some of its partitions as in orders:1,2. May be repeated [default: wherever there are offsets].
    #[arg(short, long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only these partitions of the one topic.
    #[arg(short, long = "partition", alias = "partitions", value_name = "N", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// earliest, latest, an offset, a time (2025-01-31T09:30:00Z), an age (15m), or +N to skip N
    /// offsets.
    #[arg(long, group = "target", value_name = "PLACE", value_parser = target, allow_hyphen_values = true)]
    to: Option<Target>,
    /// Move by this many offsets, backwards if negative.
    #[arg(long, group = "target", value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Do it, instead of showing what would be done.
    #[arg(long)]
    execute: bool,
    /// Only show what would be done. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

impl ResetOptions {
    pub async fn run(
        &self,
        admin: &mut Admin,
        group: &str,
        common: &Common,
        console: &mut Console<'_>,
    ) -> anyhow::Result<Report> {
        let target = self.to.or(self.shift_by.map(Target::Shift)).expect("the group of options is required");
        let kind = reset::kind_of(admin, group).await?;
        let plan = reset::plan_chosen(admin, group, kind, &self.topics, &self.partitions, target, console).await?;
        let change = Change::Reset { group: group.to_owned(), kind, plan: plan.clone() };
        // The coordinator refuses to reset a group with members, so there will be nothing to undo.
        let has_members = Group::describe(admin, group).await.is_ok_and(|it| !it.members.is_empty());
        changing::announce(&[change], self.execute && !has_members, admin, common, console).await?;
        if self.execute {
            reset::apply(admin, group, kind, &reset::new_offsets(&plan)).await?;
        } else {
            if has_members {
                console.complain(format_args!("warning: {group} has members; stop them before you add --execute"))?;
            }
            console.complain("nothing is changed without --execute")?;
        }
        let mut report = Report::new(&["topic", "partition", "old_offset", "new_offset"]);
        for ((topic, partition), change) in plan {
            report.push(vec![json!(topic), json!(partition), json!(change.old), json!(change.new)]);
        }
        Ok(report)
    }
}

fn target(text: &str) -> Result<Target, String> {
    Target::parse(text, clock::now().value(), &local_zone()).map_err(|error| error.to_string())
}
