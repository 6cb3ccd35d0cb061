//! kafka-groups: lists groups of every type and protocol (KIP-1043).

use vltava_protocol::messages::list_groups_response::ListedGroup;

use super::connection::reach;
use super::options::{OptionSpec, Options, flag, value};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("command-config", "command config property file", "A properties file with client settings."),
    flag("list", "List the groups."),
    value("group-type", "type", "Only groups of this type: classic, consumer, share or streams."),
    value("protocol", "protocol", "Only groups with this protocol type."),
    flag("consumer", "Only groups of consumers, of either type, and groups that only have offsets."),
    flag("share", "Only share groups."),
    flag("streams", "Only streams groups."),
];

const TYPES: &[&str] = &["classic", "consumer", "share", "streams"];

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool helps to list groups of all types.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    check(&options)?;
    let group_type = options.value("group-type")?.or(["share", "streams"].into_iter().find(|name| options.has(name)));
    let protocol = options.value("protocol")?;
    let bootstrap = options.value("bootstrap-server")?.unwrap_or_default();
    let connection = Target::new(bootstrap, options.value("command-config")?)?;
    let mut groups = match reach(&connection, console).await?.list_groups(&[], &[]).await {
        Ok(groups) => groups,
        Err(error) => {
            console.line(format_args!("Error while executing groups command : {error}"))?;
            return Ok(1);
        }
    };
    groups.retain(|group| {
        group_type.is_none_or(|name| name.eq_ignore_ascii_case(&group.group_type))
            && protocol.is_none_or(|name| name == group.protocol_type.as_str())
            && (!options.has("consumer") || matches!(group.protocol_type.as_str(), "" | "consumer"))
    });
    let cells = groups.iter().flat_map(|group| [&group.group_id, &group.protocol_type]);
    let width = cells.map(|cell| cell.chars().count()).fold(20, usize::max);
    console.line(format_args!("{:width$} {:width$} {:width$}", "GROUP", "TYPE", "PROTOCOL"))?;
    for group in &groups {
        let name = group.group_id.as_str();
        let protocol = group.protocol_type.as_str();
        console.line(format_args!("{name:width$} {:width$} {protocol:width$} ", type_name(group)))?;
    }
    Ok(0)
}

/// Kafka's tools capitalize the type.
pub(super) fn type_name(group: &ListedGroup) -> String {
    let mut letters = group.group_type.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

fn check(options: &Options) -> Result<(), Failure> {
    options.require(&["bootstrap-server"])?;
    if !options.has("list") {
        return Err(options.usage("Command must include exactly one action: --list."));
    }
    if options.value("group-type")?.is_some_and(|name| !TYPES.contains(&name.to_lowercase().as_str())) {
        return Err(Failure::Message("--group-type must be a valid group type.".to_owned()));
    }
    options.conflict("consumer", &["group-type", "protocol", "share", "streams"])?;
    options.conflict("share", &["group-type", "protocol", "streams"])?;
    options.conflict("streams", &["group-type", "protocol"])
}
