//! Plans with one fault, during which the cluster must stay available.

use std::time::Duration;

use super::random::Draw;
use super::{Action, AdminOp, Fault, NetworkFault, Plan, Step, Target, TransactionPlan, draw};
use crate::network::LinkSpeed;

/// The time before the fault, in which clients create the internal topics.
const WARM_UP: Duration = Duration::from_secs(10);

/// The longest pause when one node or link is slow or cut.
pub(super) const FAILOVER_LIMIT: Duration = Duration::from_secs(10);

/// The longest pause when only the quorum is away, on a fast network. It is less than a session and an election.
const NO_QUORUM_LIMIT: Duration = Duration::from_secs(2);

/// A slow network adds this many round trips to a limit for new clients, for the steps of a producer's first transaction.
pub(super) const TRANSACTION_ROUND_TRIPS: u32 = 10;

/// Just before a session can expire.
const SECOND_CUT: Duration = Duration::from_millis(1_400);

const SLOWEST_LINK: LinkSpeed = LinkSpeed { round_trip: Duration::from_millis(300), mbit_per_second: 2 };

/// A hundred times the maximum delay of a healthy disk.
const SLOW_DISK: Duration = Duration::from_millis(400);

/// The maximum delay of a disk whose syncs take three seconds on average.
const STALLING_DISK: Duration = Duration::from_secs(4);

/// The entries between two snapshots of the metadata. With [`CHANGE_INTERVAL`], logs are purged many times during a fault.
pub const SNAPSHOT_INTERVAL: u64 = 5;
const SNAPSHOT_PROPERTY: &str = "vltava.metadata.snapshot.interval.entries";

/// The time between two changes of a topic's config.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);

/// Availability is promised for the defaults of these properties.
const TIMEOUTS: [&str; 4] = [
    "broker.heartbeat.interval.ms",
    "broker.session.timeout.ms",
    "controller.quorum.election.timeout.ms",
    "replica.lag.time.max.ms",
];

/// What must work from the first fault until healing. Every partition of the first topic must take writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Availability {
    /// The longest time without a success.
    pub limit: Duration,
    /// Whether new clients must also fetch, commit offsets and commit transactions.
    pub includes_new_clients: bool,
    /// Whether partition 0 must get another leader within the limit.
    pub moves_leader: bool,
    /// Whether the quorum must commit, and purge its log.
    pub purges: bool,
    /// Whether the voters and every ISR must span the racks when a fault begins, and after healing.
    pub spans_racks: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Quorum(QuorumFault),
    Node(Role, NodeFault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuorumFault {
    Down,
    CutFromBrokers,
    Split,
    StallingDisks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Controller,
    /// The dedicated controller with the highest id, which does not lead a new quorum.
    Voter,
    Leader,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeFault {
    Down,
    Paused,
    Isolated,
    CutFromBrokers,
    CutFromControllers,
    /// From the controllers, and after [`SECOND_CUT`] from the brokers. It holds their promises, but cannot learn from them
    /// that it was replaced.
    IsolatedInTwoSteps,
    OneLinkCut,
    SlowLinks,
    SlowDisk,
    StallingDisk,
    /// The node is killed, and another controller restarts at its address. The quorum needs that one.
    AddressTaken,
}

/// Seeds take the cases in turn. CI runs the first eight, and expects some of them to detect disabled rules.
const CASES: [Case; 31] = [
    Case::Quorum(QuorumFault::Down),
    Case::Node(Role::Leader, NodeFault::IsolatedInTwoSteps),
    Case::Node(Role::Leader, NodeFault::CutFromBrokers),
    Case::Quorum(QuorumFault::CutFromBrokers),
    Case::Node(Role::Controller, NodeFault::SlowLinks),
    Case::Node(Role::Leader, NodeFault::Paused),
    Case::Node(Role::Leader, NodeFault::SlowDisk),
    Case::Quorum(QuorumFault::StallingDisks),
    Case::Quorum(QuorumFault::Split),
    Case::Node(Role::Controller, NodeFault::Down),
    Case::Node(Role::Controller, NodeFault::Paused),
    Case::Node(Role::Controller, NodeFault::Isolated),
    Case::Node(Role::Controller, NodeFault::CutFromBrokers),
    Case::Node(Role::Controller, NodeFault::CutFromControllers),
    Case::Node(Role::Controller, NodeFault::OneLinkCut),
    Case::Node(Role::Controller, NodeFault::SlowDisk),
    Case::Node(Role::Controller, NodeFault::StallingDisk),
    Case::Node(Role::Leader, NodeFault::Down),
    Case::Node(Role::Leader, NodeFault::Isolated),
    Case::Node(Role::Leader, NodeFault::OneLinkCut),
    Case::Node(Role::Leader, NodeFault::SlowLinks),
    Case::Node(Role::Follower, NodeFault::Down),
    Case::Node(Role::Follower, NodeFault::Paused),
    Case::Node(Role::Follower, NodeFault::Isolated),
    Case::Node(Role::Follower, NodeFault::CutFromBrokers),
    Case::Node(Role::Leader, NodeFault::CutFromControllers),
    Case::Node(Role::Follower, NodeFault::OneLinkCut),
    Case::Node(Role::Follower, NodeFault::SlowLinks),
    Case::Node(Role::Follower, NodeFault::SlowDisk),
    Case::Node(Role::Voter, NodeFault::StallingDisk),
    Case::Node(Role::Voter, NodeFault::AddressTaken),
];

impl Plan {
    /// Generates the availability plan for a seed.
    #[must_use]
    pub fn draw_availability(seed: u64) -> Self {
        let mut draw = Draw::new(seed ^ 0x6176_6169_6c61);
        let case = CASES[seed as usize % CASES.len()];
        let is_quorum_away = matches!(case, Case::Quorum(_));
        let (voters, controllers) = if case.needs_dedicated_controllers() || draw.one_in(3) { (0, 3) } else { (3, 0) };
        let brokers = draw.choose(&[3, 3, 4]);
        let has_second_cut = matches!(case, Case::Node(_, NodeFault::IsolatedInTwoSteps));
        // Over slow links, an election would outlast the promises.
        let links = draw.one_in(2).then(|| draw.link_speed()).filter(|_| !has_second_cut);
        // The longer one exceeds `replica.lag.time.max.ms`.
        let fault_duration = Duration::from_secs(draw.choose(&[20, 20, 45]));
        let mut topics = draw::topics(&mut draw, brokers, true, false);
        topics.truncate(2);
        // Every broker leads a partition.
        topics[0].partitions = i32::from(brokers);
        let mut properties = draw::properties(&mut draw, true);
        properties.retain(|(name, _)| !TIMEOUTS.contains(name) && *name != SNAPSHOT_PROPERTY);
        properties.push((SNAPSHOT_PROPERTY, SNAPSHOT_INTERVAL.to_string()));
        let round_trip = links.map_or(Duration::ZERO, |links| links.round_trip);
        let availability = Availability {
            limit: if is_quorum_away { NO_QUORUM_LIMIT + round_trip * TRANSACTION_ROUND_TRIPS } else { FAILOVER_LIMIT },
            includes_new_clients: is_quorum_away,
            moves_leader: case == Case::Node(Role::Leader, NodeFault::SlowDisk),
            purges: !is_quorum_away,
            spans_racks: false,
        };
        let mut plan = Self {
            seed,
            brokers,
            voters,
            controllers,
            data_threads: draw.data_threads(),
            links,
            data_disks: draw.choose(&[0, 0, 2]),
            bad_disk: None,
            tick: Duration::from_millis(10),
            duration: WARM_UP + fault_duration,
            properties,
            producers: draw::producers(&mut draw, &topics),
            readers: draw::readers(&mut draw, &topics),
            groups: draw::groups(&mut draw, &topics),
            topics,
            recreates: false,
            transactions: TransactionPlan::draw(seed | u64::from(is_quorum_away)),
            balancer: None,
            availability: Some(availability),
            steps: vec![],
        };
        let (faults, target) = match case {
            Case::Quorum(fault) => (fault.draw(&mut draw, &plan), Target::Named),
            Case::Node(role, fault) => (vec![fault.draw(&mut draw, &plan, role)], role.target(&plan)),
        };
        let step = |fault| Step { at: WARM_UP, action: Action::Fault(fault, target.clone(), fault_duration) };
        plan.steps = faults.into_iter().map(step).collect();
        if has_second_cut {
            plan.steps.push(Step { at: WARM_UP + SECOND_CUT, ..step(Fault::Network(NetworkFault::Isolated(1))) });
        }
        if draw.one_in(3) {
            plan.steps.push(step(Fault::SlowLookups(draw.millis(200, 5_000))));
        }
        let changes = (0..).map(|count| (count, WARM_UP + CHANGE_INTERVAL * count));
        plan.steps.extend(changes.take_while(|(_, at)| *at < plan.duration && !is_quorum_away).map(|(count, at)| {
            let value = (1_000_000 + count).to_string();
            Step { at, action: Action::Admin(AdminOp::AlterConfig { topic: 0, name: "max.message.bytes", value }) }
        }));
        plan.steps.sort_by_key(|step| step.at);
        plan
    }

    /// The ids of the brokers, and of the dedicated controllers.
    fn node_ids(&self) -> (Vec<i32>, Vec<i32>) {
        (1..=i32::from(self.nodes())).partition(|id| *id <= i32::from(self.brokers))
    }
}

impl Case {
    const fn needs_dedicated_controllers(self) -> bool {
        use NodeFault::{CutFromBrokers, CutFromControllers, IsolatedInTwoSteps, StallingDisk};
        matches!(
            self,
            Self::Quorum(_)
                | Self::Node(Role::Voter, _)
                | Self::Node(_, CutFromBrokers | CutFromControllers | IsolatedInTwoSteps | StallingDisk)
        )
    }
}

impl Role {
    fn target(self, plan: &Plan) -> Target {
        let topic = plan.topics[0].name.clone();
        match self {
            Self::Controller => Target::Controller,
            Self::Voter => Target::Named,
            Self::Leader => Target::Leader { topic, partition: 0 },
            Self::Follower => Target::Follower { topic, partition: 0 },
        }
    }
}

impl QuorumFault {
    fn draw(self, draw: &mut Draw, plan: &Plan) -> Vec<Fault> {
        let (brokers, controllers) = plan.node_ids();
        let spared = draw.one_in(2).then(|| draw.choose(&controllers));
        let majority = controllers.iter().copied().filter(|id| Some(*id) != spared);
        match self {
            Self::Down => vec![down(draw, majority.collect())],
            Self::CutFromBrokers => vec![Fault::Network(NetworkFault::Halves(controllers, brokers))],
            Self::Split => majority.map(|id| Fault::Network(NetworkFault::Isolated(id))).collect(),
            Self::StallingDisks => majority.map(|id| Fault::SlowDisk(id, STALLING_DISK)).collect(),
        }
    }
}

impl NodeFault {
    fn draw(self, draw: &mut Draw, plan: &Plan, role: Role) -> Fault {
        let (mut brokers, mut controllers) = plan.node_ids();
        // The nemesis swaps this node with the one that has the role, which is of the same kind.
        let node = match role {
            Role::Voter => controllers.remove(controllers.len() - 1),
            Role::Controller if plan.controllers > 0 => controllers.remove(0),
            _ => brokers.remove(0),
        };
        let others = [brokers.as_slice(), &controllers].concat();
        let one_other = vec![draw.choose(&others)];
        let cut_from = |others| Fault::Network(NetworkFault::Halves(vec![node], others));
        match self {
            Self::Down => down(draw, vec![node]),
            Self::Paused => Fault::Pause(node),
            Self::Isolated => Fault::Network(draw.choose(&[NetworkFault::Isolated(node), NetworkFault::Mute(node)])),
            Self::CutFromBrokers => cut_from(brokers),
            Self::CutFromControllers | Self::IsolatedInTwoSteps => cut_from(controllers),
            Self::OneLinkCut => cut_from(one_other),
            Self::SlowLinks => {
                let others = if draw.one_in(4) { one_other } else { others };
                Fault::Network(NetworkFault::Limited(node, others, SLOWEST_LINK))
            }
            Self::SlowDisk => Fault::SlowDisk(node, SLOW_DISK),
            Self::StallingDisk => Fault::SlowDisk(node, STALLING_DISK),
            Self::AddressTaken => Fault::SwappedAddresses(node, controllers[controllers.len() - 1]),
        }
    }
}

fn down(draw: &mut Draw, nodes: Vec<i32>) -> Fault {
    if draw.one_in(2) { Fault::Kill(nodes) } else { Fault::PowerLoss(nodes) }
}
