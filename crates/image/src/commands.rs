//! The commands that compose files give to Confluent's, Debezium's and Strimzi's images.

use clap::Subcommand;
use vltava_cli::console::Console;
use vltava_cli::kafka::{self, Tool};

use super::role::Role;
use super::wait;
use vltava_server::settings::{self, environment};

/// Each starts the service of its image.
const START_COMMANDS: [&str; 5] = [
    "start",
    "/etc/confluent/docker/run",
    "/etc/confluent/docker/launch",
    "/etc/kafka/docker/run",
    "/opt/kafka/kafka_connect_run.sh",
];

/// Commands that the image also has as links to this program.
const LINKS: [&str; 3] = ["cub", "dub", "schema-registry-start"];

#[derive(Subcommand)]
pub enum Command {
    /// Print which service `serve` would run in this container.
    #[command(hide = true)]
    Role,
    /// Wait for a service, as Confluent's utility does.
    #[command(subcommand, hide = true)]
    Cub(wait::Cub),
    /// Check the environment, as Confluent's utility does.
    #[command(subcommand, hide = true)]
    Dub(wait::Dub),
    /// Print the records of a topic of $KAFKA_BROKER.
    #[command(hide = true)]
    WatchTopic {
        /// Start at the first record.
        #[arg(short = 'a')]
        from_beginning: bool,
        /// Print the keys too.
        #[arg(short = 'k')]
        print_key: bool,
        /// The consumer's fetch.min.bytes.
        #[arg(short = 'm', default_value_t = 1)]
        min_bytes: u32,
        topic: String,
        /// Further options of kafka-console-consumer.
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Create a topic on $KAFKA_BROKER.
    #[command(hide = true)]
    CreateTopic {
        #[arg(short = 'p', default_value_t = 1)]
        partitions: u32,
        #[arg(short = 'r', default_value_t = 1)]
        replicas: u16,
        #[arg(short = 'c', default_value = "delete")]
        cleanup_policy: String,
        topic: String,
    },
    /// List the topics of $KAFKA_BROKER.
    #[command(hide = true)]
    ListTopics,
}

/// If the program was called as another image's command, returns the equivalent `vltava` command line.
pub fn translate(command_line: &[String]) -> Option<Vec<&str>> {
    let words: Vec<&str> = command_line.iter().map(String::as_str).collect();
    let link = |word: &str| LINKS.into_iter().find(|link| word.rsplit('/').next() == Some(link));
    let (command, arguments) = match &words[..] {
        [program, arguments @ ..] if link(program).is_some() => (link(program)?, arguments),
        [_, first, arguments @ ..] if link(first).is_some() => (link(first)?, arguments),
        [_, first, arguments @ ..] if settings::is_image() && START_COMMANDS.contains(first) => ("serve", arguments),
        _ => return None,
    };
    Some([&["vltava", command], arguments].concat())
}

/// Returns the exit code.
pub async fn run(command: Command, console: &mut Console<'_>) -> u8 {
    let outcome = match command {
        Command::Role => Role::of_container().and_then(|role| Ok(console.line(role.name())?)),
        Command::Cub(command) => wait::cub(command).await,
        Command::Dub(command) => wait::dub(command).await,
        Command::WatchTopic { from_beginning, print_key, min_bytes, topic, mut options } => {
            options.extend([
                format!("--topic={topic}"),
                format!("--formatter-property=print.key={print_key}"),
                format!("--command-property=fetch.min.bytes={min_bytes}"),
            ]);
            options.extend(from_beginning.then(|| "--from-beginning".to_owned()));
            return run_tool(Tool::ConsoleConsumer, options, console).await;
        }
        Command::CreateTopic { partitions, replicas, cleanup_policy, topic } => {
            let options = vec![
                "--create".to_owned(),
                format!("--topic={topic}"),
                format!("--partitions={partitions}"),
                format!("--replication-factor={replicas}"),
                format!("--config=cleanup.policy={cleanup_policy}"),
            ];
            return run_tool(Tool::Topics, options, console).await;
        }
        Command::ListTopics => return run_tool(Tool::Topics, vec!["--list".to_owned()], console).await,
    };
    match outcome {
        Ok(()) => 0,
        Err(error) => {
            let _ = console.complain_in_lines(format_args!("vltava: {error:#}"));
            1
        }
    }
}

async fn run_tool(tool: Tool, mut options: Vec<String>, console: &mut Console<'_>) -> u8 {
    let variables = settings::variables().collect();
    let named = environment::given(&variables, "KAFKA_BROKER").map(str::to_owned);
    let broker = named.or_else(|| environment::linked(&variables, 9092));
    options.push(format!("--bootstrap-server={}", broker.as_deref().unwrap_or("localhost:9092")));
    kafka::run(tool, &options, console).await
}
