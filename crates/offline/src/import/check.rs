//! `vltava import-kafka --check`: runs in the container that will replace a Kafka node, while Kafka still runs.
//!
//! The check sees only what outlives Kafka's container. Kafka's own properties say what it ought to see, and Kafka's
//! lock tells a directory in use from an old copy.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use vltava_broker::config::{BrokerConfig, ReadConfig, Values};
use vltava_cli::console::Console;
use vltava_cli::properties;
use vltava_host::fs;
use vltava_storage::import::{KafkaDirectory, KafkaLock};
use vltava_storage::{METADATA_TOPIC_DIRECTORY, MetaProperties, StorageError};

use super::changes::{self, Properties};
use super::{Findings, print_lost_logins, settings_refusal};
use vltava_server::settings;

const MAX_INPUT_BYTES: u64 = 1024 * 1024;

/// An idle quorum appends a record every 500 ms (KIP-835).
const GROWTH_INTERVAL: Duration = Duration::from_millis(500);
const GROWTH_ATTEMPTS: usize = 10;

const RESCUE: &str = "Copy it to a new volume first, as \"Data outside a volume\" in docs/start/import.md describes";

/// Prints the notes. `read` is the outcome of reading this node's settings.
pub fn run(read: anyhow::Result<ReadConfig>, console: &mut Console<'_>) -> anyhow::Result<Findings> {
    let mut kafka = kafka_properties()?;
    ensure!(
        kafka.get("process.roles").is_some_and(|roles| !roles.trim().is_empty()),
        "this Kafka uses ZooKeeper, so its disks cannot be imported. Put its image back, and copy the cluster with a \
         mirror; see docs/start/migration.md"
    );
    let log_dirs = changes::log_dirs(&kafka);
    let metadata_dir = Values::new(&kafka).text("metadata.log.dir").map(PathBuf::from);
    let is_broker = kafka["process.roles"].contains("broker");
    let used = log_dirs.iter().filter(|_| is_broker).chain(metadata_dir.as_ref().or(log_dirs.first()));
    let mut refusals =
        BTreeSet::from_iter(used.filter_map(|path| check_directory(path, is_broker && log_dirs.contains(path))));
    let ReadConfig { config, warnings } = match read {
        Ok(read) => read,
        Err(error) => {
            refusals.insert(format!("{error:#}"));
            let loses_logins = print_lost_logins(&kafka, &kafka, console)?;
            return Ok(Findings { refusals, loses_logins });
        }
    };
    let mut ours = config.properties.clone();
    changes::set_log_dirs(&mut kafka, &log_dirs);
    changes::set_log_dirs(&mut ours, &config.log_dirs);
    changes::remove_local_quorum(&mut kafka, &ours);
    let is_bitnami_style = settings::variables().any(|(name, _)| name.starts_with("KAFKA_CFG_"));
    let prefix = if is_bitnami_style { "KAFKA_CFG_" } else { "KAFKA_" };
    let changes = changes::between(&kafka, &ours, prefix);
    if refusals.is_empty() && config.log_dirs == log_dirs {
        refusals = examine(&config, console);
    }
    refusals.extend(settings_refusal(&config));
    refusals.extend(changes.refused);
    if !config.values().boolean("vltava.import.kafka") {
        refusals.insert("the import is not requested. Set KAFKA_VLTAVA_IMPORT_KAFKA=true".to_owned());
    }
    warnings.iter().try_for_each(|warning| console.line(format_args!("Note: {warning}.")))?;
    changes.accepted.iter().try_for_each(|change| console.line(format_args!("Changes: {change}.")))?;
    let loses_logins = print_lost_logins(&kafka, &ours, console)?;
    Ok(Findings { refusals, loses_logins })
}

fn kafka_properties() -> anyhow::Result<Properties> {
    const MISSING: &str = "--check needs the properties file of the running Kafka on standard input";
    ensure!(!std::io::stdin().is_terminal(), MISSING);
    let mut bytes = vec![];
    std::io::stdin().take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes).context(MISSING)?;
    ensure!(bytes.len() as u64 <= MAX_INPUT_BYTES, "{MISSING}, but the input exceeds {MAX_INPUT_BYTES} bytes");
    let properties = properties::parse_bytes(&bytes).context(MISSING)?;
    ensure!(["process.roles", "zookeeper.connect"].iter().any(|name| properties.contains_key(*name)), MISSING);
    Ok(properties)
}

fn examine(config: &BrokerConfig, console: &mut Console<'_>) -> BTreeSet<String> {
    super::preview(config.clone(), false, console).unwrap_or_else(|error| [format!("{error:#}")].into())
}

/// Why this container could not take over a directory that Kafka is using.
fn check_directory(directory: &Path, is_log_dir: bool) -> Option<String> {
    let path = directory.display();
    let identity = directory.join(MetaProperties::FILE_NAME);
    if fs::metadata(&identity).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
        let is_in_memory =
            fs::is_transient(directory) && fs::mount_point(directory).is_some_and(|point| point != Path::new("/"));
        return Some(if is_in_memory {
            format!(
                "Kafka's {path} is in memory, and is lost when Kafka stops. Put Kafka's image back, and copy the \
                 cluster with a mirror; see docs/start/migration.md"
            )
        } else {
            format!(
                "Kafka's {path} is outside the volumes of this container, or in an anonymous volume. Its data is lost \
                 when Kafka's container is replaced. {RESCUE}"
            )
        });
    }
    if let Err(denied) = KafkaDirectory::check_access(directory, is_log_dir) {
        return Some(denied.to_string());
    }
    match KafkaLock::check_free(directory) {
        Err(StorageError::Locked { .. }) => None,
        Err(error) => Some(format!("cannot use Kafka's {path}: {error}")),
        Ok(()) if is_metadata_log_growing(directory) => None,
        Ok(()) => Some(format!(
            "Kafka is not running on the {path} of this container. If Kafka is stopped, use --dry-run. Otherwise this \
             is an old copy, and the current data is lost when Kafka's container is replaced. {RESCUE}"
        )),
    }
}

/// Kafka 3.3 does not lock a directory that holds only the metadata log, such as a dedicated controller's.
fn is_metadata_log_growing(directory: &Path) -> bool {
    let size = || {
        let files = fs::read_dir(directory.join(METADATA_TOPIC_DIRECTORY)).ok()?;
        Some(files.filter_map(|file| Some(fs::metadata(file.ok()?.path()).ok()?.len())).sum::<u64>())
    };
    let Some(before) = size() else { return false };
    (0..GROWTH_ATTEMPTS).any(|_| {
        #[expect(clippy::disallowed_methods, reason = "the simulator does not run this command")]
        std::thread::sleep(GROWTH_INTERVAL);
        size().is_some_and(|after| after != before)
    })
}
