//! The child process that does one job at a time, and prints an [`Event`] for each step.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use vltava_client::share::AcquireMode;
use vltava_client::{Acknowledgement, ConsumerRecord, ShareConsumer, ShareConsumerConfig, ShareRecord};
use vltava_host::{process, task};

use super::ledger::{Event, Job, Ledger, POISON};
use super::{JOBS, QUEUE};

const WORK_TIME: Duration = Duration::from_millis(25);

/// The parent's handle.
pub struct Worker {
    child: Child,
    /// Ends with the child's output, or with the job at which the child has halted.
    reader: task::JoinHandle<anyhow::Result<Option<Job>>>,
}

impl Worker {
    pub(super) fn start(bootstrap: &str, accepts_early: bool, ledger: Arc<Mutex<Ledger>>) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["demo", "queue-worker", bootstrap]).args(accepts_early.then_some("--accept-early"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
        let mut child = command.spawn().context("cannot start a worker")?;
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let reader = task::spawn(async move {
            while let Some(line) = lines.next_line().await? {
                let event = vltava_json::from_str(&line)?;
                ledger.lock().add(event);
                if let Event::Halted(job) = event {
                    return Ok(Some(job));
                }
            }
            Ok(None)
        });
        Ok(Self { child, reader })
    }

    /// Closing its input makes the worker halt in its next job.
    pub async fn kill_during_a_job(mut self) -> anyhow::Result<Job> {
        drop(self.child.stdin.take());
        let job = self.reader.await??.context("a worker exited")?;
        self.child.kill().await?;
        Ok(job)
    }

    /// Returns once all its events are in the ledger.
    pub async fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill().await?;
        self.reader.await?.map(drop)
    }
}

/// The child's main function. It runs until it is killed.
pub fn run(bootstrap: &str, accepts_early: bool) -> anyhow::Result<()> {
    process::terminate_with_parent()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(work(bootstrap, accepts_early));
    // The thread that reads the input may still be blocked.
    runtime.shutdown_background();
    outcome
}

pub fn job_of(record: &ConsumerRecord) -> anyhow::Result<Job> {
    vltava_json::from_slice(record.value.as_deref().unwrap_or_default()).context("a record is not a job")
}

async fn work(bootstrap: &str, accepts_early: bool) -> anyhow::Result<()> {
    let input = task::spawn(task::blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())));
    let mut config = ShareConsumerConfig::new(bootstrap, QUEUE);
    (config.acquire_mode, config.max_poll_records) = (AcquireMode::RecordLimit, 1);
    let mut consumer = ShareConsumer::new(config);
    consumer.subscribe([JOBS]);
    loop {
        let Some(record) = consumer.poll(Duration::MAX).await?.pop() else { continue };
        let job = job_of(&record)?;
        if job == POISON {
            report(Event::Failed(job));
            consumer.acknowledge(&record, Acknowledgement::Release);
            // An earlier failure would otherwise be reported with the next job.
            let _ = consumer.commit().await;
            continue;
        }
        if accepts_early {
            accept(&mut consumer, &record, job).await;
        }
        if input.is_finished() {
            report(Event::Halted(job));
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(WORK_TIME).await;
        report(Event::Done(job));
        if !accepts_early {
            accept(&mut consumer, &record, job).await;
        }
    }
}

async fn accept(consumer: &mut ShareConsumer, record: &ShareRecord, job: Job) {
    consumer.acknowledge(record, Acknowledgement::Accept);
    if consumer.commit().await.is_ok() {
        report(Event::Accepted(job));
    }
}

fn report(event: Event) {
    println!("{}", serde_json::json!(event));
}
