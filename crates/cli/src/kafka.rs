//! The tools under Kafka's names, as `vltava kafka-topics ...` or through a link called `kafka-topics` or
//! `kafka-topics.sh`.
//!
//! They keep Kafka's options, standard output and exit codes: 0, or 1 for any failure. Standard error is not meant to
//! be parsed, and only resembles Kafka's (it has no stack traces).

mod acls;
mod broker_api_versions;
mod client_settings;
mod cluster;
mod configs;
mod connection;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
pub(crate) mod consumer_perf_test;
mod delete_records;
mod dump_log;
mod e2e_latency;
mod exceptions;
mod features;
mod formatters;
mod get_offsets;
mod group_options;
mod groups;
mod json;
mod leader_election;
mod line_reader;
mod log_dirs;
mod metadata_quorum;
mod names;
pub mod options;
pub(crate) mod producer_perf_test;
mod reassign_partitions;
mod schema_serdes;
mod server;
mod share_consumer_perf_test;
mod share_groups;
mod storage;
mod streams_application_reset;
mod streams_groups;
mod subcommands;
mod topics;
pub(crate) mod transactions;

pub(crate) use configs::source_name;
pub use server::launch;

pub use crate::error::Failure;

use std::ffi::OsStr;
use std::path::Path;

use vltava_schema::Format;

use crate::console::Console;

/// Declares each tool once: its variant and Kafka's name for it.
macro_rules! tools {
    ($($(#[$doc:meta])* $tool:ident = $name:literal,)*) => {
        /// A tool under one of Kafka's names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Tool {
            $($(#[$doc])* $tool,)*
        }

        impl Tool {
            pub const ALL: &'static [Self] = &[$(Self::$tool,)*];

            /// Kafka's name, without `.sh`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$tool => $name,)*
                }
            }
        }
    };
}

tools! {
    Topics = "kafka-topics",
    ConsoleProducer = "kafka-console-producer",
    ConsoleConsumer = "kafka-console-consumer",
    ConsumerGroups = "kafka-consumer-groups",
    Configs = "kafka-configs",
    ReassignPartitions = "kafka-reassign-partitions",
    LeaderElection = "kafka-leader-election",
    MetadataQuorum = "kafka-metadata-quorum",
    GetOffsets = "kafka-get-offsets",
    DeleteRecords = "kafka-delete-records",
    LogDirs = "kafka-log-dirs",
    ProducerPerfTest = "kafka-producer-perf-test",
    ConsumerPerfTest = "kafka-consumer-perf-test",
    BrokerApiVersions = "kafka-broker-api-versions",
    Cluster = "kafka-cluster",
    Storage = "kafka-storage",
    ServerStart = "kafka-server-start",
    ServerStop = "kafka-server-stop",
    Acls = "kafka-acls",
    Transactions = "kafka-transactions",
    DelegationTokens = "kafka-delegation-tokens",
    Features = "kafka-features",
    ShareGroups = "kafka-share-groups",
    StreamsGroups = "kafka-streams-groups",
    Groups = "kafka-groups",
    StreamsApplicationReset = "kafka-streams-application-reset",
    ConsoleShareConsumer = "kafka-console-share-consumer",
    ShareConsumerPerfTest = "kafka-share-consumer-perf-test",
    AvroConsoleProducer = "kafka-avro-console-producer",
    AvroConsoleConsumer = "kafka-avro-console-consumer",
    ProtobufConsoleProducer = "kafka-protobuf-console-producer",
    ProtobufConsoleConsumer = "kafka-protobuf-console-consumer",
    JsonSchemaConsoleProducer = "kafka-json-schema-console-producer",
    JsonSchemaConsoleConsumer = "kafka-json-schema-console-consumer",
    DumpLog = "kafka-dump-log",
    E2eLatency = "kafka-e2e-latency",
}

impl Tool {
    /// The tool of this name, which may be a path and end in `.sh`.
    #[must_use]
    pub fn named(program: &OsStr) -> Option<Self> {
        let name = Path::new(program).file_name()?.to_str()?;
        let name = name.strip_suffix(".sh").unwrap_or(name);
        Self::ALL.iter().copied().find(|tool| tool.name() == name)
    }

    /// Whether the tool does more than say that its feature is missing.
    #[must_use]
    pub const fn is_implemented(self) -> bool {
        !matches!(self, Self::DelegationTokens)
    }

    /// The tool that the program name or the first argument names, and the remaining arguments.
    #[must_use]
    pub fn requested(command_line: &[String]) -> Option<(Self, &[String])> {
        let (program, arguments) = command_line.split_first()?;
        if let Some(tool) = Self::named(program.as_ref()) {
            return Some((tool, arguments));
        }
        let (first, rest) = arguments.split_first()?;
        Some((Self::named(first.as_ref())?, rest))
    }
}

/// Runs a tool and returns its exit code.
pub async fn run(tool: Tool, arguments: &[String], console: &mut Console<'_>) -> u8 {
    console.is_verbatim = true;
    let outcome = match tool {
        Tool::Topics => topics::run(arguments, console).await,
        Tool::ConsoleProducer => console_producer::run(None, arguments, console).await,
        Tool::ConsoleConsumer => console_consumer::run(None, arguments, console).await,
        Tool::AvroConsoleProducer => console_producer::run(Some(Format::Avro), arguments, console).await,
        Tool::AvroConsoleConsumer => console_consumer::run(Some(Format::Avro), arguments, console).await,
        Tool::ProtobufConsoleProducer => console_producer::run(Some(Format::Protobuf), arguments, console).await,
        Tool::ProtobufConsoleConsumer => console_consumer::run(Some(Format::Protobuf), arguments, console).await,
        Tool::JsonSchemaConsoleProducer => console_producer::run(Some(Format::Json), arguments, console).await,
        Tool::JsonSchemaConsoleConsumer => console_consumer::run(Some(Format::Json), arguments, console).await,
        Tool::ConsumerGroups => consumer_groups::run(arguments, console).await,
        Tool::Groups => groups::run(arguments, console).await,
        Tool::Configs => configs::run(arguments, console).await,
        Tool::ReassignPartitions => reassign_partitions::run(arguments, console).await,
        Tool::LeaderElection => leader_election::run(arguments, console).await,
        Tool::MetadataQuorum => metadata_quorum::run(arguments, console).await,
        Tool::GetOffsets => get_offsets::run(arguments, console).await,
        Tool::DeleteRecords => delete_records::run(arguments, console).await,
        Tool::LogDirs => log_dirs::run(arguments, console).await,
        Tool::ProducerPerfTest => producer_perf_test::run(arguments, console).await,
        Tool::ConsumerPerfTest => consumer_perf_test::run(arguments, console).await,
        Tool::BrokerApiVersions => broker_api_versions::run(arguments, console).await,
        Tool::Cluster => cluster::run(arguments, console).await,
        Tool::Storage => storage::run(arguments, console),
        Tool::ServerStart => server::start(arguments, console),
        Tool::ServerStop => server::stop(arguments, console),
        Tool::Acls => acls::run(arguments, console).await,
        Tool::Transactions => transactions::run(arguments, console).await,
        Tool::DelegationTokens => Err(not_built(tool, "delegation tokens")),
        Tool::Features => features::run(arguments, console).await,
        Tool::StreamsApplicationReset => streams_application_reset::run(arguments, console).await,
        Tool::ShareGroups => share_groups::run(arguments, console).await,
        Tool::ConsoleShareConsumer => console_share_consumer::run(arguments, console).await,
        Tool::ShareConsumerPerfTest => share_consumer_perf_test::run(arguments, console).await,
        Tool::DumpLog => dump_log::run(arguments, console),
        Tool::E2eLatency => e2e_latency::run(arguments, console).await,
        Tool::StreamsGroups => streams_groups::run(arguments, console).await,
    };
    match outcome {
        Ok(code) => code,
        Err(Failure::Output(_)) => 1,
        Err(failure) => {
            let _ = console.complain(failure);
            1
        }
    }
}

fn not_built(tool: Tool, what: &str) -> Failure {
    Failure::Message(format!("{}: {what} are not built yet", tool.name()))
}

#[cfg(test)]
mod tests {
    use super::Tool;

    fn requested(line: &str) -> Option<(Tool, String)> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        Tool::requested(&words).map(|(tool, rest)| (tool, rest.join(" ")))
    }

    #[test]
    fn a_tool_is_selected_by_link_name_or_first_argument() {
        let list = || "--list".to_owned();
        assert_eq!(requested("/opt/kafka/bin/kafka-topics.sh --list"), Some((Tool::Topics, list())));
        assert_eq!(requested("kafka-topics --list"), Some((Tool::Topics, list())));
        assert_eq!(requested("vltava kafka-topics --list"), Some((Tool::Topics, list())));
        assert_eq!(requested("vltava kafka-topics.sh --list"), Some((Tool::Topics, list())));
        assert_eq!(requested("vltava /opt/kafka/bin/kafka-topics.sh --list"), Some((Tool::Topics, list())));
        assert_eq!(requested("vltava topics list"), None);
        assert_eq!(requested("vltava serve"), None);
        assert_eq!(requested("vltava"), None);
    }
}
