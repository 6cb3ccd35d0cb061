//! Turns the directories of a stopped cluster into Apache Kafka's (ADR 32).
//!
//! 1. Every node locks its directories, and reports to the voters.
//! 2. Once all have, the voter with the most recent metadata log asks each whether Kafka has started on it, and then to
//!    describe its logs. A node first undoes an earlier return, so a repeated command starts over.
//! 3. That voter makes the plan. A refusal up to here changes nothing.
//! 4. Every node converts its directories. Only then does any of them report success.
//!
//! An undo takes the same steps, but ends once every node has undone the return.
//!
//! `vltava_kraft::returning` makes the decisions, and `vltava_storage::returning` changes the files.

mod directories;
mod founder;
mod introduction;
mod output;
mod participant;
mod wire;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;
use vltava_broker::config::BrokerConfig;
use vltava_broker::security::Security;
use vltava_kraft::founder::Report;
use vltava_kraft::returning::{check_cluster, check_logs, check_stop, configs, metadata_end, queues};
use vltava_quorum::recovery::SurvivingLog;
use vltava_types::BrokerId;

use crate::exchange::{Answerer, Exchange, Member};
use crate::voter_endpoint;
pub use directories::Directories;
pub use output::Output;
use participant::Participant;
pub use vltava_kraft::returning::{Findings, Release};

/// Lets the last answer reach the voter, which would otherwise wait for it a little.
const LAST_ANSWER: Duration = Duration::from_millis(500);

/// How long a node on which Kafka has started stays, only to tell the others.
const FINAL_WAIT: Duration = Duration::from_secs(30);

/// What a dry run has found on one node.
#[non_exhaustive]
pub struct Preview {
    /// This node's copy.
    pub metadata: SurvivingLog,
    /// Those that must run the command.
    pub nodes: BTreeSet<BrokerId>,
    pub findings: Findings,
}

/// Changes nothing. The node may be running.
pub fn preview(config: BrokerConfig, release: Release, output: &Output) -> anyhow::Result<Preview> {
    let (directories, is_running) = Directories::for_preview(config)?;
    ensure!(
        !directories.is_returning(),
        "this node has returned to Kafka, or has begun to. Run the command without --dry-run, or with --undo"
    );
    let config = directories.config();
    let metadata = directories.metadata()?;
    let mut findings = Findings::default();
    let security = Security::load(config)?;
    let (node, _) = participant::describe(&directories, &metadata, release, &security, &[], &mut findings)?;
    let image = &metadata.image;
    let node_id = config.node_id;
    check_cluster(image, release, &mut findings);
    check_logs(image, node_id, &node, &mut findings);
    if is_running {
        findings.note("this node is running. Stop all nodes cleanly before the return");
    } else {
        check_stop(image, node_id, &node, &mut findings);
    }
    configs::to_kafka(image, release, &mut findings);
    for log in node.logs.values() {
        queues::report(&log.queue_records, release, &mut findings);
    }
    if let Err(error) = output.check(config) {
        findings.refuse(format_args!("{error:#}"));
    }
    Ok(Preview { nodes: nodes_of(&metadata), metadata, findings })
}

/// Returns once every node has converted its directories, or with the refusals of all nodes.
pub async fn run(directories: Directories, release: Release, output: Output) -> anyhow::Result<Findings> {
    if !directories.has_kafka_started()? {
        output.check(directories.config())?;
        output.probe(directories.config())?;
    }
    take_part(directories, Goal::Return(release), output).await
}

/// Returns once every node's directories are Vltava's. A node that has nothing to undo takes part too, because the
/// others must hear from it.
pub async fn undo(mut directories: Directories, output: Output) -> anyhow::Result<()> {
    if !directories.is_returning() {
        undo_alone(&mut directories, &output)?;
    }
    let findings = take_part(directories, Goal::Undo, output).await?;
    ensure!(findings.refusals.is_empty(), "the other nodes have not run --undo. Run it on all nodes");
    Ok(())
}

/// Does not ask whether Kafka has started on another node.
pub fn undo_alone(directories: &mut Directories, output: &Output) -> anyhow::Result<()> {
    directories.undo()?;
    output.remove(directories.config()).context("cannot remove Kafka's properties file")
}

#[derive(Clone, Copy)]
enum Goal {
    Return(Release),
    Undo,
}

impl Goal {
    /// Ends the log message of a node that waits.
    fn advice(self, directories: &Directories) -> &'static str {
        match (self, directories.is_returning()) {
            (Self::Return(_), false) => "",
            (Self::Return(_), true) => {
                ". This node's directories are Kafka's already. If the last command has succeeded on any node, it has \
                 on all: stop this one, and start Kafka"
            }
            (Self::Undo, false) => {
                ". This node's directories are Vltava's already. If those of all nodes are, stop this command, and \
                 start Vltava"
            }
            (Self::Undo, true) => {
                ". If Kafka has started on any node, the return is final: stop this command, and start Kafka here too"
            }
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Return(_) => "the return to Kafka",
            Self::Undo => "the undo",
        })
    }
}

/// Joins the ids for a message.
#[must_use]
pub fn node_list(nodes: impl IntoIterator<Item = BrokerId>) -> String {
    Vec::from_iter(nodes.into_iter().map(|id| id.to_string())).join(", ")
}

/// Has the nodes on which Kafka is known to have started.
#[derive(Debug, thiserror::Error)]
#[error(
    "Kafka has started on nodes {}, so the return is final; nothing was changed. Start Kafka on every node. To come \
     back to Vltava, import the cluster after that; see docs/start/import.md",
    node_list(.0.iter().copied())
)]
struct Final(Vec<BrokerId>);

async fn take_part(directories: Directories, goal: Goal, output: Output) -> anyhow::Result<Findings> {
    let config = directories.config().clone();
    let metadata = Arc::new(directories.metadata()?);
    let is_final = directories.has_kafka_started()?;
    if is_final {
        info!("Kafka has started on this node, which waits up to {FINAL_WAIT:?} to tell the others");
    }
    let security = Arc::new(Security::load(&config)?);
    security.install();
    security.follow_metadata(watch::channel(Arc::new(metadata.image.clone())).1);
    let advice = if is_final { "" } else { goal.advice(&directories) };
    let participant =
        Arc::new(Participant::new(directories, Arc::clone(&metadata), goal, output, Arc::clone(&security)));
    let answering = Arc::clone(&participant);
    let member = member(&config, &metadata, goal, Arc::new(move |question| answering.answer(question)));
    let exchange = Exchange::open(&config, &security, member).await?;
    let founder = founder::Founder { exchange: &exchange, metadata: &metadata, node_id: config.node_id, goal };
    // Only the chosen voter's wait ends. It must tell all other nodes the outcome before it exits.
    let is_founder = tokio::select! {
        () = founder.wait_to_be_chosen(advice) => true,
        _ = participant.outcome() => false,
        () = sleep(FINAL_WAIT), if is_final => bail!(Final(vec![config.node_id])),
    };
    if is_founder {
        founder.lead().await;
    } else {
        sleep(LAST_ANSWER).await;
    }
    let outcome = participant.outcome().await;
    exchange.close().await;
    ensure!(outcome.kafka_nodes.is_empty(), Final(outcome.kafka_nodes.into_iter().map(BrokerId).collect()));
    match (outcome.failure, goal) {
        (Some(failure), Goal::Return(_)) => bail!(
            "{failure}. The return is interrupted. Remove the cause, and run the command again on all nodes, or run it \
             with --undo on all nodes"
        ),
        (Some(failure), Goal::Undo) => {
            bail!("{failure}. The undo is interrupted. Remove the cause, and run the command again on all nodes")
        }
        (None, _) => {}
    }
    let mut findings = participant.findings();
    findings.notes.extend(outcome.notes);
    findings.refusals = outcome.refusals.into_iter().collect();
    Ok(findings)
}

/// Every voter, and every registered node.
fn nodes_of(metadata: &SurvivingLog) -> BTreeSet<BrokerId> {
    metadata.voters.iter().chain(metadata.image.brokers.keys()).copied().collect()
}

fn member(config: &BrokerConfig, metadata: &SurvivingLog, goal: Goal, answerer: Answerer) -> Member {
    let image = &metadata.image;
    let address_of = |id: &BrokerId| image.broker(*id).map(|node| node.peer.clone());
    let configured = config.quorum.voters.values().chain(&config.quorum.bootstrap_servers);
    let mut voters = BTreeSet::from_iter(configured.map(|address| voter_endpoint(config, address)));
    voters.extend(metadata.voters.iter().filter_map(address_of));
    if nodes_of(metadata).iter().eq([&config.node_id]) {
        voters.clear();
    }
    Member {
        report: Report {
            // An import, a return and an undo must not take each other's nodes for their own.
            cluster_id: format!("{} {goal}", image.cluster_id),
            log_end: metadata_end(image),
            min_insync_replicas: 0,
            lost: BTreeSet::new(),
        },
        voters,
        own_address: address_of(&config.node_id),
        is_voter: metadata.voters.contains(&config.node_id),
        answerer: Some(answerer),
    }
}
