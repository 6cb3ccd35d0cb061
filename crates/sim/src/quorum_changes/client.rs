//! The operator's admin client, which runs one operation at a time on a host of its own.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use vltava_client::admin::AdminError;
use vltava_client::{Admin, Options};
use vltava_protocol::make;
use vltava_protocol::messages::WireId as _;
use vltava_protocol::messages::add_raft_voter_request::Listener;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_types::DirectoryId;

use crate::cluster::broker_name;

/// Longer than a broker works on a voter change, so that no change takes effect after its operation has ended.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    AddVoter {
        node: i32,
        directory_id: DirectoryId,
        port: u16,
    },
    RemoveVoter {
        node: i32,
        directory_id: DirectoryId,
    },
    /// Creates a topic and describes the quorum.
    Probe,
}

/// Whether each member votes, and its directory.
pub(super) type Quorum = BTreeMap<i32, (bool, DirectoryId)>;

#[derive(Clone, Default)]
pub(super) struct Requests(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    /// The first one is in progress.
    queue: VecDeque<Operation>,
    quorum: Option<Quorum>,
}

impl Requests {
    pub fn push(&self, operation: Operation) {
        self.0.borrow_mut().queue.push_back(operation);
    }

    pub fn is_idle(&self) -> bool {
        self.0.borrow().queue.is_empty()
    }

    /// The result of the last probe. `None` while an operation is in progress.
    pub fn quorum(&self) -> Option<Quorum> {
        self.0.borrow().quorum.clone().filter(|_| self.is_idle())
    }

    pub fn forget_quorum(&self) {
        self.0.borrow_mut().quorum = None;
    }
}

pub(super) async fn serve(bootstrap: String, requests: Requests) -> turmoil::Result {
    for number in 0u64.. {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let next = requests.0.borrow().queue.front().copied();
        if let Some(operation) = next {
            let outcome = perform(&bootstrap, operation, number).await;
            tracing::info!(?operation, ?outcome, "an operation has ended");
            let mut state = requests.0.borrow_mut();
            state.quorum = outcome.ok().flatten();
            state.queue.pop_front();
        }
    }
    Ok(())
}

async fn perform(bootstrap: &str, operation: Operation, number: u64) -> Result<Option<Quorum>, AdminError> {
    let options =
        Options { connect_timeout: Duration::from_secs(1), timeout: Duration::from_secs(4), ..Options::default() };
    let timeout = if matches!(operation, Operation::Probe) { PROBE_TIMEOUT } else { CHANGE_TIMEOUT };
    let mut admin = Admin::new(bootstrap, options, timeout);
    admin.reach(|_| ()).await?;
    match operation {
        Operation::AddVoter { node, directory_id, port } => {
            let listener = make!(Listener { name: "CONTROLLER".into(), host: broker_name(node).as_str().into(), port });
            admin.add_raft_voter(node, directory_id, vec![listener]).await.map(|()| None)
        }
        Operation::RemoveVoter { node, directory_id } => {
            admin.remove_raft_voter(node, directory_id).await.map(|()| None)
        }
        Operation::Probe => {
            let name = format!("probe-{number}").as_str().into();
            admin.create_topic(make!(CreatableTopic { name, num_partitions: 1, replication_factor: 1 })).await?;
            let described = admin.describe_quorum().await?;
            let quorums = described.topics.iter().flat_map(|topic| &topic.partitions);
            let members = quorums.flat_map(|quorum| {
                let voters = quorum.current_voters.iter().map(|member| (member, true));
                voters.chain(quorum.observers.iter().map(|member| (member, false)))
            });
            let members = members.map(|(member, is_voter)| {
                (member.replica_id, (is_voter, DirectoryId::from_wire(member.replica_directory_id)))
            });
            Ok(Some(members.collect()))
        }
    }
}
