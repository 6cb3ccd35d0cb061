//! Jepsen-style runs: minutes of overlapping faults under many workloads, with safety and liveness checks.
//!
//! A [`Plan`] is generated from a seed, and [`run`] executes it:
//! 1. The [`nemesis`] injects faults between simulation steps. Clients ([`workload`]) record their operations in the
//!    [`history`], and the [`invariants`] module checks the brokers' internal state.
//! 2. The nemesis heals all faults. Everything must work again within [`LIVENESS_LIMIT`], and [`balancing`] must end.
//! 3. Every partition is read a final time, and the [`checker`] compares the history with the result.
//!
//! A plan from [`Plan::draw_availability`] has one fault, and [`availability`] and [`retention`] are checked while it lasts.
//! One from [`Plan::draw_racks`] loses each rack in turn under the same checks, and [`racks`] is checked between the outages.
//!
//! [`shrink()`] reduces a failing plan to the parts that its failure needs.

mod availability;
mod balancing;
mod checker;
mod history;
mod invariants;
mod liveness;
mod nemesis;
mod network_faults;
mod plan;
mod racks;
mod retention;
mod shrink;
mod transaction_history;
mod workload;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::cluster::{Cluster, ClusterOptions};
use availability::AvailabilityChecker;
use balancing::BalancingChecker;
use history::{History, Operations, Stage};
use invariants::InvariantChecker;
use nemesis::{Nemesis, World};
use workload::{Context, Pace, Requests};

pub use balancing::{Balancing, Move};
pub use history::Violation;
pub use plan::{
    Action, AdminOp, Availability, BalancerPlan, FailedFlushes, Fault, NetworkFault, Plan, Restarted, Step, Target,
    TransactionPlan,
};
pub use shrink::shrink;

/// The interval between invariant checks while no fault begins or ends.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// For this long after a fault begins or ends, the invariants are checked after every step.
const CLOSE_CHECK_PERIOD: Duration = Duration::from_millis(1500);

/// The time that a new cluster has to create its topics.
const SETUP_LIMIT: Duration = Duration::from_secs(60);

/// The time after healing within which all replicas must be in sync and each kind of operation must succeed. Consumers
/// then get the same time to catch up.
pub const LIVENESS_LIMIT: Duration = Duration::from_secs(60);

/// The time for the balancer to move every replica of a run, one at a time.
const BALANCING_LIMIT: Duration = Duration::from_secs(600);

/// The time limit for the final read.
const AUDIT_LIMIT: Duration = Duration::from_secs(300);

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub violations: Vec<Violation>,
    /// A hash of all faults and of everything that clients observed. Identical runs have the same digest.
    pub digest: u64,
    pub simulated: Duration,
    pub writes: usize,
    pub acknowledged: usize,
    pub operations: BTreeMap<&'static str, Operations>,
    pub notes: Vec<(Duration, String)>,
    /// The time from healing until all liveness conditions were met.
    pub recovery: Option<Duration>,
    /// The longest pause of any probe during the fault, if the plan requires availability.
    pub longest_pause: Option<Duration>,
    pub balancing: Balancing,
}

impl Report {
    /// The report of a run in which a broker or client panicked.
    #[must_use]
    pub fn of_panic(text: String) -> Self {
        Self { violations: vec![Violation { at: Duration::ZERO, kind: "panic", detail: text }], ..Self::default() }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { digest, simulated, writes, acknowledged, recovery, .. } = self;
        write!(
            formatter,
            "{simulated:?}, {acknowledged} of {writes} values acknowledged, recovery {recovery:?}, digest {digest:016x}"
        )?;
        write!(formatter, ", moves {:?}, {} voters replaced", self.balancing.counts(), self.balancing.voters.len())?;
        self.longest_pause.map_or(Ok(()), |pause| write!(formatter, ", longest pause {pause:?}"))
    }
}

/// The name of a host that runs clients.
fn client_host(index: usize) -> String {
    format!("clients-{index}")
}

/// Runs a plan to its end or to the first violation.
#[must_use]
pub fn run(plan: &Plan) -> Report {
    let plan = Arc::new(plan.clone());
    let mut options = ClusterOptions::new(plan.seed);
    options.brokers = plan.brokers;
    options.voters = plan.voters;
    options.controllers = plan.controllers;
    options.data_threads = plan.data_threads;
    options.tick = plan.tick;
    options.allows_broker_failures = true;
    options.data_disks = plan.data_disks;
    options.duration = plan.duration + SETUP_LIMIT + LIVENESS_LIMIT + BALANCING_LIMIT + AUDIT_LIMIT * 2;
    options.properties = plan.properties.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    let transactional = plan.transactions.iter().flat_map(TransactionPlan::broker_properties);
    options.properties.extend(transactional.map(|(name, value)| (name.to_owned(), value)));
    let balancing = plan.balancer.iter().flat_map(BalancerPlan::broker_properties);
    options.properties.extend(balancing.map(|(name, value)| (name.to_owned(), value)));
    options.has_spare_controllers = plan.balancer.as_ref().is_some_and(|balancer| balancer.has_spare_controllers);
    let mut cluster = Cluster::new(&options);
    for node in 1..=i32::from(plan.nodes()) {
        if let Some(rack) = plan.rack(node) {
            cluster.configure(node, [("broker.rack".to_owned(), format!("rack-{rack}"))].into());
        }
    }
    // With several disks, the faults and the invariants assume that one disk affects one log directory.
    if plan.data_disks <= 1 && plan.seed % 3 == 2 {
        for broker in 1..=i32::from(plan.brokers) {
            let journal_dir = format!("{}-journals", crate::log_dir(broker, plan.data_disks));
            cluster.configure(broker, [("vltava.journal.dir".to_owned(), journal_dir)].into());
        }
    }
    let context = Context {
        plan: Arc::clone(&plan),
        history: Arc::new(Mutex::new(History::default())),
        requests: Requests::default(),
        pace: Pace::default(),
        bootstrap: cluster.bootstrap(),
    };
    for host in 0..plan::CLIENT_HOSTS {
        cluster.client(&client_host(host), workload::run_host(context.clone(), host));
    }
    cluster.set_network(network_faults::healthy_state(&plan), &BTreeSet::new());
    let mut run = Run {
        cluster,
        context,
        invariants: InvariantChecker::default(),
        availability: None,
        balancing: BalancingChecker::default(),
        nemesis: Nemesis::default(),
        phase: Phase::Setup,
        next_step: 0,
        next_check: Duration::ZERO,
        check_closely_until: Duration::ZERO,
        recovery: None,
    };
    run.execute();
    run.report()
}

struct Run {
    cluster: Cluster,
    context: Context,
    invariants: InvariantChecker,
    availability: Option<AvailabilityChecker>,
    balancing: BalancingChecker,
    nemesis: Nemesis,
    phase: Phase,
    next_step: usize,
    next_check: Duration,
    check_closely_until: Duration,
    recovery: Option<Duration>,
}

/// The phase of a run, and when it began.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Setup,
    /// Faults and workloads.
    Running {
        since: Duration,
    },
    /// All faults are healed, and the workloads continue.
    Recovering {
        since: Duration,
        requested_at: Duration,
    },
    /// Producers have stopped, consumers catch up, and the balancer ends its moves.
    Draining {
        since: Duration,
        /// The consumers get no more time while the balancer is busy.
        has_caught_up: bool,
    },
    Auditing {
        since: Duration,
    },
}

impl Run {
    fn execute(&mut self) {
        loop {
            let is_over = match self.cluster.step() {
                Ok(is_over) => is_over,
                Err(error) => {
                    let now = self.cluster.elapsed();
                    self.context.history().violate(now, "host-failed", error.to_string());
                    return;
                }
            };
            let now = self.cluster.elapsed();
            if is_over {
                break;
            }
            self.balancing.check(&self.cluster, &self.context.plan, &mut self.context.history(), now);
            if self.with_world(now, |nemesis, world| nemesis.tick(world)) {
                self.on_transition(now);
            }
            if self.next_check <= now || now < self.check_closely_until {
                self.next_check = now + CHECK_INTERVAL;
                let violations = self.invariants.check(&self.cluster, &self.context.plan, now);
                self.context.history().violations.extend(violations);
                let mut views = (1..=i32::from(self.context.plan.nodes())).filter_map(|id| self.cluster.view(id));
                if views.any(|view| view.broker().is_some_and(|broker| broker.replicas.may_be_last_survivor())) {
                    self.context.history().last_survivor_at = Some(now);
                }
                self.advance(now);
            }
            if !self.context.history().violations.is_empty() {
                return;
            }
        }
        let plan = Arc::clone(&self.context.plan);
        let mut history = self.context.history();
        let violations = checker::check(&plan, &history);
        history.violations.extend(violations);
    }

    /// A fault or phase begins or ends: check the invariants after every step, and speed up the clients.
    fn on_transition(&mut self, now: Duration) {
        self.check_closely_until = now + CLOSE_CHECK_PERIOD;
        self.context.pace.speed_up(now);
    }

    fn with_world<T>(&mut self, now: Duration, act: impl FnOnce(&mut Nemesis, &mut World<'_>) -> T) -> T {
        let mut history = self.context.history.lock().expect("the lock is not poisoned");
        let mut world = World {
            cluster: &mut self.cluster,
            invariants: &mut self.invariants,
            history: &mut history,
            request: &|op| self.context.request(op),
            plan: &self.context.plan,
            now,
        };
        act(&mut self.nemesis, &mut world)
    }

    /// Starts the plan's steps that are due, and enters the next phase when the current one is complete.
    fn advance(&mut self, now: Duration) {
        match self.phase {
            Phase::Setup => {
                if self.context.history().stage == Stage::Running {
                    self.phase = Phase::Running { since: now };
                } else if SETUP_LIMIT <= now {
                    let detail = format!("no topics after {SETUP_LIMIT:?}");
                    self.context.history().violate(now, "not-live", detail);
                }
            }
            Phase::Running { since } => {
                let plan = Arc::clone(&self.context.plan);
                while let Some(step) = plan.steps.get(self.next_step).filter(|step| since + step.at <= now) {
                    self.next_step += 1;
                    match &step.action {
                        Action::Fault(fault, target, duration) => {
                            if self.availability.is_none() {
                                self.availability = AvailabilityChecker::start(&plan, self.invariants.newest(), now);
                            }
                            for detail in racks::missing_racks(&plan, self.invariants.newest()) {
                                self.context.history().violate(now, "rack-missing", detail);
                            }
                            self.on_transition(now);
                            self.with_world(now, |nemesis, world| nemesis.begin(world, fault, target, *duration));
                        }
                        Action::Admin(op) => self.context.request(op.clone()),
                    }
                }
                self.check_availability(now, since + plan.duration <= now);
                if since + plan.duration <= now {
                    self.with_world(now, |nemesis, world| nemesis.heal_all(world));
                    self.on_transition(now);
                    let mut history = self.context.history();
                    history.note(now, "all faults are healed".to_owned());
                    history.healed_at = Some(now);
                    drop(history);
                    self.phase = Phase::Recovering { since: now, requested_at: Duration::ZERO };
                }
            }
            Phase::Recovering { since, requested_at } => {
                let missing = self.missing_after_healing();
                if missing.is_empty() {
                    self.recovery = Some(now - since);
                    self.enter(Stage::Draining, Phase::Draining { since: now, has_caught_up: false }, now);
                } else if since + LIVENESS_LIMIT <= now {
                    self.context.history().violate(now, "not-live", missing.join("; "));
                } else if requested_at + liveness::RETRY_INTERVAL <= now {
                    liveness::request_operations(&self.context);
                    self.context.pace.speed_up(now);
                    self.phase = Phase::Recovering { since, requested_at: now };
                }
            }
            Phase::Draining { since, has_caught_up } => {
                let history = self.context.history();
                let missing = liveness::remaining_lag(&self.cluster, &self.invariants, &self.context.plan, &history);
                drop(history);
                let activity = self.balancing.remaining_activity(&self.context.plan, since, now);
                if missing.is_empty() && activity.is_none() {
                    self.enter(Stage::Auditing, Phase::Auditing { since: now }, now);
                } else if missing.is_empty() && !has_caught_up {
                    self.phase = Phase::Draining { since, has_caught_up: true };
                } else if since + LIVENESS_LIMIT <= now {
                    let is_advancing = now < since + BALANCING_LIMIT && self.balancing.is_advancing(since, now);
                    match activity.filter(|_| has_caught_up) {
                        Some(_) if is_advancing => {}
                        Some(activity) => self.context.history().violate(now, "moves-go-on", activity),
                        None => self.context.history().violate(now, "lag-remains", missing.join("; ")),
                    }
                }
            }
            Phase::Auditing { since } => {
                if since + AUDIT_LIMIT <= now {
                    self.context.history().violate(now, "not-live", "the final read timed out".to_owned());
                }
            }
        }
    }

    fn check_availability(&mut self, now: Duration, is_fault_over: bool) {
        let Some(checker) = &mut self.availability else { return };
        let mut history = self.context.history();
        for detail in checker.check(&history.probe_succeeded_at, self.invariants.newest(), now) {
            history.violate(now, "unavailable", detail);
        }
        for detail in checker.retention.check(&self.cluster, now) {
            history.violate(now, "log-grows", detail);
        }
        let must_purge = self.context.plan.availability.is_some_and(|required| required.purges);
        if is_fault_over && must_purge && !checker.retention.has_purged() {
            history.violate(now, "no-purge", "no metadata log was purged during the fault".to_owned());
        }
    }

    fn enter(&mut self, stage: Stage, phase: Phase, now: Duration) {
        self.on_transition(now);
        self.context.history().stage = stage;
        self.phase = phase;
    }

    fn missing_after_healing(&self) -> Vec<String> {
        let history = self.context.history();
        liveness::unmet_conditions(&self.cluster, &self.invariants, &self.context.plan, &history)
    }

    fn report(self) -> Report {
        let history = self.context.history();
        let is_acknowledged = |write: &&history::Write| matches!(write.outcome, history::Outcome::Acknowledged { .. });
        Report {
            violations: history.violations.clone(),
            digest: history.digest.0,
            simulated: self.cluster.elapsed(),
            writes: history.writes.len(),
            acknowledged: history.writes.iter().filter(is_acknowledged).count(),
            operations: history.operations.clone(),
            notes: history.notes.clone(),
            recovery: self.recovery,
            longest_pause: self.availability.as_ref().map(|checker| checker.longest_pause),
            balancing: self.balancing.observed.clone(),
        }
    }
}
