//! The options of kafka-share-groups, and their valid combinations.

use crate::error::Failure;
use crate::kafka::options::{OptionSpec, Options, flag, maybe_value, value};

pub const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("command-config", "command config property file", "A properties file with client settings."),
    value("timeout", "timeout (ms)", "How long to wait for the cluster (default: 30000)."),
    value("group", "share group", "The share group. May be repeated for --describe and --delete."),
    flag("all-groups", "All share groups."),
    value("topic", "topic", "A topic whose offsets are reset or deleted. A reset also takes topic:0,1,2."),
    flag("all-topics", "With --reset-offsets: all partitions of the group."),
    flag("list", "List the share groups."),
    flag("describe", "Show the start offsets and lag of share groups."),
    flag("delete", "Delete share groups without members."),
    flag("reset-offsets", "Set the start offsets of a share group without members. Needs --dry-run or --execute."),
    flag("delete-offsets", "Delete the offsets that a share group without members has in some topics."),
    flag("dry-run", "With --reset-offsets: only show what would be done."),
    flag("execute", "With --reset-offsets: do it."),
    flag("export", "With --reset-offsets: print the offsets as CSV, for --from-file."),
    value("to-offset", "offset", "Reset to this offset."),
    value("from-file", "path to CSV file", "Reset to the offsets of this file: topic,partition,offset."),
    value("to-datetime", "datetime", "Reset to the first record since YYYY-MM-DDThh:mm:ss[.sss]."),
    flag("to-earliest", "Reset to the first record."),
    flag("to-latest", "Reset to the end."),
    flag("to-current", "Reset to the current start offsets."),
    flag("members", "With --describe: the members."),
    flag("offsets", "With --describe: the offsets, as without this option."),
    maybe_value("state", "state", "With --describe: the state. With --list: the states, or groups in these states."),
    flag("verbose", "With --describe: more columns."),
];

const ACTIONS: &[&str] = &["list", "describe", "delete", "reset-offsets", "delete-offsets"];

/// An action needs exactly one option of each of its rows.
const CHOICES: &[(&str, &[&str])] = &[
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
    options.require(&["bootstrap-server"])?;
    let count = |names: &[&str]| names.iter().filter(|name| options.has(name)).count();
    if count(ACTIONS) != 1 {
        return Err(options.usage(&format!("Command must include exactly one action: --{}.", ACTIONS.join(", --"))));
    }
    if let Some((action, names)) = CHOICES.iter().find(|(action, names)| options.has(action) && count(names) != 1) {
        return Err(options.usage(&format!("Option [{action}] takes one of these options: [{}]", names.join("], ["))));
    }
    if options.has("describe") && options.value("state")?.is_some() {
        return Err(options.usage("Option [describe] does not take a value for [state]"));
    }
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
