//! Asks every node for its report: brokers at their advertised and bootstrap addresses, controllers through a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::timeout;
use vltava_client::{Admin, ClientError, Connection};
use vltava_host::clock;

use super::broker::cluster_id;
use crate::health::Target;
use crate::health::facts::{Cause, Check, Facts, Gap, NodeReport, Quorum, Server};
use crate::reports::{REPORTS, Report, Request};
use crate::rpc::{Channel, Failure};

/// A fenced broker probably does not answer, but it may have formed a cluster of its own.
const FENCED_TIMEOUT: Duration = Duration::from_secs(1);

/// Whom to ask.
pub struct Collector {
    admin: Admin,
    addresses: BTreeMap<String, Expected>,
    controllers: Vec<i32>,
}

/// What the metadata says of an address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Live(i32),
    Fenced,
    Unknown,
}

#[derive(Default)]
pub struct Answers {
    pub servers: Vec<Server>,
    pub controllers: Vec<NodeReport>,
    pub gaps: Vec<Gap>,
}

/// `None` from Kafka and older releases.
type Answer = Result<Option<NodeReport>, Cause>;

impl Collector {
    pub fn new(mut admin: Admin, facts: &Facts) -> Self {
        let bootstrap = admin.client().bootstrap().iter();
        let mut addresses: BTreeMap<_, _> = bootstrap.map(|address| (address.clone(), Expected::Unknown)).collect();
        for (id, broker) in &facts.brokers {
            if !broker.is_fenced {
                addresses.insert(broker.address.clone(), Expected::Live(*id));
            } else if let Some(expected @ Expected::Unknown) = addresses.get_mut(&broker.address) {
                *expected = Expected::Fenced;
            }
        }
        let voters = if let Quorum::Available(voters) = &facts.quorum { voters.as_slice() } else { &[] };
        let controllers = voters.iter().filter(|voter| !voter.is_down && !facts.brokers.contains_key(&voter.id));
        Self { admin, addresses, controllers: controllers.map(|voter| voter.id).collect() }
    }

    pub async fn run(self, target: &Target) -> Answers {
        let limit = self.admin.time_left() / 2;
        let direct = Vec::from_iter(self.addresses.iter().map(|(address, expected)| {
            let limit = if *expected == Expected::Fenced { limit.min(FENCED_TIMEOUT) } else { limit };
            timeout(limit, ask_broker(address, target))
        }));
        let (direct, mut answers) = join(join_all(direct), self.ask_controllers()).await;
        for ((address, expected), result) in self.addresses.into_iter().zip(direct) {
            let subject = if let Expected::Live(id) = expected { format!("broker {id}") } else { address.clone() };
            match (result, expected) {
                (Ok(Ok((cluster_id, answer))), _) => {
                    let report = answers.accept(subject, answer);
                    answers.servers.push(Server { address, cluster_id, report });
                }
                (Ok(Err(_)), Expected::Live(_)) => {
                    answers.add_gap(subject, Cause::Outage("the broker is not reachable"))
                }
                (Err(_), Expected::Live(_) | Expected::Unknown) => answers.add_gap(subject, Cause::TimedOut),
                // Clients skip such a bootstrap address too.
                _ => {}
            }
        }
        answers
    }

    /// Asks only the running voters that are not brokers.
    pub fn ask_controllers(&self) -> impl Future<Output = Answers> + use<> {
        let ids = self.controllers.clone();
        let limit = self.admin.time_left() / 2;
        let relayed = join_all(Vec::from_iter(ids.iter().map(|id| timeout(limit, ask_voter(self.admin.fork(), *id)))));
        async move {
            let mut answers = Answers::default();
            for (id, answer) in ids.into_iter().zip(relayed.await) {
                let report = answers.accept(format!("voter {id}"), answer.unwrap_or(Err(Cause::TimedOut)));
                answers.controllers.extend(report);
            }
            answers
        }
    }
}

impl Answers {
    fn accept(&mut self, subject: String, answer: Answer) -> Option<NodeReport> {
        answer.map_err(|cause| self.add_gap(subject, cause)).ok().flatten()
    }

    fn add_gap(&mut self, subject: String, cause: Cause) {
        self.gaps.push(Gap { check: Check::Nodes, subject, cause });
    }
}

/// Also returns the broker's cluster id.
async fn ask_broker(address: &str, target: &Target) -> Result<(String, Answer), ClientError> {
    let mut connection = Connection::connect_with_security(address, target.options.clone(), &target.security).await?;
    let cluster_id = cluster_id(&mut connection).await?;
    Ok((cluster_id, timed(REPORTS.call(&mut connection, &Request { voter: None })).await))
}

async fn ask_voter(admin: Admin, id: i32) -> Answer {
    timed(Channel::new(admin, REPORTS).call(&Request { voter: Some(id) })).await
}

async fn timed(call: impl Future<Output = Result<Report, Failure>>) -> Answer {
    let sent_ms = clock::now().value();
    match call.await {
        Ok(report) => {
            // The node read its clock at some time during the call, so a slow answer is no sign of skew.
            let nearest_ms = report.now_ms.max(sent_ms).min(clock::now().value());
            Ok(Some(NodeReport { clock_ahead_ms: report.now_ms.saturating_sub(nearest_ms), report }))
        }
        Err(failure) if failure == REPORTS.unsupported() => Ok(None),
        Err(failure) => Err(Cause::Failed(failure.message)),
    }
}
