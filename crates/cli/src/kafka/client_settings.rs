//! Settings of a producer or consumer from a command line: a file, then single properties, then options of the tool.

use vltava_client::Settings;

use super::options::Options;
use crate::console::Console;
use crate::error::Failure;
use crate::settings_file;

/// `name=value` pairs; a name alone has the empty value.
pub fn pairs<'a>(values: impl Iterator<Item = &'a str>) -> Result<Vec<(String, String)>, Failure> {
    values
        .map(|pair| match pair.split_once('=') {
            Some((name, value)) if !name.trim().is_empty() => Ok((name.to_owned(), value.to_owned())),
            None if !pair.trim().is_empty() => Ok((pair.to_owned(), String::new())),
            _ => Err(Failure::Message(format!("Invalid command line properties: {pair}"))),
        })
        .collect()
}

/// Reads the first of the `files` options that is given. The pairs of all `properties` options override it.
pub fn read(options: &Options, files: &[&str], properties: &[&str]) -> Result<Settings, Failure> {
    let mut settings = Settings::default();
    for file in files {
        if let Some(file) = options.value(file)? {
            for (name, value) in settings_file::read_settings(file)? {
                settings.set(&name, value);
            }
        }
    }
    for option in properties {
        for (name, value) in pairs(options.values(option))? {
            settings.set(&name, value);
        }
    }
    Ok(settings)
}

/// Checks a deprecated option. Together with its replacement it is an error. Alone it gets a warning on standard
/// output, as in Kafka.
pub fn deprecated(options: &Options, console: &mut Console<'_>, old: &str, new: &str) -> Result<(), Failure> {
    if !options.has(old) {
        return Ok(());
    }
    options.conflict(old, &[new])?;
    console.line(format_args!(
        "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead."
    ))?;
    Ok(())
}

/// Warns of settings that were not used, as Kafka's clients do.
pub fn warn_of_unused(settings: &Settings, console: &mut Console<'_>) -> Result<(), Failure> {
    // These have no effect here but are not mistakes: Java classes, and settings that the protocol does not carry.
    const QUIET: &[&str] = &[
        "key.serializer",
        "value.serializer",
        "key.deserializer",
        "value.deserializer",
        "send.buffer.bytes",
        "receive.buffer.bytes",
    ];
    let unused: Vec<&str> = settings.names().filter(|name| !QUIET.contains(name)).collect();
    if !unused.is_empty() {
        console.complain(format_args!(
            "WARN These configurations '[{}]' were supplied but are not used yet.",
            unused.join(", ")
        ))?;
    }
    Ok(())
}
