//! `vltava demo queue`: workers share the jobs of one partition while they and the brokers are killed. One job always
//! fails. At the end every job must be done or in the dead-letter topic.

mod ledger;
pub mod worker;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use parking_lot::Mutex;
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, Start, TopicPartition};

use super::faults::{Faults, within_limit};
use super::sandbox::{self, SandboxArguments};
use super::timeline::Timeline;
use super::{STEP_TIMEOUT, load};
use ledger::{Job, Ledger, POISON};
use worker::Worker;

const QUEUE: &str = "workers";
const JOBS: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.workers";
const WORKERS: usize = 3;

/// Jobs to finish between two faults.
const PROGRESS: usize = 25;

/// Jobs come in bursts, so that every worker gets some.
const BURST_INTERVAL: Duration = Duration::from_millis(50);

/// Time for a worker to do a job that it has accepted early.
const LAST_JOB_TIME: Duration = Duration::from_millis(200);

#[derive(Args)]
pub struct Arguments {
    /// Each round kills a worker, the leader of the jobs and the group coordinator.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Let workers accept a job before they do it, to see one get lost.
    #[arg(long)]
    accept_early: bool,
    #[command(flatten)]
    sandbox: SandboxArguments,
}

struct Demo<'a> {
    faults: Faults<'a>,
    ledger: Arc<Mutex<Ledger>>,
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let timeline = Timeline::new();
    sandbox::run(&arguments.sandbox, &["offsets.topic.num.partitions=1"], async |brokers, bootstrap| {
        let mut demo = Demo { faults: Faults { brokers, bootstrap, timeline }, ledger: Arc::default() };
        demo.create_queue().await?;
        let is_done = Cell::new(false);
        let faults = async { demo.inject_faults(arguments).await.inspect(|_| is_done.set(true)) };
        let (workers, submitted) = tokio::try_join!(faults, submit_jobs(bootstrap, &is_done))?;
        let finished = demo.faults.wait_until("the queue to finish its jobs", async |admin| {
            let offsets = admin.share_offsets(QUEUE).await?;
            Ok(offsets.partitions.values().any(|partition| partition.start_offset >= Some(submitted.into())))
        });
        let finished = finished.await;
        tokio::time::sleep(LAST_JOB_TIME).await;
        for worker in workers {
            worker.kill().await?;
        }
        let dead = within_limit("the dead letters", read_dead_letters(bootstrap)).await?;
        let audit = demo.ledger.lock().audit(submitted, &dead);
        println!("\n{audit}");
        finished?;
        ensure!(audit.is_complete(), "the jobs are not accounted for");
        println!("Every job is accounted for, and poison job {POISON} is in {DEAD_LETTERS}.");
        Ok(())
    })
}

impl Demo<'_> {
    async fn create_queue(&self) -> anyhow::Result<()> {
        for topic in [JOBS, DEAD_LETTERS] {
            load::create_topic(self.faults.bootstrap, topic, 1, STEP_TIMEOUT).await?;
        }
        let set = |name: &str, value: &str| ConfigChange { name: name.to_owned(), value: Some(value.to_owned()) };
        let of_topic = [set("errors.deadletterqueue.group.enable", "true")];
        let of_group = [
            set("errors.deadletterqueue.topic.name", DEAD_LETTERS),
            set("errors.deadletterqueue.copy.record.enable", "true"),
            set("vltava.share.redelivery.backoff.ms", "100"),
        ];
        let mut admin = self.faults.admin().await?;
        admin.alter_configs(None, ConfigResourceType::Topic, DEAD_LETTERS, &of_topic).await?;
        admin.alter_configs(None, ConfigResourceType::Group, QUEUE, &of_group).await?;
        let start = [((JOBS.to_owned(), 0), 0)].into();
        // The coordinator may not know the topic yet.
        let started = self.faults.wait_until("the queue to exist", async |admin| {
            Ok(admin.alter_share_offsets(QUEUE, &start).await?.values().all(Result::is_ok))
        });
        started.await
    }

    /// Returns the workers that are still running.
    async fn inject_faults(&mut self, arguments: &Arguments) -> anyhow::Result<Vec<Worker>> {
        let bootstrap = self.faults.bootstrap;
        let ledger = Arc::clone(&self.ledger);
        let start = || Worker::start(bootstrap, arguments.accept_early, Arc::clone(&ledger));
        let mut workers = (0..WORKERS).map(|_| start()).collect::<Result<Vec<_>, _>>()?;
        self.faults.note(format!("{WORKERS} workers take jobs from one partition; job {POISON} always fails"));
        self.wait_for_progress().await?;
        for _ in 0..arguments.rounds {
            let job = within_limit("a worker to halt", workers.remove(0).kill_during_a_job()).await?;
            self.faults.note(format!("killed a worker in the middle of job {job} with SIGKILL"));
            workers.push(start()?);
            self.wait_for_progress().await?;

            let leader = self.faults.admin().await?.client().leader(JOBS, 0).await?;
            self.kill_and_restart(leader, &format!("leader of {JOBS}-0")).await?;
            let coordinator = self.faults.admin().await?.coordinator(QUEUE).await?;
            self.kill_and_restart(coordinator.id, "group coordinator").await?;
        }
        Ok(workers)
    }

    async fn kill_and_restart(&mut self, id: i32, role: &str) -> anyhow::Result<()> {
        self.faults.kill(id, role).await?;
        self.wait_for_progress().await?;
        self.faults.restart(id).await
    }

    async fn wait_for_progress(&mut self) -> anyhow::Result<()> {
        let count = self.ledger.lock().accepted_count() + PROGRESS;
        self.faults.wait_until("the workers", async |_| Ok(self.ledger.lock().accepted_count() >= count)).await?;
        self.faults.note(format!("{count} jobs are accepted"));
        Ok(())
    }
}

/// Returns the number of jobs, all of which the cluster has acknowledged.
async fn submit_jobs(bootstrap: &str, is_done: &Cell<bool>) -> anyhow::Result<Job> {
    let producer = Producer::new(ProducerConfig::new(bootstrap)).discard_on_drop();
    let mut job = 0;
    while !is_done.get() {
        let mut sent = Vec::new();
        for _ in 0..WORKERS {
            let topic = JOBS.to_owned();
            let value = Some(job.to_string().into());
            sent.push(producer.send(ProducerRecord { topic, value, ..ProducerRecord::default() }).await?);
            job += 1;
        }
        for acknowledgement in sent {
            acknowledgement.await?;
        }
        tokio::time::sleep(BURST_INTERVAL).await;
    }
    Ok(job)
}

async fn read_dead_letters(bootstrap: &str) -> anyhow::Result<BTreeSet<Job>> {
    let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap));
    let partition = TopicPartition::new(DEAD_LETTERS, 0);
    consumer.assign([(partition.clone(), Start::Earliest)]);
    let mut jobs = BTreeSet::new();
    while consumer.current_lag(&partition) != Some(0) {
        for record in consumer.poll(Duration::from_millis(100)).await? {
            jobs.insert(worker::job_of(&record)?);
        }
    }
    Ok(jobs)
}
