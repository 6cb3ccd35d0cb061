//! `vltava cluster --control`: a test kills, pauses and restarts brokers through standard input.
//!
//! Each line is a command, and gets one line of JSON: the broker's `node_id`, or an `error`.
//!
//! The Python and npm packages in `deploy/packages` only speak this protocol.

use std::io::{BufRead as _, Read as _};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use vltava_client::Security;
use vltava_host::task;

use super::{Broker, POLL_INTERVAL, STOP_TIMEOUT, wait_until_ready};
use crate::ready;

const MAX_LINE_BYTES: u64 = 4096;

/// How long a partition may be unknown, because it has just been created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);

const USAGE: &str = "the commands are kill ID, pause ID, resume ID, restart ID, and leader TOPIC PARTITION";

/// The lines of standard input. The channel closes at its end.
pub fn commands() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    task::spawn(task::blocking(move || {
        let (mut input, mut line) = (std::io::stdin().lock(), vec![]);
        while (&mut input).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
            let is_skipped = line.ends_with(b"\n") || input.skip_until(b'\n').is_ok();
            if !is_skipped || sender.blocking_send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                break;
            }
            line.clear();
        }
    }));
    receiver
}

/// Returns the id of the broker that the command is about.
pub async fn execute(
    line: &str,
    brokers: &mut [Broker],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<u16> {
    let (action, id) = match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["leader", topic, partition] => {
            return leader(topic, partition.parse().context(USAGE)?, brokers, security, deadline).await;
        }
        [action, id] => (action, id),
        _ => bail!(USAGE),
    };
    let count = brokers.len();
    let broker = brokers.iter_mut().find(|broker| id.parse() == Ok(broker.node_id()));
    let broker = broker.with_context(|| format!("there is no broker {id}; the ids are 1 to {count}"))?;
    let node_id = broker.node_id();
    ensure!(action == "restart" || broker.is_running(), "broker {id} is not running; restart starts it");
    match action {
        "kill" => _ = broker.kill().await?,
        "pause" => broker.set_paused(true),
        "resume" => broker.set_paused(false),
        "restart" => restart(broker).await?,
        _ => bail!(USAGE),
    }
    // While a broker is away, the others may have no quorum, and cannot all be in sync.
    if brokers.iter().all(Broker::is_available) {
        wait_until_ready(brokers, security, deadline).await?;
        wait_until_in_sync(brokers, security, deadline).await?;
    }
    Ok(node_id)
}

/// A running broker shuts down cleanly first.
async fn restart(broker: &mut Broker) -> anyhow::Result<()> {
    broker.set_paused(false);
    broker.signal(Signal::TERM);
    if tokio::time::timeout(STOP_TIMEOUT, broker.process.wait()).await.is_err() {
        broker.kill().await?;
    }
    broker.restart().await?;
    broker.write_pid_file()
}

async fn wait_until_in_sync(brokers: &[Broker], security: &Security, deadline: Instant) -> anyhow::Result<()> {
    for broker in brokers {
        loop {
            let topics = ready::metadata(&broker.plan.address, security, None).await.map(|metadata| metadata.topics);
            let mut partitions = topics.iter().flatten().flat_map(|topic| &topic.partitions);
            if topics.is_ok() && partitions.all(|it| it.isr_nodes.len() == it.replica_nodes.len()) {
                break;
            }
            ensure!(Instant::now() < deadline, "the replicas were not in sync within the timeout");
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Waits for a leader that is neither killed nor paused, and that knows of its role.
async fn leader(
    topic: &str,
    partition: i32,
    brokers: &[Broker],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<u16> {
    let started = Instant::now();
    ensure!(brokers.iter().any(Broker::is_available), "no broker is running");
    loop {
        let mut may_exist = false;
        for broker in brokers.iter().filter(|broker| broker.is_available()) {
            let Ok(metadata) = ready::metadata(&broker.plan.address, security, Some(&[topic])).await else {
                may_exist = true;
                continue;
            };
            let found = metadata.topics.iter().flat_map(|it| &it.partitions).find(|it| it.partition_index == partition);
            if found.is_some_and(|found| found.leader_id == i32::from(broker.node_id())) {
                return Ok(broker.node_id());
            }
            may_exist |= found.is_some();
        }
        ensure!(may_exist || started.elapsed() < CREATION_TIMEOUT, "the partition {topic}-{partition} does not exist");
        ensure!(Instant::now() < deadline, "no running broker leads {topic}-{partition}");
        sleep(POLL_INTERVAL).await;
    }
}
