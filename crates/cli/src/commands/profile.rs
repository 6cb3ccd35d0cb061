//! `vltava profile`: names for clusters and their credentials. No command here connects to a cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_host::fs;

use super::report::{Format, Report, Selection};
use super::{Outcome, exit_code, pair};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::profiles::{BOOTSTRAP_SERVERS, Store};
use crate::settings_file::{read_unresolved, write_private};
use crate::{password, properties, providers};

type Settings = BTreeMap<String, String>;

const VARIABLE: &str = "VLTAVA_PROFILE";
const HIDDEN: &str = "[hidden]";

/// The last words of the settings that are shown. Any other may be a secret.
const PUBLIC: &str = "acks algorithm bytes class file id location mechanism mechanisms ms protocol protocols providers \
                      retries scope servers size source type url username";

#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum Command {
    /// Save a cluster's address and client settings under a name, and make it the current profile.
    Create(Changes),
    /// Choose the current profile, for commands that name no cluster.
    Use {
        #[arg(required_unless_present = "none", value_name = "PROFILE")]
        name: Option<String>,
        /// Go back to the cluster on this machine.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the profiles.
    List {
        /// How to show results.
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
        #[command(flatten)]
        selection: Selection,
    },
    /// Show a profile's settings, without its secrets.
    Show {
        /// The default is the profile in use.
        #[arg(value_name = "PROFILE")]
        name: Option<String>,
        /// How to show results.
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Change a profile's settings. Comments in its file are not kept.
    Set(Changes),
    /// Delete a profile with its credentials.
    Delete {
        #[arg(value_name = "PROFILE")]
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct Changes {
    #[arg(value_name = "PROFILE")]
    name: String,
    /// Client settings by Kafka's names, such as security.protocol=SSL. Other users of this machine can see arguments.
    #[arg(value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// The bootstrap brokers, as host:port, separated by commas.
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Copy the settings of this properties file.
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    /// Log in as this user, by default with SASL_SSL and SCRAM-SHA-256. The password is asked for, or read from standard
    /// input.
    #[arg(long)]
    user: Option<String>,
    /// Read the password from this file.
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<String>,
    /// Remove this setting. May be repeated.
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
}

/// Returns the exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    exit_code(execute(command, console).await, console)
}

async fn execute(command: Command, console: &mut Console<'_>) -> Outcome {
    let store = Store::of_user()?;
    match command {
        Command::Create(changes) => {
            let name = &changes.name;
            let file = store.file(&changes.name)?;
            let given = changes.read(console).await?;
            let _lock = store.lock()?;
            ensure!(!Path::new(&file).exists(), "profile {name} exists; change it with `vltava profile set {name}`");
            save(&file, &changes.apply(Settings::new(), given)?)?;
            console.line(format_args!("Created profile {name} in {file}."))?;
            switch(&store, Some(name), console)
        }
        Command::Set(changes) => {
            let file = store.existing_file(&changes.name)?;
            let given = changes.read(console).await?;
            ensure!(!given.is_empty() || !changes.unset.is_empty(), "give a setting to change, as NAME=VALUE");
            let _lock = store.lock()?;
            save(&file, &changes.apply(read_unresolved(&file)?, given)?)?;
            Ok(console.line(format_args!("Changed profile {}.", changes.name))?)
        }
        Command::Use { name, .. } => {
            let _lock = store.lock()?;
            name.as_deref().map(|name| store.existing_file(name)).transpose()?;
            switch(&store, name.as_deref(), console)
        }
        Command::Delete { name } => {
            let _lock = store.lock()?;
            let file = store.existing_file(&name)?;
            fs::remove_file(&file).with_context(|| format!("cannot remove {file}"))?;
            console.line(format_args!("Deleted profile {name}."))?;
            if store.current()? == Some(name) { switch(&store, None, console) } else { Ok(()) }
        }
        Command::List { output, selection } => list(&store, output, &selection, console),
        Command::Show { name, output } => {
            let name = name.or(in_use(&store)?).context("no profile is in use; name one of `vltava profile list`")?;
            let mut report = Report::new(&["name", "value"]);
            for (name, value) in read_unresolved(&store.existing_file(&name)?)? {
                report.push(redact(&name, &value).map(Into::into).into());
            }
            Ok(console.text(report.show(output, console.colours))?)
        }
    }
}

fn in_use(store: &Store) -> anyhow::Result<Option<String>> {
    match std::env::var(VARIABLE) {
        Ok(name) => Ok(Some(name).filter(|name| !name.is_empty())),
        Err(_) => store.current(),
    }
}

fn switch(store: &Store, name: Option<&str>, console: &mut Console<'_>) -> Outcome {
    store.set_current(name)?;
    match name {
        Some(name) => console.line(format_args!("Commands now use profile {name}."))?,
        None => console.line("Commands now use the cluster on this machine.")?,
    }
    for variable in [VARIABLE, "VLTAVA_BOOTSTRAP_SERVER", "VLTAVA_COMMAND_CONFIG"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty() || variable == VARIABLE) {
            console.complain(format_args!("warning: {variable} is set, and takes precedence"))?;
        }
    }
    Ok(())
}

fn list(store: &Store, output: Format, selection: &Selection, console: &mut Console<'_>) -> Outcome {
    let mut report = Report::new(&["name", "in_use", "bootstrap_servers", "file"]);
    let in_use = in_use(store)?;
    for name in store.names()? {
        let file = store.file(&name)?;
        let settings = read_unresolved(&file);
        if let Err(error) = &settings {
            console.complain(format_args!("warning: {error}"))?;
        }
        let settings = settings.unwrap_or_default();
        let brokers = settings.get(BOOTSTRAP_SERVERS).map(|brokers| redact(BOOTSTRAP_SERVERS, brokers)[1]);
        report.push(vec![json!(name), json!(in_use.as_ref() == Some(&name)), json!(brokers), json!(file)]);
    }
    Ok(console.text(selection.apply(&report)?.show(output, console.colours))?)
}

impl Changes {
    /// The settings that the options give.
    async fn read(&self, console: &mut Console<'_>) -> anyhow::Result<Settings> {
        let mut given = self.command_config.as_deref().map(read_unresolved).transpose()?.unwrap_or_default();
        for (index, text) in self.settings.iter().enumerate() {
            given.extend([pair(text).map_err(|advice| anyhow!("setting {} is invalid: {advice}", index + 1))?]);
        }
        given.extend(self.bootstrap_server.clone().map(|brokers| (BOOTSTRAP_SERVERS.to_owned(), brokers)));
        // A profile is used from any directory.
        for (name, value) in &mut given {
            if (name.ends_with(".location") || name.ends_with(".file")) && Path::new(value.trim()).exists() {
                *value = std::path::absolute(value.trim())?.to_string_lossy().into_owned();
            }
            *value = with_absolute_references(value);
        }
        if let Some(user) = &self.user {
            given.remove("sasl.jaas.config");
            given.insert("sasl.username".to_owned(), user.clone());
            given.insert("sasl.password".to_owned(), password::read(self.password_file.as_deref(), console).await?);
        }
        Ok(given)
    }

    fn apply(&self, mut settings: Settings, given: Settings) -> anyhow::Result<Settings> {
        // A login in either form replaces the one before it.
        if given.contains_key("sasl.username") {
            settings.remove("sasl.jaas.config");
        } else if given.contains_key("sasl.jaas.config") {
            settings.retain(|name, _| name != "sasl.username" && name != "sasl.password");
        }
        settings.extend(given);
        for name in &self.unset {
            settings
                .remove(name)
                .context("--unset names a setting that the profile lacks; see `vltava profile show`")?;
        }
        if self.user.is_some() {
            let protocol = settings.entry("security.protocol".to_owned()).or_insert_with(|| "SASL_SSL".to_owned());
            let logs_in = protocol.to_ascii_uppercase().starts_with("SASL_");
            ensure!(logs_in, "--user needs security.protocol=SASL_SSL or security.protocol=SASL_PLAINTEXT");
            if !settings.contains_key("sasl.mechanisms") {
                settings.entry("sasl.mechanism".to_owned()).or_insert_with(|| "SCRAM-SHA-256".to_owned());
            }
        }
        Ok(settings)
    }
}

/// Makes the existing paths in references of the form `${provider:path:key}` absolute.
fn with_absolute_references(value: &str) -> String {
    let absolute = |reference: &str| {
        let (provider, target) = reference.split_once(':')?;
        let (path, rest) = target.split_once(':').filter(|(path, _)| Path::new(path).exists())?;
        Some(format!("{provider}:{}:{rest}", std::path::absolute(path).ok()?.display()))
    };
    let mut parts = value.split("${");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |text, part| text + "${" + absolute(part).as_deref().unwrap_or(part))
}

/// Writes settings that a client accepts. References to config providers are stored unresolved.
fn save(file: &str, settings: &Settings) -> Outcome {
    let mut resolved = settings.clone();
    providers::resolve(&mut resolved)?;
    let brokers = resolved.get(BOOTSTRAP_SERVERS).context("a profile needs its brokers: give --bootstrap-server")?;
    Target::from_settings(brokers, &resolved)?;
    write_private(file.as_ref(), &properties::write(settings))
}

/// The name and the value as they may be printed.
fn redact<'a>(name: &'a str, value: &'a str) -> [&'a str; 2] {
    let is_public = PUBLIC.split(' ').any(|word| name.rsplit('.').next() == Some(word));
    // A line of a key or token that lost its backslash is read as a name.
    let is_setting = name.contains('.') && !name.contains(char::is_uppercase);
    // A URL may hold a password or a token, and a stray backslash joins the next setting to a value.
    let is_plain = !value.contains(['@', '=']);
    [if is_public || is_setting { name } else { HIDDEN }, if is_public && is_plain { value } else { HIDDEN }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_are_known_to_be_public_are_shown() {
        let text = "sasl.jaas.config=SECRET\nssl.keystore.key=SECRET\nMIISECRET==\nbasic.auth.user.info=a:SECRET\n\
                    schema.registry.url=https://a:SECRET@b\nsasl.pasword=SECRET\nclient.id=a\\\nsasl.password=SECRET";
        for (name, value) in properties::parse(text).unwrap() {
            assert!(!redact(&name, &value).concat().contains("SECRET"), "{name}");
        }
        assert_eq!(redact("security.protocol", "SSL"), ["security.protocol", "SSL"]);
    }
}
