//! Exchanges the reports by which the nodes of an import choose the metadata log (see [`vltava_kraft::founder`]),
//! and then the questions by which the chosen voter compares the replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use vltava_broker::controller_listener::ControllerClients;
use vltava_broker::security::Security;
use vltava_host::log::{debug, info};
use vltava_host::task::{self, JoinHandle};
use vltava_kraft::LogEnd;
use vltava_kraft::founder::{self, Report};
use vltava_metadata::Endpoint;
use vltava_peer::import::{self, Announcement, Answer, Poller, Question};
use vltava_peer::server::{self, Acceptor, Routes};
use vltava_peer::{Plane, client};
use vltava_quorum::recovery::has_recovered_node;
use vltava_types::BrokerId;

use super::questions::Questions;
use super::{Examination, answers, comparison};
use crate::{listen_for_nodes, voter_endpoint};

const INTERVAL: Duration = Duration::from_millis(250);

/// A node that has stopped reporting may run Kafka again. Starting Kafka and changing its log takes longer than this.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Bounds the memory for reports under made-up ids.
const MAX_REPORTS: usize = 10_000;

const CONCURRENT_ANSWERS: usize = 4;

pub(super) struct Rendezvous {
    own: Report,
    voters: BTreeSet<Endpoint>,
    inbox: Arc<Inbox>,
    /// They listen, report and answer.
    tasks: Vec<JoinHandle<()>>,
}

/// What a voter shares with its listener.
#[derive(Default)]
struct Inbox {
    reports: Mutex<BTreeMap<BrokerId, (Instant, Report)>>,
    questions: Questions,
}

impl import::Handler for Inbox {
    fn announce(&self, announcement: Announcement) {
        let ((node_id, report), mut reports) = (from_wire(announcement), self.reports.lock());
        if reports.len() < MAX_REPORTS || reports.contains_key(&node_id) {
            reports.insert(node_id, (Instant::now(), report));
        }
    }

    async fn poll(&self, node_id: BrokerId, answers: Vec<Answer>) -> Vec<Question> {
        self.questions.poll(node_id, answers).await
    }
}

impl Rendezvous {
    pub async fn open(examination: &Arc<Examination>, security: &Security) -> anyhow::Result<Self> {
        let Examination { config, metadata, options, lost, .. } = &**examination;
        let (cluster_id, min_insync_replicas) = (options.cluster_id.clone(), options.min_insync_replicas);
        let own = Report { cluster_id, log_end: metadata.end(), min_insync_replicas, lost: lost.clone() };
        let (recorded, configured) = (examination.voters(), &config.quorum);
        let addresses = recorded.values().chain(configured.voters.values()).chain(&configured.bootstrap_servers);
        let voters = BTreeSet::from_iter(addresses.map(|address| voter_endpoint(config, address)));
        let (inbox, mut tasks) = (Arc::<Inbox>::default(), vec![]);
        if config.roles.controller {
            let control_plane = server::serve(Plane::Control, import::add_routes(Routes::new(), Arc::clone(&inbox)));
            let acceptor = Acceptor::new(Some(Arc::new(control_plane)), None);
            tasks = listen_for_nodes(config, security, &acceptor, &Arc::new(ControllerClients::new(config))).await?;
        }
        let announcement = to_wire(config.node_id, &own);
        tasks.extend(voters.iter().map(|voter| task::spawn(keep_announcing(voter.clone(), announcement.clone()))));
        if config.roles.broker {
            // A voter may be unable to reach its own advertised address.
            let own_address = recorded.get(&config.node_id).map(|address| voter_endpoint(config, address));
            let others = voters.iter().filter(|voter| !config.roles.controller || Some(*voter) != own_address.as_ref());
            let own = config.roles.controller.then(|| Asker::Own(Arc::clone(&inbox)));
            let askers = others.map(|voter| Asker::Other(Poller::new(voter))).chain(own);
            tasks.extend(askers.map(|asker| task::spawn(keep_answering(asker, Arc::clone(examination)))));
        }
        Ok(Self { own, voters, inbox, tasks })
    }

    /// Returns the brokers' highest `min.insync.replicas` if this node forms the quorum, and `None` once another has.
    pub async fn wait(&self, examination: &Examination) -> anyhow::Result<Option<i32>> {
        if self.wait_for_reports(examination).await.is_none() {
            return Ok(None);
        }
        let left = AtomicUsize::default();
        let mut comparison = pin!(comparison::check(examination, &self.inbox.questions, &left));
        loop {
            match timeout(LOG_INTERVAL, &mut comparison).await {
                Ok(outcome) => break outcome?,
                Err(_) => info!(
                    "the import from Apache Kafka has the replicas of {} partitions left to compare, and waits for \
                     brokers {}. If one has stopped, start it again",
                    left.load(Ordering::Relaxed),
                    Vec::from_iter(self.inbox.questions.unanswered_by().iter().map(ToString::to_string)).join(", ")
                ),
            }
        }
        // A node may have stopped meanwhile.
        Ok(self.wait_for_reports(examination).await)
    }

    async fn wait_for_reports(&self, examination: &Examination) -> Option<i32> {
        let (node_id, brokers) = (examination.config.node_id, examination.metadata.hosts());
        let voters = examination.voters().into_keys().filter(|_| examination.config.roles.controller).collect();
        let mut logged = None;
        while !has_recovered_node(&self.voters, &self.own.cluster_id).await {
            let mut reports = {
                let mut received = self.inbox.reports.lock();
                received.retain(|_, (at, _)| at.elapsed() < REPORT_LIFETIME);
                BTreeMap::from_iter(received.iter().map(|(id, (_, report))| (*id, report.clone())))
            };
            reports.insert(node_id, self.own.clone());
            let wait = match founder::decide(node_id, &reports, &voters, &brokers) {
                Ok(min_insync_replicas) => return Some(min_insync_replicas),
                Err(wait) => wait,
            };
            if logged.as_ref().is_none_or(|(at, last): &(Instant, _)| *last != wait || at.elapsed() >= LOG_INTERVAL) {
                info!("the import from Apache Kafka waits: {wait}");
                logged = Some((Instant::now(), wait));
            }
            sleep(INTERVAL).await;
        }
        None
    }

    /// Frees the listeners' ports.
    pub async fn close(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        join_all(self.tasks).await;
    }
}

async fn keep_announcing(voter: Endpoint, announcement: Announcement) {
    loop {
        // A voter that misses the reports says so in its log.
        if let Err(error) = import::announce(&voter, announcement.clone(), client::FIRST_CALL_TIMEOUT).await {
            debug!(host = voter.host, port = voter.port, %error, "cannot report to a voter");
        }
        sleep(INTERVAL).await;
    }
}

enum Asker {
    Own(Arc<Inbox>),
    Other(Poller),
}

async fn keep_answering(mut asker: Asker, examination: Arc<Examination>) {
    let (node_id, mut answered) = (examination.config.node_id, vec![]);
    loop {
        let polled = match &mut asker {
            Asker::Own(inbox) => Ok(inbox.questions.poll(node_id, std::mem::take(&mut answered)).await),
            Asker::Other(poller) => poller.poll(node_id, answered.clone()).await,
        };
        match polled {
            Ok(questions) => {
                let answer = |question| {
                    let examination = Arc::clone(&examination);
                    task::blocking(move || answers::answer(&examination, &question))
                };
                answered = stream::iter(questions).map(answer).buffer_unordered(CONCURRENT_ANSWERS).collect().await;
            }
            Err(error) => {
                debug!(%error, "cannot fetch a voter's questions");
                sleep(INTERVAL).await;
            }
        }
    }
}

fn to_wire(node_id: BrokerId, report: &Report) -> Announcement {
    Announcement {
        node_id: node_id.value(),
        cluster_id: report.cluster_id.clone(),
        last_epoch: report.log_end.epoch,
        end_offset: report.log_end.offset,
        min_insync_replicas: report.min_insync_replicas,
        lost_nodes: report.lost.iter().map(|id| id.value()).collect(),
    }
}

fn from_wire(announcement: Announcement) -> (BrokerId, Report) {
    let Announcement { node_id, cluster_id, last_epoch, end_offset, min_insync_replicas, lost_nodes } = announcement;
    let (log_end, lost) =
        (LogEnd { epoch: last_epoch, offset: end_offset }, lost_nodes.into_iter().map(BrokerId).collect());
    (BrokerId(node_id), Report { cluster_id, log_end, min_insync_replicas, lost })
}
