//! Where a node's properties come from: the file, then the environment, then the command line.

mod bitnami;
mod cluster_id;
mod data_directory;
mod debezium;
pub mod environment;
mod image_listeners;
mod image_secrets;
pub mod services;
mod unused_voters;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::bail;
use vltava_broker::config::{BrokerConfig, ReadConfig, is_removed_setting};
use vltava_broker::security::Security;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::broker_config;
use vltava_properties::formatted::{self, Formatted};
use vltava_properties::{providers, read_file};

use crate::serve::ServeArguments;

/// Names the container image's own properties file. Only the image sets it.
const IMAGE_SETTINGS: &str = "VLTAVA_DEFAULT_SETTINGS";

/// Reads the settings from all sources. Later sources take precedence.
pub fn read(arguments: &ServeArguments) -> anyhow::Result<ReadConfig> {
    read_from(arguments.file.as_deref(), &arguments.overrides)
}

/// [`read`] for another command that takes a node's file and overrides.
pub fn read_from(named_file: Option<&Path>, overrides: &[String]) -> anyhow::Result<ReadConfig> {
    let mut environment = environment::properties(variables());
    let is_left_to_variables = is_image_without_file() && named_file.is_none();
    let mut warnings = Vec::new();
    let mut debezium = BTreeMap::new();
    if is_left_to_variables {
        debezium = debezium::properties(&variables().collect(), &environment, &mut warnings);
    }
    environment.extend(debezium.clone());
    image_secrets::resolve(&mut environment, Path::new(image_secrets::DIRECTORY))?;
    let mut properties = BTreeMap::new();
    let mut image_log_dir = None;
    if let Some(file) = file(named_file.map(Path::to_owned), !environment.is_empty()) {
        properties = read_file(&file)?;
        if named_file.is_none() && std::env::var_os(IMAGE_SETTINGS).is_some_and(|own| file == own) {
            // The operator did not choose this directory, so a mounted volume may replace it.
            image_log_dir = properties.remove("log.dirs");
        }
    }
    properties.extend(environment);
    for pair in overrides {
        let (name, value) = split_override(pair)?;
        properties.insert(name, value);
    }
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    providers::resolve_and_follow(&mut properties)?;
    let variables = variables().collect();
    let variables = bitnami::Variables(&variables);
    warnings.extend(bitnami::tls::fill_in(&mut properties, &variables)?);
    warnings.extend(data_directory::choose(&mut properties, image_log_dir)?);
    if debezium.contains_key("node.id") {
        warnings.extend(debezium::keep_stored_node_id(&mut properties));
    }
    if is_left_to_variables {
        warnings.extend(services::unused_service(variables.0));
    }
    if is_image() {
        let is_confluent_style = std::env::var_os("KAFKA_ZOOKEEPER_CONNECT").is_some();
        warnings.extend(image_listeners::fill_in(&mut properties, is_confluent_style));
    }
    unused_voters::name_controller_listener(&mut properties);
    if let Some(formatted) = Formatted::find(&formatted::directories(&properties))? {
        formatted.apply(&mut properties)?;
    }
    cluster_id::keep_stored_spelling(&mut properties);
    let validate = |properties: &BTreeMap<String, String>| {
        BrokerConfig::from_properties(properties, &host_name)
            .map_err(|error| anyhow::anyhow!("the settings cannot be used:\n{error}"))
    };
    let mut read = validate(&properties)?;
    // These depend on the listeners, which are known only now.
    let additions = bitnami::users::additions(&read.config, &variables)?;
    if !additions.properties.is_empty() {
        properties.extend(additions.properties);
        read = validate(&properties)?;
    }
    warnings.extend(additions.warnings);
    read.warnings.extend(warnings);
    crate::zookeeper::restore_node_id(&mut read.config);
    Ok(read)
}

/// Whether this process runs in the container image.
pub fn is_image() -> bool {
    std::env::var_os(IMAGE_SETTINGS).is_some()
}

/// Whether this container has a broker's file, variables or data. Outside the image, `serve` always runs a broker.
pub fn describes_broker() -> anyhow::Result<bool> {
    let Some(defaults) = std::env::var_os(IMAGE_SETTINGS).filter(|_| is_image_without_file()) else { return Ok(true) };
    if debezium::describes_broker(&variables().collect()) || first_broker_setting().is_some() {
        return Ok(true);
    }
    let mut properties = BTreeMap::new();
    data_directory::choose(&mut properties, read_file(defaults.as_ref())?.remove("log.dirs"))?;
    Ok(formatted::directories(&properties).iter().any(|directory| data_directory::holds_data(directory)))
}

/// Of those that `KAFKA_*` variables set.
fn first_broker_setting() -> Option<String> {
    environment::properties(variables())
        .into_keys()
        .find(|name| broker_config(name).is_some() || is_removed_setting(name))
}

fn is_image_without_file() -> bool {
    is_image() && file(None, true).is_none()
}

/// `serve --check`: prints the warnings, the static settings and the resulting topic defaults. Secrets are hidden.
pub fn check(arguments: &ServeArguments) -> anyhow::Result<()> {
    let warn = |warning: &String| crate::logging::print(format_args!("warning: {warning}"));
    let ReadConfig { config, warnings } = read(arguments)?;
    warnings.iter().for_each(warn);
    crate::logging::printing_warnings(|| Security::load(&config))?.warnings().iter().for_each(warn);
    let mut text = String::from("# Broker settings\n");
    for (name, value) in &config.properties {
        if let Some(definition) = broker_config(name) {
            writeln!(text, "{name}={}", if definition.is_sensitive() { "[hidden]" } else { value.trim() })?;
        }
    }
    text.push_str("# Topic defaults\n");
    for entry in config.with_image(&ClusterImage::default()).describe_topic_with(&BTreeMap::new(), 1) {
        writeln!(text, "{}={}", entry.name, entry.value.unwrap_or_default().trim())?;
    }
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// The file on the command line, or else a mounted one, as in the official Kafka image. If neither exists and no
/// variable sets a property, the image's default file. The image gives both locations in environment variables.
fn file(named: Option<PathBuf>, is_anything_set: bool) -> Option<PathBuf> {
    let mounted = || std::env::split_paths(&std::env::var_os("VLTAVA_MOUNTED_SETTINGS")?).find(|file| file.exists());
    let default = || std::env::var_os(IMAGE_SETTINGS).map(PathBuf::from).filter(|_| !is_anything_set);
    named.or_else(mounted).or_else(default)
}

/// A property's trimmed value, unless it is empty.
pub(crate) fn setting<'a>(config: &'a BrokerConfig, name: &str) -> Option<&'a str> {
    config.properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// `name=value`.
pub fn split_override(pair: &str) -> anyhow::Result<(String, String)> {
    match pair.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.trim().to_owned())),
        _ => bail!("--override {pair:?} must be written name=value"),
    }
}

/// The environment, without variables that are not Unicode.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}
