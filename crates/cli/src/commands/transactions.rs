//! `vltava transactions`: shows which transactions are open and for how long, and aborts one.

use anyhow::{bail, ensure};
use clap::Subcommand;
use serde_json::json;
use vltava_admin::events::printable;
use vltava_admin::probe::Probe;
use vltava_client::admin::TransactionFilter;
use vltava_client::{Admin, AdminError, ApiError};
use vltava_host::clock;
use vltava_protocol::messages::describe_transactions_response::TransactionState;
use vltava_types::ErrorCode;

use super::report::{Report, Selection};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::cannot;
use crate::kafka::transactions::partition_names;

/// The states in which a transaction holds back `read_committed` consumers.
const OPEN_STATES: [&str; 3] = ["Ongoing", "PrepareCommit", "PrepareAbort"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List transactional ids, with the age of their open transactions.
    List {
        /// Only ids with an open transaction.
        #[arg(long)]
        open: bool,
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        common: Common,
    },
    /// Show the state, producer and partitions of a transactional id.
    Describe {
        /// The producer's transactional.id.
        transactional_id: String,
        #[command(flatten)]
        common: Common,
    },
    /// Abort the open transaction of a transactional id in all its partitions, and fence its producer.
    Abort {
        /// The producer's transactional.id.
        transactional_id: String,
        #[command(flatten)]
        common: Common,
    },
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    let (Command::List { common, .. } | Command::Describe { common, .. } | Command::Abort { common, .. }) = &command;
    let admin = &mut common.admin(console).await?;
    let report = match &command {
        Command::List { open, selection, .. } => selection.apply(&list(admin, *open).await?)?,
        Command::Describe { transactional_id, .. } => describe(admin, transactional_id).await?,
        Command::Abort { transactional_id, .. } => abort(admin, transactional_id, console).await?,
    };
    common.show(&report, console)
}

async fn list(admin: &mut Admin, only_open: bool) -> anyhow::Result<Report> {
    let states = if only_open { OPEN_STATES.map(str::to_owned).into() } else { vec![] };
    let filter = TransactionFilter { states, ..TransactionFilter::default() };
    let mut report = Report::new(&["transactional_id", "state", "open_ms", "producer_id", "coordinator"]);
    let probe = Probe::new(admin, "list transactions").await?;
    for listed in probe.watch(admin.list_transactions(&filter)).await? {
        let is_open = OPEN_STATES.contains(&listed.state.as_str());
        let open_ms = if is_open { open_ms(&look_up(admin, &listed.transactional_id).await?.1) } else { None };
        report.push(vec![
            json!(listed.transactional_id),
            json!(listed.state),
            json!(open_ms),
            json!(listed.producer_id.0),
            json!(listed.coordinator),
        ]);
    }
    Ok(report)
}

async fn describe(admin: &mut Admin, id: &str) -> anyhow::Result<Report> {
    let (coordinator, state) = look_up(admin, id).await?;
    let (columns, row): (Vec<_>, _) = [
        ("transactional_id", json!(id)),
        ("state", json!(state.transaction_state.as_str())),
        ("open_ms", json!(open_ms(&state))),
        ("timeout_ms", json!(state.transaction_timeout_ms)),
        ("producer_id", json!(state.producer_id)),
        ("producer_epoch", json!(state.producer_epoch)),
        ("coordinator", json!(coordinator)),
        ("partitions", json!(partition_names(&state))),
    ]
    .into_iter()
    .unzip();
    let mut report = Report::new(&columns);
    report.push(row);
    Ok(report)
}

async fn abort(admin: &mut Admin, id: &str, console: &mut Console<'_>) -> anyhow::Result<Report> {
    let (_, transaction) = look_up(admin, id).await?;
    let state = transaction.transaction_state.as_str();
    ensure!(state == "Ongoing", "{} has no transaction to abort: its state is {state}", printable(id));
    let topics = transaction.topics.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic.to_string(), *index)));
    let partitions = Vec::from_iter(partitions);
    crate::losses::of_abort(admin, transaction.producer_id, &partitions, console).await?;
    admin.fence_producer(id).await.map_err(cannot(format!("abort the transaction of {id}")))?;
    let mut report = Report::new(&["transactional_id", "fenced_producer_id", "partitions"]);
    report.push(vec![json!(id), json!(transaction.producer_id), json!(partition_names(&transaction))]);
    Ok(report)
}

async fn look_up(admin: &mut Admin, id: &str) -> anyhow::Result<(i32, TransactionState)> {
    match admin.describe_transaction(id).await {
        Ok((coordinator, state)) => Ok((coordinator.id, state)),
        Err(AdminError::Api(ApiError { code: ErrorCode::TransactionalIdNotFound, .. })) => {
            bail!("transactional id {} does not exist; see `vltava transactions list`", printable(id))
        }
        Err(error) => Err(cannot(format!("describe {id}"))(error)),
    }
}

fn open_ms(transaction: &TransactionState) -> Option<i64> {
    let is_open = OPEN_STATES.contains(&transaction.transaction_state.as_str());
    is_open.then(|| (clock::now().value() - transaction.transaction_start_time_ms).max(0))
}
