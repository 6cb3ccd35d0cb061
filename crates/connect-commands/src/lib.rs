//! Connect's commands: the two kinds of worker, and a client of their REST API.
//!
//! Only the binary uses this crate. Its items are not a stable interface.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod capture;
pub mod distributed;
mod manage;
mod process;
mod rest_client;
mod standalone;

use std::io::Read as _;

use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use vltava_cli::install_links::CONNECT_SCRIPTS;
use vltava_connect::{JAVA_WORKERS, NewConnector, Plugins};
use vltava_properties::text_file;

const MAX_FILE_BYTES: u64 = 1024 * 1024;

#[derive(Subcommand)]
pub enum Command {
    /// List, create, inspect and control the connectors of a Connect worker.
    #[command(name = "connect")]
    Manage(manage::Arguments),
    /// Run a Connect worker with file and PostgreSQL connectors.
    #[command(name = "connect-standalone")]
    Standalone(standalone::Arguments),
    /// Run one worker of a Connect group, which keeps its connectors and offsets in topics.
    #[command(name = "connect-distributed")]
    Distributed(distributed::Arguments),
    #[command(name = "connect-mirror-maker", hide = true)]
    MirrorMaker {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Manage(arguments) => manage::run(arguments),
        Command::Standalone(arguments) => standalone::run(&arguments),
        Command::Distributed(arguments) => distributed::run(&arguments),
        Command::MirrorMaker { .. } => {
            bail!(
                "MirrorMaker 2 is not built in; use `vltava mirror`. {} {JAVA_WORKERS}",
                Plugins::built_in().describe()
            )
        }
    }
}

/// If the program was called as one of Connect's scripts, returns the equivalent `vltava` command line.
pub fn script_command_line(command_line: &[String]) -> Option<Vec<&str>> {
    let (index, script) = command_line.iter().take(2).enumerate().find_map(|(index, word)| {
        let name = word.rsplit('/').next()?.trim_end_matches(".sh");
        CONNECT_SCRIPTS.contains(&name).then_some((index, name))
    })?;
    let arguments = command_line[index + 1..].iter().map(|word| if word == "-daemon" { "--daemon" } else { word });
    Some(["vltava", script].into_iter().chain(arguments).collect())
}

/// Reads a connector from a properties file or a JSON file.
fn read_connector(file: &str) -> anyhow::Result<NewConnector> {
    let unreadable = || format!("cannot read {file}");
    let mut bytes = Vec::new();
    let opened = vltava_host::fs::OpenOptions::new().read(true).open(file).with_context(unreadable)?;
    opened.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).with_context(unreadable)?;
    ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "{file} is larger than {MAX_FILE_BYTES} bytes");
    let text = text_file::decode(&bytes);
    if !file.ends_with(".json") && !text.as_ref().is_ok_and(|text| text.trim_start().starts_with('{')) {
        return Ok(NewConnector::new(vltava_properties::parse_bytes(&bytes).with_context(unreadable)?));
    }
    let json = vltava_json::from_str(&text.map_err(anyhow::Error::msg).with_context(unreadable)?);
    NewConnector::from_json(&json.with_context(|| format!("{file} is not valid JSON"))?).with_context(unreadable)
}
