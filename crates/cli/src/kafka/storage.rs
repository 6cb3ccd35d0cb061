//! kafka-storage. A node needs no format step, but takes its cluster id, first users and first controllers from one.

mod format;
mod info;

use std::collections::BTreeMap;

use vltava_host::{fs, random};
use vltava_types::Uuid;

use super::subcommands::{Argument, Command, Grammar, Parsed, option};
use crate::console::Console;
use crate::error::Failure;
use crate::settings_file::{read_settings, read_unresolved};

const CONFIG: Argument = option("--config", "-c", "The node's properties file.");
const RELEASE: Argument = option("--release-version", "-r", "Has no effect.");
const FEATURE: Argument = option("--feature", "-f", "Has no effect.");

const GRAMMAR: Grammar = Grammar {
    tool: "kafka-storage",
    purpose: "The Kafka storage tool.",
    arguments: &[],
    commands: &[
        Command { name: "info", help: "Show whose data the node's directories hold.", arguments: &[CONFIG] },
        Command {
            name: "format",
            help: "Record the cluster id, first users and first controllers for the node's first start.",
            arguments: &[
                CONFIG,
                option("--cluster-id", "-t", "The cluster's id."),
                option("--add-scram", "-S", "A first user, such as SCRAM-SHA-256=[name=alice,password=secret]."),
                Argument {
                    name: "--ignore-formatted",
                    short: "-g",
                    takes_value: false,
                    help: "Do nothing if a directory is formatted.",
                },
                RELEASE,
                FEATURE,
                Argument {
                    name: "--standalone",
                    short: "-s",
                    takes_value: false,
                    help: "This node is the only first controller, unless the properties name others.",
                },
                Argument {
                    name: "--no-initial-controllers",
                    short: "-N",
                    takes_value: false,
                    help: "The properties name the controllers.",
                },
                option(
                    "--initial-controllers",
                    "-I",
                    "The first controllers as id@host:port:directory-id,... if the properties name none.",
                ),
            ],
        },
        Command { name: "version-mapping", help: "Not supported.", arguments: &[RELEASE] },
        Command { name: "feature-dependencies", help: "Not supported.", arguments: &[FEATURE] },
        Command { name: "random-uuid", help: "Print a random UUID.", arguments: &[] },
    ],
};

pub fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let Some(parsed) = GRAMMAR.read(&with_argument_files(arguments)?, console)? else { return Ok(0) };
    match parsed.command {
        "random-uuid" => {
            console.line(random_id())?;
            Ok(0)
        }
        "format" => format::run(&parsed, &node_settings(&parsed)?, console),
        "info" => info::run(&node_settings(&parsed)?, console),
        command => Err(Failure::Message(format!(
            "kafka-storage {command} is not supported: Vltava has its own features, which `vltava features` lists"
        ))),
    }
}

/// Replaces each `@file` with that file's lines.
fn with_argument_files(arguments: &[String]) -> Result<Vec<String>, Failure> {
    let mut expanded = Vec::new();
    for argument in arguments {
        let Some(path) = argument.strip_prefix('@') else {
            expanded.push(argument.clone());
            continue;
        };
        let text =
            fs::read_to_string(path).map_err(|error| Failure::Message(format!("cannot read {path}: {error}")))?;
        let lines = text.trim_start_matches('\u{feff}').split(['\n', '\r']).map(str::trim);
        expanded.extend(lines.filter(|line| !line.is_empty()).map(str::to_owned));
    }
    Ok(expanded)
}

/// The properties file, with the variables that move a node's directories.
fn node_settings(parsed: &Parsed) -> Result<BTreeMap<String, String>, Failure> {
    let file = GRAMMAR.require(parsed, &["--config"])?;
    // An init container may lack the secrets that the file refers to.
    let mut settings = read_settings(file).or_else(|_| read_unresolved(file))?;
    for name in ["log.dir", "log.dirs", "metadata.log.dir"] {
        let variable = |prefix| std::env::var(format!("{prefix}{}", name.to_ascii_uppercase().replace('.', "_"))).ok();
        settings.extend(variable("KAFKA_CFG_").or_else(|| variable("KAFKA_")).map(|value| (name.to_owned(), value)));
    }
    if let Ok(default) = std::env::var("VLTAVA_DEFAULT_LOG_DIR") {
        settings.entry("log.dir".to_owned()).or_insert(default);
    }
    Ok(settings)
}

/// A random id that does not start with a hyphen, which a command line would read as an option.
fn random_id() -> Uuid {
    loop {
        let id = Uuid::from_random(random::bytes());
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::run;
    use crate::console::Console;

    fn output(line: &str) -> Result<String, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut out = vec![];
        let mut err = vec![];
        let outcome = run(&words, &mut Console::into_buffers(&mut out, &mut err));
        outcome.map_err(|failure| failure.to_string())?;
        Ok(String::from_utf8(out).expect("text"))
    }

    #[test]
    fn ids_are_random_and_do_not_look_like_options() {
        let one = output("random-uuid").expect("an id");
        let other = output("random-uuid").expect("an id");
        assert_ne!(one, other);
        assert_eq!(one.trim_end().len(), 22);
    }
}
