//! The options of kafka-share-groups, and their valid combinations.

use std::sync::LazyLock;

use crate::error::Failure;
use crate::kafka::group_options::{self, Rule};
use crate::kafka::options::{OptionSpec, Options, flag, value};

pub static OPTIONS: LazyLock<Vec<OptionSpec>> = LazyLock::new(|| [group_options::COMMON, OWN_OPTIONS].concat());

const OWN_OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("command-config", "command config property file", "A properties file with client settings."),
    value("group", "share group", "The share group. May be repeated for --describe and --delete."),
    flag("all-groups", "All share groups."),
    value("topic", "topic", "A topic whose offsets are reset or deleted. A reset also takes topic:0,1,2."),
    flag("all-topics", "With --reset-offsets: all partitions of the group."),
    flag("list", "List the share groups."),
    flag("describe", "Show the start offsets and lag of share groups."),
    flag("delete", "Delete share groups without members."),
    flag("reset-offsets", "Set the start offsets of a share group without members. Needs --dry-run or --execute."),
    flag("delete-offsets", "Delete the offsets that a share group without members has in some topics."),
    value("from-file", "path to CSV file", "Reset to the offsets of this file: topic,partition,offset."),
    flag("to-current", "Reset to the current start offsets."),
    flag("members", "With --describe: the members."),
];

/// An action needs exactly one option of each of its rows.
const CHOICES: &[Rule] = &[
    ("describe", &["all-groups", "group"]),
    ("delete", &["all-groups", "group"]),
    ("delete-offsets", &["group"]),
    ("delete-offsets", &["topic"]),
    ("reset-offsets", &["dry-run", "execute"]),
    ("reset-offsets", &["group"]),
    ("reset-offsets", &["all-topics", "from-file", "topic"]),
    ("reset-offsets", &["from-file", "to-current", "to-datetime", "to-earliest", "to-latest", "to-offset"]),
];

pub fn check(options: &Options) -> Result<(), Failure> {
    group_options::check_action(options, CHOICES, &[])?;
    for action in ["delete", "reset-offsets", "delete-offsets"] {
        options.conflict(action, &["members", "offsets", "state", "verbose"])?;
    }
    options.conflict("list", &["members", "offsets", "verbose", "group", "topic"])?;
    options.conflict("members", &["offsets", "state"])?;
    options.conflict("offsets", &["state"])?;
    options.conflict("group", &["all-groups"])?;
    options.conflict("describe", &["topic"])?;
    options.conflict("delete", &["topic", "all-topics"])
}
