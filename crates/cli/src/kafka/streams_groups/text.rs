//! The tables of kafka-streams-groups.

use std::collections::BTreeMap;

use vltava_admin::groups::Row;
use vltava_client::admin::{BrokerAddress, Partition};
use vltava_protocol::messages::streams_group_describe_response::{Assignment, DescribedGroup};
use vltava_protocol::streams::ASSIGNOR;

use crate::kafka::share_groups::text::table_without;

/// The columns that only `--verbose` shows.
const VERBOSE: [&str; 8] = [
    "CURRENT-OFFSET",
    "GROUP-EPOCH",
    "LEADER-EPOCH",
    "LOG-END-OFFSET",
    "MEMBER-EPOCH",
    "MEMBER-PROTOCOL",
    "TARGET-ASSIGNMENT-EPOCH",
    "TOPOLOGY-EPOCH",
];

/// The lag of a partition without a committed offset counts from its entry in `starts`.
pub fn offsets(name: &str, mut rows: Vec<Row>, starts: &BTreeMap<Partition, i64>, is_verbose: bool) -> String {
    rows.sort_by(|left, right| (&left.topic, left.partition).cmp(&(&right.topic, right.partition)));
    let rows = rows.into_iter().map(|row| {
        let position = row.offset.or_else(|| starts.get(&(row.topic.clone(), row.partition)).copied());
        let lag = row.log_end_offset.zip(position).map(|(end, position)| end - position);
        let [offset, epoch, end, lag] = [row.offset, row.leader_epoch.map(i64::from), row.log_end_offset, lag]
            .map(|number| number.map_or_else(|| "-".to_owned(), |number| number.to_string()));
        [name.to_owned(), row.topic, row.partition.to_string(), offset, epoch, end, lag]
    });
    let columns = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("CURRENT-OFFSET", 15),
        ("LEADER-EPOCH", 15),
        ("LOG-END-OFFSET", 15),
        ("OFFSET-LAG", 0),
    ];
    table(columns, rows.collect(), is_verbose)
}

pub fn state(group: &DescribedGroup, coordinator: &BrokerAddress, is_verbose: bool) -> String {
    let row = [
        group.group_id.to_string(),
        format!("{}:{} ({})", coordinator.host, coordinator.port, coordinator.id),
        ASSIGNOR.to_owned(),
        group.group_state.to_string(),
        group.group_epoch.to_string(),
        group.assignment_epoch.to_string(),
        group.members.len().to_string(),
    ];
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("ASSIGNOR", 15),
        ("STATE", 25),
        ("GROUP-EPOCH", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("#MEMBERS", 0),
    ];
    table(columns, vec![row], is_verbose)
}

pub fn members(group: &DescribedGroup, is_verbose: bool) -> String {
    let rows = group.members.iter().map(|member| {
        let target = if is_verbose { tasks("TARGET-", &member.target_assignment) } else { String::new() };
        [
            group.group_id.to_string(),
            group.assignment_epoch.to_string(),
            group.topology.as_ref().map_or(-1, |topology| topology.epoch).to_string(),
            member.member_id.to_string(),
            if member.is_classic { "classic" } else { "streams" }.to_owned(),
            member.member_epoch.to_string(),
            member.process_id.to_string(),
            member.client_id.to_string(),
            tasks("", &member.assignment) + &target,
        ]
    });
    let columns = [
        ("GROUP", 15),
        ("TARGET-ASSIGNMENT-EPOCH", 25),
        ("TOPOLOGY-EPOCH", 14),
        ("MEMBER", 15),
        ("MEMBER-PROTOCOL", 15),
        ("MEMBER-EPOCH", 15),
        ("PROCESS", 15),
        ("CLIENT-ID", 15),
        ("ASSIGNMENTS", 0),
    ];
    table(columns, rows.collect(), is_verbose)
}

/// As in `ACTIVE: 0:[0,2]; 1:[1]; STANDBY: 1:[0]; `.
fn tasks(prefix: &str, assignment: &Assignment) -> String {
    let roles = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    let mut text = String::new();
    for (role, subtopologies) in roles.into_iter().filter(|(_, subtopologies)| !subtopologies.is_empty()) {
        text += &format!("{prefix}{role}: ");
        for tasks in subtopologies {
            let partitions: Vec<String> = tasks.partitions.iter().map(ToString::to_string).collect();
            text += &format!("{}:[{}]; ", tasks.subtopology_id, partitions.join(","));
        }
    }
    text
}

/// Nothing if there are no rows.
fn table<const N: usize>(columns: [(&str, usize); N], rows: Vec<[String; N]>, is_verbose: bool) -> String {
    if rows.is_empty() {
        return String::new();
    }
    table_without(columns, rows, |title| !is_verbose && VERBOSE.contains(&title))
}
