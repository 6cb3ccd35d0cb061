//! The tables of kafka-share-groups.

use std::collections::BTreeMap;

use vltava_client::ApiError;
use vltava_client::admin::{BrokerAddress, ShareOffsets};
use vltava_protocol::messages::list_groups_response::ListedGroup;
use vltava_protocol::messages::share_group_describe_response::DescribedGroup;

use crate::kafka::exceptions;

/// Columns that only `--verbose` shows end in this.
const VERBOSE_SUFFIX: &str = "-EPOCH";

pub fn list(groups: &[ListedGroup], with_state: bool) -> String {
    if !with_state {
        return groups.iter().flat_map(|group| [group.group_id.as_str(), "\n"]).collect();
    }
    let rows = groups.iter().map(|group| [group.group_id.to_string(), group.group_state.to_string()]);
    table([("GROUP", 15), ("STATE", 0)], rows.collect(), false).trim_start().to_owned()
}

pub fn offsets(name: &str, offsets: &ShareOffsets, is_verbose: bool) -> String {
    if offsets.partitions.is_empty() {
        return format!("\nShare group '{name}' has no offset information.\n");
    }
    let rows = offsets.partitions.iter().map(|((topic, index), found)| {
        let [epoch, start, lag] = [found.leader_epoch.map(i64::from), found.start_offset, found.lag]
            .map(|number| number.map_or_else(|| "-".to_owned(), |number| number.to_string()));
        [name.to_owned(), topic.clone(), index.to_string(), epoch, start, lag]
    });
    let columns =
        [("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 13), ("START-OFFSET", 13), ("LAG", 0)];
    table(columns, rows.collect(), is_verbose)
}

pub fn state(group: &DescribedGroup, coordinator: &BrokerAddress, is_verbose: bool) -> String {
    let row = [
        group.group_id.to_string(),
        format!("{}:{}  ({})", coordinator.host, coordinator.port, coordinator.id),
        group.group_state.to_string(),
        group.group_epoch.to_string(),
        group.assignment_epoch.to_string(),
        group.members.len().to_string(),
    ];
    let columns = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 15),
        ("GROUP-EPOCH", 12),
        ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ];
    table(columns, vec![row], is_verbose)
}

pub fn members(group: &DescribedGroup, is_verbose: bool) -> String {
    let mut rows = Vec::new();
    for member in &group.members {
        let mut count = 0;
        let mut topics = Vec::new();
        for mut topic in member.assignment.topic_partitions.iter().filter(|it| !it.partitions.is_empty()).cloned() {
            topic.partitions.sort_unstable();
            count += topic.partitions.len();
            let indexes: Vec<_> = topic.partitions.iter().map(ToString::to_string).collect();
            topics.push(format!("{}:{}", topic.topic_name, indexes.join(",")));
        }
        topics.sort();
        let [name, id, host, client] =
            [&group.group_id, &member.member_id, &member.client_host, &member.client_id].map(ToString::to_string);
        rows.push([name, id, host, client, count.to_string(), member.member_epoch.to_string(), topics.join(";")]);
    }
    rows.sort();
    let columns = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13),
        ("ASSIGNMENT", 0),
    ];
    if rows.is_empty() { String::new() } else { table(columns, rows, is_verbose) }
}

pub fn deleted_offsets(outcomes: &BTreeMap<String, Result<(), ApiError>>) -> String {
    let rows = outcomes.iter().map(|(topic, outcome)| match outcome {
        Ok(()) => [topic.clone(), "Successful".to_owned()],
        Err(error) => [topic.clone(), format!("Error: {}", exceptions::message(error))],
    });
    table([("TOPIC", 15), ("STATUS", 0)], rows.collect(), false)
}

/// An empty line, and the table.
fn table<const N: usize>(columns: [(&str, usize); N], rows: Vec<[String; N]>, is_verbose: bool) -> String {
    "\n".to_owned() + &table_without(columns, rows, |title| !is_verbose && title.ends_with(VERBOSE_SUFFIX))
}

/// The titles and the rows. A column has a title and a minimum width, and the last is not padded.
pub fn table_without<const N: usize>(
    columns: [(&str, usize); N],
    mut rows: Vec<[String; N]>,
    is_hidden: impl Fn(&str) -> bool,
) -> String {
    rows.insert(0, columns.map(|(title, _)| title.to_owned()));
    let width = |index: usize| rows.iter().map(|row| row[index].chars().count()).fold(columns[index].1, usize::max);
    let padded = (0..N - 1).filter(|index| !is_hidden(columns[*index].0));
    let padded: Vec<_> = padded.map(|index| (index, width(index))).collect();
    let mut text = String::new();
    for row in &rows {
        text.extend(padded.iter().map(|&(index, width)| format!("{:width$} ", row[index])));
        text.extend([&row[N - 1], "\n"]);
    }
    text
}
