//! The workloads, one per file. Each runs as a task on a simulated client host, records its operations in the
//! [`History`], and stops according to the run's [`Stage`].

mod admin;
mod audit;
mod fencing;
mod groups;
mod pace;
mod probes;
mod producers;
mod readers;
mod recreation;
mod replicas;
mod transactions;
mod watermarks;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use vltava_client::{Client, Options, Settings};
use vltava_host::random::Generator;
use vltava_host::task;

use super::history::{History, Stage};
use super::plan::{AdminOp, CLIENT_HOSTS, Plan};

pub use admin::Requests;
pub use pace::Pace;

/// The state that all clients share.
#[derive(Clone)]
pub struct Context {
    pub plan: Arc<Plan>,
    pub history: Arc<Mutex<History>>,
    /// Admin operations that have not started yet.
    pub requests: Requests,
    pub pace: Pace,
    pub bootstrap: String,
}

impl Context {
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("the lock is not poisoned")
    }

    fn stage(&self) -> Stage {
        self.history().stage
    }

    /// Waits until the run has reached this stage.
    async fn wait_for(&self, stage: Stage) {
        while self.stage() < stage {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Client settings with short timeouts, so that clients retry soon after a fault.
    fn settings(&self, name: &str) -> Settings {
        [
            ("bootstrap.servers", self.bootstrap.as_str()),
            ("client.id", name),
            ("socket.connection.setup.timeout.ms", "1000"),
            ("request.timeout.ms", "4000"),
            ("metadata.max.age.ms", "10000"),
        ]
        .into_iter()
        .collect()
    }

    fn options(&self, name: &str) -> Options {
        Options {
            client_id: name.to_owned(),
            connect_timeout: Duration::from_secs(1),
            timeout: Duration::from_secs(4),
            ..Options::default()
        }
    }

    fn client(&self, name: &str) -> Client {
        Client::new(&self.bootstrap, self.options(name))
    }

    /// A random generator for one client, independent of all other clients.
    fn random(&self, kind: u64, index: usize) -> Generator {
        let mut generator = Generator::new(self.plan.seed ^ (kind << 48) ^ ((index as u64) << 32));
        Generator::new(generator.u64())
    }

    fn topic_name(&self, topic: usize) -> String {
        self.plan.topics[topic].name.clone()
    }
}

/// Simulated time since the start.
pub fn now() -> Duration {
    turmoil::sim_elapsed().expect("clients run on simulated hosts")
}

/// Runs the workloads of one client host until the run is over.
pub async fn run_host(context: Context, host: usize) -> turmoil::Result {
    if host == 0 {
        admin::create_topics(&context).await?;
        context.history().stage = Stage::Running;
    }
    context.wait_for(Stage::Running).await;
    let mut next = 0;
    let mut is_mine = || {
        next += 1;
        next % CLIENT_HOSTS == host
    };
    let plan = Arc::clone(&context.plan);
    for index in (0..plan.producers.len()).filter(|_| is_mine()) {
        task::spawn(producers::run(context.clone(), index));
    }
    for index in (0..plan.readers.len()).filter(|_| is_mine()) {
        task::spawn(readers::run(context.clone(), index));
    }
    for (index, group) in plan.groups.iter().enumerate() {
        for member in (0..group.members).filter(|_| is_mine()) {
            task::spawn(groups::run_member(context.clone(), index, member));
        }
        if is_mine() {
            task::spawn(groups::watch_commits(context.clone(), index));
        }
    }
    if is_mine() {
        task::spawn(watermarks::run(context.clone()));
    }
    if is_mine() {
        tokio::task::spawn_local(audit::reread(context.clone()));
    }
    if is_mine() {
        task::spawn(fencing::run(context.clone()));
    }
    if is_mine() {
        task::spawn(replicas::run(context.clone()));
    }
    if plan.recreates && is_mine() {
        task::spawn(recreation::run(context.clone()));
    }
    if let Some(plan) = &plan.transactions {
        transactions::spawn(&context, plan, host);
    }
    if host == 0 {
        probes::spawn(&context);
        task::spawn(admin::serve(context.clone()));
        context.wait_for(Stage::Auditing).await;
        audit::run(&context).await;
        if plan.transactions.is_some() {
            transactions::audit(&context).await;
        }
        context.history().stage = Stage::Over;
    }
    context.wait_for(Stage::Over).await;
    Ok(())
}

impl Context {
    /// Queues an admin operation.
    pub fn request(&self, op: AdminOp) {
        self.requests.lock().expect("the lock is not poisoned").push_back(op);
    }
}
