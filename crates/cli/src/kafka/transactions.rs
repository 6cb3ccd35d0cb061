//! kafka-transactions: lists, describes and aborts transactions (KIP-664).

mod hanging;

use std::fmt::Display;
use std::str::FromStr;

use vltava_client::admin::{Partition, TransactionFilter};
use vltava_client::{Admin, AdminError};
use vltava_host::clock;
use vltava_protocol::messages::describe_producers_response::ProducerState;
use vltava_protocol::messages::describe_transactions_response::TransactionState;
use vltava_types::{ProducerEpoch, ProducerId};

use super::connection::reach;
use super::exceptions::java_text;
use super::subcommands::{Argument, Command, Grammar, Parsed, option};
use crate::bootstrap::Target;
use crate::console::Console;
use crate::error::Failure;

const TOPIC: Argument = option("--topic", "", "The topic.");
const PARTITION: Argument = option("--partition", "", "The partition.");
const BROKER: Argument = option("--broker-id", "", "Ask this broker's replicas instead of the leaders.");

const GRAMMAR: Grammar = Grammar {
    tool: "kafka-transactions",
    purpose: "Shows the state of transactions and producers, and finds and aborts hanging transactions.",
    arguments: &[
        option("--bootstrap-server", "", "The brokers to connect to: host:port, separated by commas."),
        option("--command-config", "", "A properties file with client settings."),
    ],
    commands: &[
        Command {
            name: "list",
            help: "List transactional ids.",
            arguments: &[
                option("--duration-filter", "", "Only transactions that began more than this many milliseconds ago."),
                option("--transactional-id-pattern", "", "Only ids that match this regular expression."),
            ],
        },
        Command {
            name: "describe",
            help: "Describe the latest transaction of a transactional id.",
            arguments: &[option("--transactional-id", "", "The transactional id.")],
        },
        Command {
            name: "describe-producers",
            help: "Describe the active producers of a partition.",
            arguments: &[BROKER, TOPIC, PARTITION],
        },
        Command {
            name: "abort",
            help: "Abort a hanging transaction in one partition.",
            arguments: &[
                TOPIC,
                PARTITION,
                option("--start-offset", "", "The first offset of the transaction."),
                option("--producer-id", "", "The producer, instead of --start-offset."),
                option("--producer-epoch", "", "Required with --producer-id."),
                option("--coordinator-epoch", "", "Required with --producer-id."),
            ],
        },
        Command {
            name: "find-hanging",
            help: "Find open transactions that their coordinator does not know.",
            arguments: &[
                BROKER,
                option("--max-transaction-timeout", "", "Skip producers that wrote within this many minutes (15)."),
                TOPIC,
                PARTITION,
            ],
        },
        Command {
            name: "forceTerminateTransaction",
            help: "Abort the open transaction of a transactional id, and fence its producer.",
            arguments: &[option("--transactionalId", "", "The transactional id.")],
        },
    ],
};

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let Some(parsed) = GRAMMAR.read(arguments, console)? else { return Ok(0) };
    let bootstrap = GRAMMAR.require(&parsed, &["--bootstrap-server"])?;
    let connection = Target::new(bootstrap, parsed.value("--command-config"))?;
    let admin = &mut reach(&connection, console).await?;
    let text = match parsed.command {
        "list" => list(admin, &parsed).await?,
        "describe" => describe(admin, &parsed).await?,
        "describe-producers" => describe_producers(admin, &parsed).await?,
        "find-hanging" => hanging::find(admin, &parsed).await?,
        "abort" => return abort(admin, &parsed).await.map(|()| 0),
        _ => return force_terminate(admin, &parsed).await.map(|()| 0),
    };
    console.text(text)?;
    Ok(0)
}

/// The partitions of a transaction, as `topic-partition`.
pub(crate) fn partition_names(transaction: &TransactionState) -> Vec<String> {
    let topics = transaction.topics.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| format!("{}-{index}", topic.topic))).collect()
}

async fn list(admin: &mut Admin, parsed: &Parsed) -> Result<String, Failure> {
    let filter = TransactionFilter {
        min_duration_ms: parsed.number("--duration-filter", &GRAMMAR)?,
        id_pattern: parsed.value("--transactional-id-pattern").map(str::to_owned),
        ..TransactionFilter::default()
    };
    let listed = admin.list_transactions(&filter).await.map_err(failed_to("list transactions"))?;
    let rows = listed.into_iter().map(|listed| {
        [listed.transactional_id, listed.coordinator.to_string(), listed.producer_id.to_string(), listed.state]
    });
    Ok(table(["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], rows))
}

async fn describe(admin: &mut Admin, parsed: &Parsed) -> Result<String, Failure> {
    let id = GRAMMAR.require(parsed, &["--transactional-id"])?;
    let (coordinator, state) = describe_transaction(admin, id).await?;
    let start_ms = non_negative(state.transaction_start_time_ms);
    let columns = [
        ("CoordinatorId", coordinator.to_string()),
        ("TransactionalId", id.to_owned()),
        ("ProducerId", state.producer_id.to_string()),
        ("ProducerEpoch", state.producer_epoch.to_string()),
        ("TransactionState", state.transaction_state.to_string()),
        ("TransactionTimeoutMs", state.transaction_timeout_ms.to_string()),
        ("CurrentTransactionStartTimeMs", or_none(start_ms)),
        ("TransactionDurationMs", or_none(start_ms.map(|start_ms| clock::now().value() - start_ms))),
        ("TopicPartitions", partition_names(&state).join(",")),
    ];
    Ok(table(columns.each_ref().map(|(title, _)| *title), [columns.map(|(_, value)| value)]))
}

async fn describe_producers(admin: &mut Admin, parsed: &Parsed) -> Result<String, Failure> {
    let producers = producers(admin, &[partition(parsed)?], parsed.number(BROKER.name, &GRAMMAR)?).await?;
    let rows = producers.into_iter().map(|(_, producer)| {
        [
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.coordinator_epoch.to_string(),
            producer.last_sequence.to_string(),
            producer.last_timestamp.to_string(),
            or_none(non_negative(producer.current_txn_start_offset)),
        ]
    });
    let titles = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    Ok(table(titles, rows))
}

async fn abort(admin: &mut Admin, parsed: &Parsed) -> Result<(), Failure> {
    let partition = partition(parsed)?;
    GRAMMAR.require(parsed, &["--start-offset", "--producer-id"])?;
    let (id, epoch, coordinator_epoch) = match parsed.number("--start-offset", &GRAMMAR)? {
        Some(offset) => {
            let mut producers = producers(admin, std::slice::from_ref(&partition), None).await?.into_iter();
            let open = producers.find(|(_, producer)| non_negative(producer.current_txn_start_offset) == Some(offset));
            let Some((_, producer)) = open else {
                let (topic, index) = partition;
                return Err(Failure::Message(format!(
                    "Could not find any open transactions starting at offset {offset} on partition {topic}-{index}"
                )));
            };
            (producer.producer_id, producer.producer_epoch as i16, producer.coordinator_epoch)
        }
        None => (
            number(parsed, "--producer-id")?,
            number(parsed, "--producer-epoch")?,
            number(parsed, "--coordinator-epoch")?,
        ),
    };
    // The coordinator epoch is -1 until the producer's first marker.
    let aborted = admin.write_abort_marker(&partition, ProducerId(id), ProducerEpoch(epoch), coordinator_epoch.max(0));
    aborted.await.map_err(failed_to("abort transaction"))
}

async fn force_terminate(admin: &mut Admin, parsed: &Parsed) -> Result<(), Failure> {
    let id = GRAMMAR.require(parsed, &["--transactionalId"])?;
    admin.fence_producer(id).await.map_err(failed_to(format!("force terminate transactionalId `{id}`")))
}

async fn describe_transaction(admin: &mut Admin, id: &str) -> Result<(i32, TransactionState), Failure> {
    let failed = failed_to(format!("describe transaction state of transactional-id `{id}`"));
    admin.describe_transaction(id).await.map(|(coordinator, state)| (coordinator.id, state)).map_err(failed)
}

/// The active producers according to one broker, or to the leaders.
async fn producers(
    admin: &mut Admin,
    partitions: &[Partition],
    broker: Option<i32>,
) -> Result<Vec<(Partition, ProducerState)>, Failure> {
    let described = match broker {
        Some(broker) => admin.describe_producers_on(broker, partitions).await,
        None => admin.describe_producers(partitions).await,
    };
    let mut all = Vec::new();
    for ((topic, index), producers) in described.map_err(failed_to("describe producers"))? {
        let producers = producers.map_err(failed_to(format!("describe producers for partition {topic}-{index}")))?;
        all.extend(producers.into_iter().map(|producer| ((topic.clone(), index), producer)));
    }
    Ok(all)
}

fn partition(parsed: &Parsed) -> Result<Partition, Failure> {
    Ok((GRAMMAR.require(parsed, &[TOPIC.name])?.to_owned(), number(parsed, PARTITION.name)?))
}

fn number<N: FromStr>(parsed: &Parsed, name: &str) -> Result<N, Failure> {
    GRAMMAR.require(parsed, &[name])?;
    Ok(parsed.number(name, &GRAMMAR)?.expect("the option is present"))
}

fn failed_to<E: Into<AdminError>>(action: impl Display) -> impl FnOnce(E) -> Failure {
    move |error| Failure::Message(format!("Failed to {action}: {}", java_text(&error.into())))
}

fn non_negative(value: i64) -> Option<i64> {
    (value >= 0).then_some(value)
}

fn or_none(value: Option<i64>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| value.to_string())
}

/// Kafka's layout: each cell is padded to the width of its column and followed by a tab.
fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = std::iter::once(titles.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}\t")).collect::<String>() + "\n"
    };
    rows.iter().map(line).collect()
}
