//! What the voter with the most recent metadata log does: it collects the descriptions, plans, and hands out the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;
use vltava_host::{clock, random};
use vltava_kraft::founder::{self, Wait};
use vltava_kraft::returning::{Findings, Node, Refusal, Release, Stopped, restated_for_other_replicas};
use vltava_peer::import::returning::{Check, Conversion, Describe, Outcome, ReturnStep, Step, Undo, fits};
use vltava_peer::import::{Answer, MAX_MESSAGE_BYTES, Question};
use vltava_quorum::recovery::SurvivingLog;
use vltava_types::{BrokerId, PartitionIndex, TopicId};

use super::{Goal, node_list, nodes_of, wire};
use crate::exchange::{Exchange, INTERVAL, LOG_INTERVAL};

/// A node that has not taken the outcome by then has ended.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Founder<'a> {
    pub exchange: &'a Exchange,
    pub metadata: &'a SurvivingLog,
    pub node_id: BrokerId,
    pub goal: Goal,
}

impl Founder<'_> {
    /// Logs what the node waits for. On all but one node, it never returns.
    pub async fn wait_to_be_chosen(&self, advice: &str) {
        let nodes = nodes_of(self.metadata);
        let mut logged_at = Instant::now();
        let mut interval = Duration::from_secs(2);
        while let Err(wait) = founder::decide(self.node_id, &self.exchange.reports(), &self.metadata.voters, &nodes) {
            if logged_at.elapsed() >= interval {
                info!("{} waits: {}{advice}", self.goal, self.explain(&wait));
                (logged_at, interval) = (Instant::now(), LOG_INTERVAL);
            }
            sleep(INTERVAL).await;
        }
    }

    fn explain(&self, wait: &Wait) -> String {
        let reports = self.exchange.reports();
        let silent = nodes_of(self.metadata).into_iter().filter(|id| !reports.contains_key(id));
        match (wait, node_list(silent)) {
            (Wait::OtherCluster(id), _) => {
                format!("node {id} has another cluster's data, or runs another command; stop it")
            }
            (Wait::NoVoter, _) => "the voters' output names the nodes that have not reported".to_owned(),
            (_, silent) if silent.is_empty() => "the voter with the most recent metadata log leads it".to_owned(),
            (_, silent) => {
                let remedy = match self.goal {
                    Goal::Return(_) => "start the cluster, and remove it as docs/operate/operations.md says",
                    Goal::Undo => "and Kafka has started on no node, add --force",
                };
                format!(
                    "nodes {silent} have not reported. Stop them, and run the same command there. If one is gone for \
                     good, {remedy}"
                )
            }
        }
    }

    /// Ends by telling every node the outcome, this one too.
    pub async fn lead(&self) {
        let outcome = self.reach_goal().await;
        let outcome =
            outcome.unwrap_or_else(|error| Outcome { failure: Some(format!("{error:#}")), ..Outcome::default() });
        drop(timeout(OUTCOME_TIMEOUT, self.ask_all(|_| Step::Outcome(outcome.clone()))).await);
    }

    async fn reach_goal(&self) -> anyhow::Result<Outcome> {
        loop {
            let mut answers = self.ask_all(|_| Step::Check(Check {})).await?;
            answers.retain(|_, answer| answer.has_kafka_started);
            if !answers.is_empty() {
                return Ok(Outcome {
                    kafka_nodes: answers.keys().map(|id| id.value()).collect(),
                    ..Outcome::default()
                });
            }
            let Goal::Return(release) = self.goal else {
                self.ask_all(|_| Step::Undo(Undo {})).await?;
                return Ok(Outcome::default());
            };
            if let Some(Findings { notes, refusals, .. }) = self.try_once(release).await? {
                let notes = notes.into_iter().collect();
                let refusals = refusals.into_iter().collect();
                return Ok(Outcome { notes, refusals, ..Outcome::default() });
            }
            info!("a node has restarted the command, so the return starts over");
        }
    }

    /// `None` if a node has restarted meanwhile.
    async fn try_once(&self, release: Release) -> anyhow::Result<Option<Findings>> {
        let mut findings = Findings::default();
        let mut nodes = self.collect_descriptions(release, &BTreeSet::new(), &mut findings).await?;
        let restated = restated_for_other_replicas(&nodes, release);
        if !restated.is_empty() {
            nodes = self.collect_descriptions(release, &restated, &mut findings).await?;
        }
        let secret = format!("{:032x}", u128::from_be_bytes(random::bytes()));
        let stopped = Stopped {
            image: &self.metadata.image,
            voters: &self.metadata.voters,
            nodes: &nodes,
            release,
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

    async fn collect_descriptions(
        &self,
        release: Release,
        restated: &BTreeSet<PartitionIndex>,
        findings: &mut Findings,
    ) -> anyhow::Result<BTreeMap<BrokerId, Node>> {
        let mut nodes = BTreeMap::new();
        let describe = Describe { restated: restated.iter().map(|index| index.value()).collect() };
        for (node_id, answer) in self.ask_all(|_| Step::Describe(describe.clone())).await? {
            let description = answer.description.with_context(|| format!("node {node_id} has not described itself"))?;
            if description.release != release.to_string() {
                findings.refuse(Refusal::OtherRelease { node_id, own: release, other: description.release.clone() });
            }
            description.refusals.iter().for_each(|it| findings.refuse(format_args!("on node {node_id}, {it}")));
            nodes.insert(node_id, wire::read_description(description)?);
        }
        Ok(nodes)
    }

    /// Waits for all nodes, and fails if one has.
    async fn ask_all(&self, step: impl Fn(BrokerId) -> Step) -> anyhow::Result<BTreeMap<BrokerId, Answer>> {
        let questions = self.exchange.questions();
        let nodes = nodes_of(self.metadata);
        let question = |id| Question { return_step: Some(ReturnStep { step: Some(step(id)) }), ..Question::default() };
        let mut all = pin!(join_all(nodes.iter().map(|id| questions.send(*id, question(*id)))));
        let answers = loop {
            match timeout(LOG_INTERVAL, &mut all).await {
                Ok(answers) => break answers,
                Err(_) => info!(
                    "{} waits for nodes {}. If the command has ended on one, run it there again",
                    self.goal,
                    node_list(questions.unanswered_by())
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
