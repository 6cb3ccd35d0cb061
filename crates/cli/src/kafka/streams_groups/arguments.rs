//! The options of kafka-streams-groups, and their valid combinations.

use crate::error::Failure;
use crate::kafka::consumer_groups::SCENARIOS;
use crate::kafka::options::{OptionSpec, Options, flag, maybe_value, value};

pub const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("command-config", "command config property file", "A properties file with client settings."),
    value("timeout", "timeout (ms)", "How long to wait for the cluster (default: 30000)."),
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
    flag("dry-run", "With --reset-offsets: only show what would be done."),
    flag("execute", "With --reset-offsets: do it."),
    flag("export", "With --reset-offsets: print the offsets as CSV, for --from-file."),
    value("to-offset", "offset", "Reset to this offset."),
    value("shift-by", "number-of-offsets", "Move the offsets by this number, which may be negative."),
    value("from-file", "path to CSV file", "Reset to the offsets of this file: topic,partition,offset."),
    value("to-datetime", "datetime", "Reset to the first record since YYYY-MM-DDThh:mm:ss[.sss]."),
    value("by-duration", "duration", "Reset to the first record of the last PnDTnHnMnS."),
    flag("to-earliest", "Reset to the first record."),
    flag("to-latest", "Reset to the end."),
    flag("to-current", "Reset to the current offsets."),
    flag("members", "With --describe: the members and their tasks."),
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
    ("delete-offsets", &["all-input-topics", "input-topic"]),
    ("reset-offsets", &["dry-run", "execute"]),
    ("reset-offsets", &["all-groups", "group"]),
    ("reset-offsets", SCENARIOS),
];

/// An option needs one of the others.
const NEEDS: &[(&str, &[&str])] = &[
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
    options.require(&["bootstrap-server"])?;
    let count = |names: &[&str]| names.iter().filter(|name| options.has(name)).count();
    if count(ACTIONS) != 1 {
        return Err(options.usage(&format!("Command must include exactly one action: --{}.", ACTIONS.join(", --"))));
    }
    let unchosen = CHOICES.iter().filter(|(_, names)| count(names) != 1);
    let unmet = NEEDS.iter().filter(|(_, names)| count(names) == 0);
    if let Some((option, names)) = unchosen.chain(unmet).find(|(option, _)| options.has(option)) {
        return Err(options.usage(&format!("Option [{option}] takes one of these options: [{}]", names.join("], ["))));
    }
    if options.has("describe") && options.value("state")?.is_some() {
        return Err(options.usage("Option [describe] does not take a value for [state]"));
    }
    options.conflict("list", &["group"])?;
    options.conflict("members", &["offsets", "state"])?;
    options.conflict("offsets", &["state"])?;
    options.conflict("group", &["all-groups"])
}
