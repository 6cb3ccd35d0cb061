//! The exchange between the stopped nodes of an import from Apache Kafka, or of a return to it.
//!
//! Every node reports to every voter, which chooses a metadata log by [`vltava_kraft::founder`]. The nodes poll for the
//! chosen voter's questions, because a controller cannot always connect to a broker.

pub(crate) mod questions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::debug;
use vltava_broker::config::BrokerConfig;
use vltava_broker::controller_listener::ControllerClients;
use vltava_broker::security::Security;
use vltava_host::task::{self, JoinHandle};
use vltava_kraft::LogEnd;
use vltava_kraft::founder::Report;
use vltava_metadata::Endpoint;
use vltava_peer::import::{self, Announcement, Answer, Poller, Question};
use vltava_peer::server::{self, Acceptor, Routes};
use vltava_peer::{Plane, client};
use vltava_types::BrokerId;

use crate::{bind_for_nodes, listen_for_nodes};
use questions::Questions;

pub(crate) const INTERVAL: Duration = Duration::from_millis(250);

pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A node that has stopped reporting may run again. Starting it and changing its log takes longer than this.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// Bounds the memory for reports under made-up ids.
const MAX_REPORTS: usize = 10_000;

const CONCURRENT_ANSWERS: usize = 4;

/// It may block. It gets a question more than once if a voter has several addresses.
pub(crate) type Answerer = Arc<dyn Fn(&Question) -> Answer + Send + Sync>;

/// A node's part in the exchange.
pub(crate) struct Member {
    pub report: Report,
    /// Empty if the node is the only one.
    pub voters: BTreeSet<Endpoint>,
    /// A voter may be unable to reach its own advertised address.
    pub own_address: Option<Endpoint>,
    pub is_voter: bool,
    pub answerer: Option<Answerer>,
}

pub(crate) struct Exchange {
    node_id: BrokerId,
    own: Report,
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
        let (node_id, report) = from_wire(announcement);
        let mut reports = self.reports.lock();
        if reports.len() < MAX_REPORTS || reports.contains_key(&node_id) {
            reports.insert(node_id, (Instant::now(), report));
        }
    }

    async fn poll(&self, node_id: BrokerId, answers: Vec<Answer>) -> Vec<Question> {
        self.questions.poll(node_id, answers).await
    }
}

impl Exchange {
    pub async fn open(config: &BrokerConfig, security: &Security, member: Member) -> anyhow::Result<Self> {
        let Member { report, voters, own_address, is_voter, answerer } = member;
        let node_id = config.node_id;
        let inbox = Arc::<Inbox>::default();
        let mut tasks = if is_voter && !voters.is_empty() { listen(config, security, &inbox).await? } else { vec![] };
        let announcement = to_wire(node_id, &report);
        tasks.extend(voters.iter().map(|voter| task::spawn(keep_announcing(voter.clone(), announcement.clone()))));
        if let Some(answerer) = answerer {
            let others = voters.iter().filter(|voter| !is_voter || Some(*voter) != own_address.as_ref());
            let own = is_voter.then(|| Asker::Own(Arc::clone(&inbox)));
            let askers = others.map(|voter| Asker::Other(Poller::new(voter))).chain(own);
            tasks.extend(askers.map(|asker| task::spawn(keep_answering(asker, node_id, Arc::clone(&answerer)))));
        }
        Ok(Self { node_id, own: report, inbox, tasks })
    }

    /// The current ones, with this node's own.
    pub fn reports(&self) -> BTreeMap<BrokerId, Report> {
        let mut received = self.inbox.reports.lock();
        received.retain(|_, (at, _)| at.elapsed() < REPORT_LIFETIME);
        let others = received.iter().map(|(id, (_, report))| (*id, report.clone()));
        others.chain([(self.node_id, self.own.clone())]).collect()
    }

    pub fn questions(&self) -> &Questions {
        &self.inbox.questions
    }

    /// Frees the listeners' ports.
    pub async fn close(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        join_all(self.tasks).await;
    }
}

async fn listen(config: &BrokerConfig, security: &Security, inbox: &Arc<Inbox>) -> anyhow::Result<Vec<JoinHandle<()>>> {
    let control_plane = server::serve(Plane::Control, import::add_routes(Routes::new(), Arc::clone(inbox)));
    let acceptor = Acceptor::new(Some(Arc::new(control_plane)), None);
    let mut tasks = listen_for_nodes(config, security, &acceptor, &Arc::new(ControllerClients::new(config))).await?;
    // A voter without a controller listener shares its port with clients, whose connections are closed.
    if let Some(shared) = config.node_listeners().iter().find(|it| it.name == config.peer.name && tasks.is_empty())
        && let Some(address) = &shared.bind
    {
        let (gate, socket) = bind_for_nodes(security, &acceptor, &shared.name, address).await?;
        tasks.push(task::spawn(gate.accept_nodes(socket)));
    }
    Ok(tasks)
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

async fn keep_answering(mut asker: Asker, node_id: BrokerId, answerer: Answerer) {
    let mut answered = vec![];
    loop {
        let polled = match &mut asker {
            Asker::Own(inbox) => Ok(inbox.questions.poll(node_id, std::mem::take(&mut answered)).await),
            Asker::Other(poller) => poller.poll(node_id, answered.clone()).await,
        };
        match polled {
            Ok(questions) => {
                let answer = |question| {
                    let answerer = Arc::clone(&answerer);
                    task::blocking(move || answerer(&question))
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
    let log_end = LogEnd { epoch: last_epoch, offset: end_offset };
    let lost = lost_nodes.into_iter().map(BrokerId).collect();
    (BrokerId(node_id), Report { cluster_id, log_end, min_insync_replicas, lost })
}
