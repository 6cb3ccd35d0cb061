//! The `vltava` binary: reads the command line and runs nodes.

// These macros panic if the output is closed or full, and block if it is not being read.
#![deny(clippy::print_stdout, clippy::print_stderr)]

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
mod cluster;
mod connect;
mod console;
#[allow(clippy::print_stdout, clippy::print_stderr, reason = "a demo should end when its output is closed")]
mod demo;
mod health;
mod help;
mod http;
mod image;
mod import_command;
mod kubernetes;
mod log_command;
mod logging;
mod quorum_command;
mod ready;
mod schema_registry;
mod serve;
mod set_aside_command;
mod settings;
mod signals;
mod zookeeper;

use std::io::Write as _;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use vltava_admin::units::Unit;
use vltava_cli::bootstrap::local_cluster;
use vltava_cli::console::Console;
use vltava_cli::{commands, kafka};

use quorum_command::QuorumCommand;

/// A Kafka-compatible event streaming cluster in one binary.
#[derive(Parser)]
#[command(name = "vltava", version = vltava::VERSION, arg_required_else_help = true, after_help = help::kafka_tools())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one node. Without a file it is a single broker on localhost:9092 with its data in ./vltava-data.
    Serve(ServeArguments),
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
    Log(log_command::LogCommand),
    /// List, export, adopt or drop the data that a broker on this machine has set aside.
    #[command(subcommand)]
    SetAside(set_aside_command::SetAsideCommand),
    /// Preview, revert or finalize the takeover of a stopped Apache Kafka node's directories.
    ///
    /// The takeover itself happens when all nodes start with vltava.import.kafka=true.
    ImportKafka(import_command::ImportArguments),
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

#[derive(Subcommand)]
enum Demo {
    /// Start a temporary cluster, kill its brokers while records are written and read, and verify that none is lost.
    Failover(demo::FailoverArguments),
    /// Book transfers between accounts while brokers and the processor are killed, and check every balance.
    ExactlyOnce(demo::exactly_once::Arguments),
    /// The child process of exactly-once.
    #[command(hide = true)]
    ExactlyOnceProcessor { bootstrap: String },
    /// Run jobs from a queue while workers and brokers are killed, and account for every job.
    Queue(demo::queue::Arguments),
    /// Destroy one of five brokers under load and add another, and watch the cluster repair and balance itself.
    SelfHealing(demo::self_healing::Arguments),
    /// A child process of queue.
    #[command(hide = true)]
    QueueWorker {
        bootstrap: String,
        #[arg(long)]
        accept_early: bool,
    },
}

#[derive(clap::Args)]
pub struct ServeArguments {
    /// A properties file with Kafka's names of settings. KAFKA_* variables override it.
    file: Option<PathBuf>,
    /// Set one property, over file and environment. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// Validate and print the settings, then exit without starting the node.
    #[arg(long)]
    check: bool,
    /// Shut down when this process, which must be the parent, exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<i32>,
    /// Log to this file instead of standard error, and rotate it.
    #[arg(long, value_name = "FILE")]
    log_file: Option<PathBuf>,
    #[command(flatten)]
    rotation: logging::Rotation,
}

#[derive(clap::Args)]
pub struct HealthArguments {
    /// Check that the node is serving and that all its replicas are in sync.
    #[arg(long, conflicts_with = "live")]
    ready: bool,
    /// Check only that the process is alive, as it is during log recovery. The default also warns if it is not ready.
    #[arg(long)]
    live: bool,
    /// The node's vltava.http.listener. Default: localhost:9644, or else every broker of a running `vltava cluster`.
    #[arg(long, env = "KAFKA_VLTAVA_HTTP_LISTENER", value_name = "HOST:PORT")]
    address: Option<String>,
    /// Check every broker of the `vltava cluster` that uses this directory, instead of one address.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct ClusterArguments {
    /// How many brokers to run. Each votes in the metadata quorum.
    #[arg(long, default_value_t = local_cluster::DEFAULT_BROKERS)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(cluster::MAX_BROKERS)))]
    brokers: u16,
    /// The directory for data and logs. A cluster that is restarted on the same directory keeps its data.
    #[arg(long, default_value = local_cluster::DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// The first broker's port. The others follow, and after them the ports that brokers use among themselves.
    #[arg(long, default_value_t = local_cluster::DEFAULT_BASE_PORT)]
    base_port: u16,
    /// The first broker's schema registry port. Each further broker's is 100 higher. 0 turns the registry off.
    #[arg(long, default_value_t = 8081, value_name = "PORT")]
    schema_registry_port: u16,
    /// The address that brokers listen on and are reached at.
    #[arg(long, default_value = "127.0.0.1")]
    host: IpAddr,
    /// Set one property on every broker. May be repeated.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// How long to wait for all brokers to be ready.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    #[arg(value_parser = commands::quantity::<u64>(Unit::SECONDS, 0))]
    start_timeout: u64,
    /// Require TLS, SCRAM logins and ACLs. Makes certificates, the user `admin` and its `client.properties`.
    #[arg(long)]
    secure: bool,
    /// For tests: take free ports and a new directory, and leave nothing behind. It also ends when its parent does.
    #[arg(long, conflicts_with_all = ["data_dir", "base_port", "schema_registry_port"])]
    temporary: bool,
    /// Read commands from standard input until its end: kill ID, pause ID, resume ID, restart ID, leader TOPIC PARTITION,
    /// create TOPIC PARTITIONS, recover, logs.
    ///
    /// All output is JSON, one line for each command.
    #[arg(long, requires = "temporary", conflicts_with_all = ["data_dir", "base_port", "schema_registry_port"])]
    control: bool,
    /// Apply this file, as `vltava apply` does, before the cluster counts as ready.
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// What to print once the cluster is ready.
    #[arg(short, long, value_enum, default_value_t = ClusterOutput::Text)]
    output: ClusterOutput,
    #[command(flatten)]
    rotation: logging::Rotation,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ClusterOutput {
    /// The line bootstrap.servers=...
    Text,
    /// One line with all addresses and paths.
    Json,
}

fn main() -> ExitCode {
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
        Command::SchemaRegistry { file } => settings::read_properties(&file).and_then(schema_registry::separate::run),
        Command::Image(command) => return run_client(async |console| image::commands::run(command, console).await),
        Command::ImportKafka(arguments) => import_command::run(&arguments, &mut Console::of_process()),
        Command::Health(arguments) => health::run(&arguments),
        Command::Cluster(arguments) => logging::init(None).and_then(|()| cluster::run(arguments)),
        Command::ClusterJanitor => cluster::temporary::run_janitor(),
        // The demo uses the terminal, so its brokers log to files.
        Command::Demo(Demo::Failover(arguments)) => demo::run(&arguments),
        Command::Demo(Demo::ExactlyOnce(arguments)) => demo::exactly_once::run(&arguments),
        Command::Demo(Demo::ExactlyOnceProcessor { bootstrap }) => demo::exactly_once::processor::run(&bootstrap),
        Command::Demo(Demo::Queue(arguments)) => demo::queue::run(&arguments),
        Command::Demo(Demo::SelfHealing(arguments)) => demo::self_healing::run(&arguments),
        Command::Demo(Demo::QueueWorker { bootstrap, accept_early }) => {
            demo::queue::worker::run(&bootstrap, accept_early)
        }
        Command::Log(command) => match log_command::run(&command, &mut Console::of_process()) {
            Ok(code) => return ExitCode::from(code),
            Err(error) => Err(error),
        },
        Command::SetAside(command) => {
            return run_client(async |console| set_aside_command::run(command, console).await);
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

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Print plain text instead of a log line, because a user who started the program by hand reads this first.
            logging::print(format_args!("vltava: {error:#}"));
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
