//! What the voter with the most recent metadata log does: it collects the descriptions, plans, and hands out the plan.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use vltava_host::log::info;
use vltava_host::{clock, random};
use vltava_kraft::founder::{self, Wait};
use vltava_kraft::returning::{Findings, Node, Refusal, Release, Stopped};
use vltava_peer::import::returning::{Conversion, Describe, Outcome, ReturnStep, Step, fits};
use vltava_peer::import::{Answer, MAX_MESSAGE_BYTES, Question};
use vltava_quorum::recovery::SurvivingLog;
use vltava_types::{BrokerId, TopicId};

use super::{nodes_of, wire};
use crate::exchange::{Exchange, INTERVAL, LOG_INTERVAL};

/// A node that has not taken the outcome by then has ended.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);

const REPEATED: &str = ". This node's directories are Kafka's already. If the last command has succeeded on any node, \
    it has on all: stop this one, and start Kafka";

pub(super) struct Founder<'a> {
    pub exchange: &'a Exchange,
    pub metadata: &'a SurvivingLog,
    pub node_id: BrokerId,
    pub release: Release,
}

impl Founder<'_> {
    /// Logs what the node waits for. On all but one node, it never returns.
    pub async fn wait_to_be_chosen(&self, is_repeated: bool) {
        let (nodes, mut logged_at) = (nodes_of(self.metadata), Instant::now());
        let mut interval = Duration::from_secs(2);
        while let Err(wait) = founder::decide(self.node_id, &self.exchange.reports(), &self.metadata.voters, &nodes) {
            if logged_at.elapsed() >= interval {
                let advice = if is_repeated { REPEATED } else { "" };
                info!("the return to Kafka waits: {}{advice}", self.explain(&wait));
                (logged_at, interval) = (Instant::now(), LOG_INTERVAL);
            }
            sleep(INTERVAL).await;
        }
    }

    fn explain(&self, wait: &Wait) -> String {
        let reports = self.exchange.reports();
        let silent = nodes_of(self.metadata).into_iter().filter(|id| !reports.contains_key(id));
        match (wait, list(silent)) {
            (Wait::OtherCluster(id), _) => format!("node {id} has another cluster's data, or is importing; stop it"),
            (Wait::NoVoter, _) => "the voters' output names the nodes that have not reported".to_owned(),
            (_, silent) if silent.is_empty() => "the voter with the most recent metadata log leads it".to_owned(),
            (_, silent) => format!(
                "nodes {silent} have not reported. Stop them, and run the same command there. If one is gone for good, \
                 start the cluster, and remove it as docs/operate/operations.md says"
            ),
        }
    }

    /// Ends by telling every node the outcome, this one too.
    pub async fn lead(&self) {
        let outcome = loop {
            match self.try_once().await {
                Ok(Some(Findings { notes, refusals, .. })) => {
                    let (notes, refusals) = (notes.into_iter().collect(), refusals.into_iter().collect());
                    break Outcome { notes, refusals, failure: None };
                }
                Ok(None) => info!("a node has restarted the command, so the return starts over"),
                Err(error) => break Outcome { failure: Some(format!("{error:#}")), ..Outcome::default() },
            }
        };
        drop(timeout(OUTCOME_TIMEOUT, self.ask_all(|_| Step::Outcome(outcome.clone()))).await);
    }

    /// `None` if a node has restarted meanwhile.
    async fn try_once(&self) -> anyhow::Result<Option<Findings>> {
        let mut findings = Findings::default();
        let nodes = self.collect_descriptions(&mut findings).await?;
        let secret = format!("{:032x}", u128::from_be_bytes(random::bytes()));
        let stopped = Stopped {
            image: &self.metadata.image,
            voters: &self.metadata.voters,
            nodes: &nodes,
            release: self.release,
            secret: &secret,
            new_topic_id: TopicId::from_random(random::bytes()),
            now: clock::now(),
        };
        let Some(plan) = stopped.plan(&mut findings) else { return Ok(Some(findings)) };
        let conversion = |node_id| -> Conversion { wire::conversion(&stopped, &plan, node_id) };
        if !nodes.keys().all(|id| fits(&conversion(*id))) {
            findings.refuse(Refusal::TooLarge(MAX_MESSAGE_BYTES >> 20));
            return Ok(Some(findings));
        }
        let answers = self.ask_all(|id| Step::Conversion(conversion(id))).await?;
        Ok(answers.values().all(|answer| !answer.is_restarted).then_some(findings))
    }

    async fn collect_descriptions(&self, findings: &mut Findings) -> anyhow::Result<BTreeMap<BrokerId, Node>> {
        let mut nodes = BTreeMap::new();
        for (node_id, answer) in self.ask_all(|_| Step::Describe(Describe {})).await? {
            let description = answer.description.with_context(|| format!("node {node_id} has not described itself"))?;
            if description.release != self.release.to_string() {
                findings.refuse(Refusal::OtherRelease {
                    node_id,
                    own: self.release,
                    other: description.release.clone(),
                });
            }
            description.refusals.iter().for_each(|it| findings.refuse(format_args!("on node {node_id}, {it}")));
            nodes.insert(node_id, wire::read_description(description)?);
        }
        Ok(nodes)
    }

    /// Waits for all nodes, and fails if one has.
    async fn ask_all(&self, step: impl Fn(BrokerId) -> Step) -> anyhow::Result<BTreeMap<BrokerId, Answer>> {
        let (questions, nodes) = (self.exchange.questions(), nodes_of(self.metadata));
        let question = |id| Question { return_step: Some(ReturnStep { step: Some(step(id)) }), ..Question::default() };
        let mut all = pin!(join_all(nodes.iter().map(|id| questions.send(*id, question(*id)))));
        let answers = loop {
            match timeout(LOG_INTERVAL, &mut all).await {
                Ok(answers) => break answers,
                Err(_) => info!(
                    "the return to Kafka waits for nodes {}. If the command has ended on one, run it there again",
                    list(questions.unanswered_by())
                ),
            }
        };
        let mut by_node = BTreeMap::new();
        for (node_id, answer) in nodes.iter().zip(answers) {
            match answer? {
                Answer { error: Some(error), .. } => bail!("node {node_id} has failed: {error}"),
                answer => by_node.insert(*node_id, answer),
            };
        }
        Ok(by_node)
    }
}

fn list(nodes: impl IntoIterator<Item = BrokerId>) -> String {
    Vec::from_iter(nodes.into_iter().map(|id| id.to_string())).join(", ")
}
