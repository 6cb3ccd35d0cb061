//! The `vltava` binary: reads the command line, and passes each command to its crate.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod help;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use vltava_cli::console::{Console, printable_lines};
use vltava_cli::{commands, kafka};
use vltava_connect_commands as connect;
use vltava_image::health::{self, HealthArguments};
use vltava_image::{self as image, kubernetes};
use vltava_offline::quorum::QuorumCommand;
use vltava_offline::{import, log, returning, set_aside};
use vltava_sandbox::cluster::{self, ClusterArguments};
use vltava_sandbox::demo::{self, Demo};
use vltava_server::serve::ServeArguments;
use vltava_server::{logging, schema_registry};
use vltava_setup::compose;
use vltava_setup::init::{self, InitArguments};

/// The abbreviated commit of this build, or `unknown` (see `build.rs`). Uncommitted changes do not show in it.
const COMMIT: &str = env!("VLTAVA_BUILD_COMMIT");

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("VLTAVA_BUILD_COMMIT"), ")");

/// A Kafka-compatible event streaming cluster in one binary.
#[derive(Parser)]
#[command(name = "vltava", version = VERSION, arg_required_else_help = true, after_help = help::kafka_tools())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one node. Without a file it is a single broker on localhost:9092 with its data in ./vltava-data.
    Serve(ServeArguments),
    /// Write the settings, certificates and passwords of a secured cluster's hosts.
    ///
    /// Later runs add hosts, renew the certificates, and issue certificates for clients. No run overwrites the authority
    /// or a password.
    Init(InitArguments),
    /// Writes the secrets of deploy/compose/secured.yml.
    #[command(hide = true)]
    ComposeSecrets { directory: PathBuf },
    /// Check whether a node on this machine is live (the default) or ready. The exit code gives the result.
    Health(HealthArguments),
    /// Run a cluster of several broker processes on this machine, until Ctrl-C.
    Cluster(ClusterArguments),
    /// Keeps the directory of a temporary cluster.
    #[command(hide = true)]
    ClusterJanitor,
    /// Show what happens when brokers die.
    #[command(subcommand)]
    Demo(Demo),
    /// Inspect log directories without a broker.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// List, export, adopt or drop the data that a broker on this machine has set aside.
    #[command(subcommand)]
    SetAside(set_aside::SetAsideCommand),
    /// Preview, revert or finalize the takeover of a stopped Apache Kafka node's directories.
    ///
    /// The takeover itself happens when all nodes start with vltava.import.kafka=true.
    ImportKafka(import::ImportArguments),
    /// Turn a stopped cluster's directories into Apache Kafka's, with all their records.
    ///
    /// Run it on all nodes together. It writes the properties file with which Kafka starts.
    ReturnToKafka(returning::ReturnArguments),
    #[command(flatten)]
    Connect(connect::Command),
    /// Run a schema registry in a process of its own, as a client of a cluster.
    #[command(alias = "schema-registry-start")]
    SchemaRegistry {
        /// A properties file with the settings of Confluent's registry.
        file: PathBuf,
    },
    #[command(flatten)]
    Image(image::commands::Command),
    #[command(flatten)]
    Client(Box<commands::Command>),
    /// Save clusters and their credentials under names, and switch between them.
    #[command(subcommand)]
    Profile(commands::profile::Command),
    /// The hooks and the init container of the Helm chart.
    #[command(subcommand, hide = true)]
    Kubernetes(kubernetes::Command),
    /// Write a completion script for a shell to standard output.
    Completions { shell: clap_complete::Shell },
    /// Write man pages into a directory.
    ManPages { directory: PathBuf },
}

fn main() -> ExitCode {
    vltava_node::build::set_commit(COMMIT);
    let _flush = logging::FlushOnDrop;
    let command_line: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(advice) =
        vltava_cli::zookeeper::advice(&command_line).or_else(|| image::redpanda::advice(&command_line))
    {
        logging::print(advice);
        return ExitCode::FAILURE;
    }
    if let Some((tool, arguments)) = kafka::Tool::requested(&command_line) {
        return run_client(async |console| kafka::run(tool, arguments, console).await);
    }
    if let [_, help, tool] = &command_line[..]
        && let Some(tool) = kafka::Tool::named(tool.as_ref()).filter(|_| help == "help")
    {
        return run_client(async |console| kafka::run(tool, &["--help".to_owned()], console).await);
    }
    let script = connect::script_command_line(&command_line).or_else(|| image::commands::translate(&command_line));
    let matches = match script {
        Some(words) => program().get_matches_from(words),
        None => program().get_matches(),
    };
    if let Some(command) = QuorumCommand::requested(&matches) {
        return exit_code(command.run(&mut Console::of_process()));
    }
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut program()).exit());
    let outcome = match arguments.command {
        Command::Connect(command) => connect::run(command),
        Command::Serve(arguments) => image::serve(&arguments),
        Command::SchemaRegistry { file } => {
            vltava_properties::read_file(&file).and_then(schema_registry::separate::run)
        }
        Command::Image(command) => return run_client(async |console| image::commands::run(command, console).await),
        Command::ImportKafka(arguments) => import::run(&arguments, &mut Console::of_process()),
        Command::ReturnToKafka(arguments) => returning::run(&arguments, &mut Console::of_process()),
        Command::Init(arguments) => init::run(&arguments).and_then(print),
        Command::ComposeSecrets { directory } => compose::run(&directory).and_then(print),
        Command::Health(arguments) => health::run(&arguments),
        Command::Cluster(arguments) => logging::init(None).and_then(|()| cluster::run(arguments)),
        Command::ClusterJanitor => cluster::temporary::run_janitor(),
        Command::Demo(demo) => demo::run(demo),
        Command::Log(command) => match log::run(&command, &mut Console::of_process()) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        Command::SetAside(command) => {
            return run_client(async |console| set_aside::run(command, console).await);
        }
        Command::Client(command) => return run_client(async |console| commands::run(*command, console).await),
        Command::Profile(command) => return run_client(async |console| commands::profile::run(command, console).await),
        Command::Kubernetes(command) => return run_client(async |console| kubernetes::run(command, console).await),
        Command::Completions { shell } => {
            let mut script = vec![];
            let tools = help::tool_names().map(|name| clap::Command::new(name).about("Kafka's tool of this name"));
            clap_complete::generate(shell, &mut program().subcommands(tools), "vltava", &mut script);
            std::io::stdout().write_all(&script).map_err(Into::into)
        }
        Command::ManPages { directory } => man_pages(&directory),
    };
    exit_code(outcome)
}

/// The definition of the whole command line.
fn program() -> clap::Command {
    help::group_by_task(QuorumCommand::add_to(Arguments::command()))
}

fn print(text: String) -> anyhow::Result<()> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Print plain text instead of a log line, because a user who started the program by hand reads this first.
            logging::print(printable_lines(&format!("vltava: {error:#}")));
            ExitCode::FAILURE
        }
    }
}

/// Runs a client command on a single-threaded runtime.
fn run_client(command: impl AsyncFnOnce(&mut Console<'static>) -> u8) -> ExitCode {
    // The commands report failures themselves. Without a subscriber, the client would also write its warnings.
    let _quiet = tracing::subscriber::set_default(tracing_subscriber::registry());
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => ExitCode::from(runtime.block_on(command(&mut Console::of_process()))),
        Err(error) => {
            logging::print(format_args!("vltava: cannot start: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// One page for each command.
fn man_pages(directory: &std::path::Path) -> anyhow::Result<()> {
    vltava_host::fs::create_dir_all(directory)?;
    Ok(clap_mangen::generate_to(program(), directory)?)
}
