//! The options of kafka-streams-groups, and their valid combinations.

use std::sync::LazyLock;

use crate::error::Failure;
use crate::kafka::consumer_groups::SCENARIOS;
use crate::kafka::group_options::{self, Rule};
use crate::kafka::options::{OptionSpec, Options, flag, value};

pub static OPTIONS: LazyLock<Vec<OptionSpec>> = LazyLock::new(|| [group_options::COMMON, OWN_OPTIONS].concat());

const OWN_OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("command-config", "command config property file", "A properties file with client settings."),
    value("group", "streams group", "The streams group. May be repeated, except for --delete-offsets."),
    flag("all-groups", "All streams groups."),
    value("input-topic", "topic", "A topic whose offsets are reset or deleted, or topic:0,1,2."),
    flag("all-input-topics", "All source topics in which the group has offsets."),
    flag("list", "List the streams groups."),
    flag("describe", "Show the lag of streams groups."),
    flag("delete", "Delete streams groups without members, and their offsets."),
    flag("reset-offsets", "Set the offsets of streams groups without members. Needs --dry-run or --execute."),
    flag("delete-offsets", "Delete the offsets that a streams group without members has in some topics."),
    value("delete-internal-topic", "topic", "With --reset-offsets --execute: delete this internal topic too."),
    flag("delete-all-internal-topics", "With --delete or --reset-offsets --execute: delete the internal topics too."),
    value("shift-by", "number-of-offsets", "Move the offsets by this number, which may be negative."),
    value("from-file", "path to CSV file", "Reset to the offsets of this file: topic,partition,offset."),
    value("by-duration", "duration", "Reset to the first record of the last PnDTnHnMnS."),
    flag("to-current", "Reset to the current offsets."),
    flag("members", "With --describe: the members and their tasks."),
];

/// An action needs exactly one option of each of its rows.
const CHOICES: &[Rule] = &[
    ("describe", &["all-groups", "group"]),
    ("delete", &["all-groups", "group"]),
    ("delete-offsets", &["group"]),
    ("delete-offsets", &["all-input-topics", "input-topic"]),
    ("reset-offsets", &["dry-run", "execute"]),
    ("reset-offsets", &["all-groups", "group"]),
    ("reset-offsets", SCENARIOS),
];

/// An option needs one of the others.
const NEEDS: &[Rule] = &[
    ("members", &["describe"]),
    ("offsets", &["describe"]),
    ("verbose", &["describe"]),
    ("state", &["describe", "list"]),
    ("dry-run", &["reset-offsets"]),
    ("execute", &["reset-offsets"]),
    ("input-topic", &["delete-offsets", "reset-offsets"]),
    ("all-input-topics", &["delete-offsets", "reset-offsets"]),
    ("reset-offsets", &["all-input-topics", "from-file", "input-topic"]),
    ("delete-internal-topic", &["execute"]),
    ("delete-all-internal-topics", &["delete", "execute"]),
];

pub fn check(options: &Options) -> Result<(), Failure> {
    group_options::check_action(options, CHOICES, NEEDS)?;
    options.conflict("list", &["group"])?;
    options.conflict("members", &["offsets", "state"])?;
    options.conflict("offsets", &["state"])?;
    options.conflict("group", &["all-groups"])
}
