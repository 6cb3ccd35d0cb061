//! `kafka-storage format`: records the cluster id, the first users and the first controllers for the node's start.

use std::collections::BTreeMap;
use std::path::Path;

use vltava_host::fs;
use vltava_security::sasl::scram::{INITIAL_USERS, InitialUser};
use vltava_types::{HostPort, Uuid};

use super::GRAMMAR;
use crate::console::Console;
use crate::error::Failure;
use crate::formatted::{self, Formatted};
use crate::kafka::subcommands::Parsed;

pub(super) fn run(
    parsed: &Parsed,
    settings: &BTreeMap<String, String>,
    console: &mut Console<'_>,
) -> Result<u8, Failure> {
    let wanted = arguments(parsed, settings)?;
    let directories = formatted::directories(settings);
    // A directory with data belongs to a cluster already. So does a new disk beside it.
    let has = |directory: &Path, name| fs::metadata(directory.join(name)).is_ok();
    let in_use = directories.iter().find(|path| has(path, "meta.properties") || has(path, "__cluster_metadata-0"));
    let earlier = directories.iter().find(|path| has(path, formatted::FILE_NAME));
    if let Some(directory) = in_use.or(earlier.filter(|_| parsed.has("--ignore-formatted"))) {
        if adds_unlisted_users(parsed, settings) && !parsed.has("--ignore-formatted") {
            return Err(Failure::Message(format!(
                "Log directory {} is already formatted, so --add-scram has no effect. Add users with kafka-configs, or \
                 use --ignore-formatted to ignore this directory.",
                directory.display()
            )));
        }
        console.line("All of the log directories are already formatted.")?;
        if let Ok(Some(Formatted { cluster_id, .. })) = Formatted::find(&directories)
            && cluster_id != wanted.cluster_id
            && !directories.iter().any(|path| has(path, "meta.properties"))
        {
            console.line(format!(
                "They keep cluster id {cluster_id}. If this node could not join its cluster, set cluster.id={}.",
                wanted.cluster_id
            ))?;
        }
        return Ok(0);
    }
    for directory in &directories {
        let failed = |error| Failure::Message(format!("cannot format {}: {error}", directory.display()));
        wanted.write(directory).map_err(failed)?;
        console.line(format!("Formatting directory {} with cluster id {}.", directory.display(), wanted.cluster_id))?;
    }
    if (parsed.has("--standalone") || parsed.has("--initial-controllers")) && formatted::names_controllers(settings) {
        console.line("The cluster forms once all the controllers that the properties file names are running.")?;
    }
    if parsed.has("--release-version") || parsed.has("--feature") {
        console
            .line("--release-version and --feature have no effect: a new cluster starts with all features enabled.")?;
    }
    Ok(0)
}

/// An entry that the node's settings list too is stored without this tool, so a start script may repeat it.
fn adds_unlisted_users(parsed: &Parsed, settings: &BTreeMap<String, String>) -> bool {
    let listed = settings.get(INITIAL_USERS).and_then(|list| InitialUser::parse_list(list).ok()).unwrap_or_default();
    let are_listed = |users: Vec<InitialUser>| users.iter().all(|user| listed.contains(user));
    !parsed.values("--add-scram").all(|argument| InitialUser::parse_argument(argument).is_ok_and(are_listed))
}

fn arguments(parsed: &Parsed, settings: &BTreeMap<String, String>) -> Result<Formatted, Failure> {
    let cluster_id = GRAMMAR.require(parsed, &["--cluster-id"])?.trim();
    if cluster_id.is_empty() || cluster_id.contains(char::is_control) {
        return Err(Failure::Message(
            "--cluster-id needs one line of text, such as the output of random-uuid".to_owned(),
        ));
    }
    let mut quorum_options = ["--standalone", "--no-initial-controllers", "--initial-controllers"]
        .into_iter()
        .filter(|name| parsed.has(name));
    if let (Some(first), Some(second)) = (quorum_options.next(), quorum_options.next()) {
        return Err(GRAMMAR.refuse(&format!("argument {second}: not allowed with argument {first}")));
    }
    if parsed.has("--standalone") && settings.get("process.roles").is_some_and(|roles| !roles.contains("controller")) {
        return Err(Failure::Message("You can only use --standalone on a controller.".to_owned()));
    }
    // Of two entries for one user and mechanism, the later one counts.
    let mut users = BTreeMap::new();
    for (index, argument) in parsed.values("--add-scram").enumerate() {
        let invalid = |problem| Failure::Message(format!("--add-scram number {}: {problem}", index + 1));
        for user in InitialUser::parse_argument(argument).map_err(invalid)? {
            users.insert((user.name.clone(), user.mechanism), user.derived_entry());
        }
    }
    let controllers = parsed.value("--initial-controllers").into_iter().flat_map(|list| list.split(','));
    let mut formatted = Formatted::default();
    formatted.cluster_id = cluster_id.to_owned();
    formatted.users = users.into_values().collect::<Vec<_>>().join(",");
    formatted.initial_controllers =
        controllers.map(str::trim).filter(|entry| !entry.is_empty()).map(address).collect::<Result<_, _>>()?;
    Ok(formatted)
}

/// The `host:port` of `id@host:port:directory`. A node draws its own directory id.
fn address(entry: &str) -> Result<String, Failure> {
    let parse = || {
        let (voter, directory_id) = entry.rsplit_once(':')?;
        let (id, address) = voter.split_once('@')?;
        let is_valid = id.parse::<u32>().is_ok() && !HostPort::parse(address)?.host.is_empty();
        (is_valid && directory_id.parse::<Uuid>().is_ok()).then(|| address.to_owned())
    };
    parse().ok_or_else(|| {
        Failure::Message(format!("--initial-controllers has {entry:?}; write id@host:port:directory-id"))
    })
}
