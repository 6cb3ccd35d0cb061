//! `vltava cluster --control`: a test kills, pauses and restarts brokers through standard input.
//!
//! Each line is a command, and gets one line of JSON: an object with the result, or with an `error`.
//!
//! The packages in `deploy/packages` only speak this protocol.

use std::io::{BufRead as _, Read as _};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use vltava_client::admin::{Admin, AdminError};
use vltava_client::{Options, Security};
use vltava_host::task;
use vltava_types::ErrorCode;

use super::{Broker, POLL_INTERVAL, STOP_TIMEOUT, last_lines, wait_until_ready};
use vltava_cli::bootstrap::ready;

const MAX_LINE_BYTES: u64 = 4096;

/// How long a partition may be unknown, because it has just been created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(2);

/// How much of each broker's log the command `logs` returns.
const LOG_LINES: usize = 50;

const USAGE: &str = "the commands are kill ID, pause ID, resume ID, restart ID, leader TOPIC PARTITION, \
                     create TOPIC PARTITIONS, recover, and logs";

/// The lines of standard input. The channel closes at its end.
pub fn commands() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    task::spawn(task::blocking(move || {
        let mut input = std::io::stdin().lock();
        let mut line = vec![];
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

/// Returns the reply.
pub async fn execute(
    line: &str,
    brokers: &mut [Broker],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<Value> {
    Ok(match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["leader", topic, partition] => {
            json!({ "node_id": leader(topic, partition.parse().context(USAGE)?, brokers, security, deadline).await? })
        }
        // The broker explains what is wrong with a name that is empty or has spaces.
        ["create", ref name @ .., partitions] => {
            let topic = name.join(" ");
            let created = create(&topic, partitions, brokers, security, deadline).await;
            created.with_context(|| format!("cannot create the topic {topic}"))?;
            json!({})
        }
        ["recover"] => {
            recover(brokers, security, deadline).await?;
            json!({})
        }
        ["logs"] => json!({ "logs": Vec::from_iter(brokers.iter().map(end_of_log)).join("\n") }),
        [action, id] => json!({ "node_id": act_on_broker(action, id, brokers, security, deadline).await? }),
        _ => bail!(USAGE),
    })
}

/// Returns the broker's id.
async fn act_on_broker(
    action: &str,
    id: &str,
    brokers: &mut [Broker],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<u16> {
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

/// Brings back the brokers that a test has left killed or paused, for the next test.
async fn recover(brokers: &mut [Broker], security: &Security, deadline: Instant) -> anyhow::Result<()> {
    if brokers.iter().all(Broker::is_available) {
        return Ok(());
    }
    for broker in brokers.iter_mut() {
        if broker.is_running() {
            broker.set_paused(false);
        } else {
            restart(broker).await?;
        }
    }
    wait_until_in_sync(brokers, security, deadline).await
}

fn end_of_log(broker: &Broker) -> String {
    let state = match broker.exit_status {
        Some(status) => status.to_string(),
        None if broker.is_paused() => "paused".to_owned(),
        None => "running".to_owned(),
    };
    let lines = last_lines(&broker.plan.log_file, LOG_LINES);
    format!("--- the end of the log of broker {} ({state}) ---\n{lines}", broker.node_id())
}

/// Waits until every available broker knows the topic. It may exist already, since tests share clusters.
async fn create(
    topic: &str,
    partitions: &str,
    brokers: &[Broker],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<()> {
    let partitions: u16 = partitions.parse().with_context(|| format!("{partitions} is not a partition count"))?;
    let addresses = Vec::from_iter(brokers.iter().filter(|it| it.is_available()).map(|it| it.plan.address.as_str()));
    ensure!(!addresses.is_empty(), "no broker is running");
    let timeout = deadline.saturating_duration_since(Instant::now());
    let mut admin = Admin::with_security(&addresses.join(","), Options::default(), security.clone(), timeout);
    let configs: &[(String, String)] = &[];
    match vltava_admin::topics::create(&mut admin, topic, Some(partitions.into()), None, configs).await {
        Err(AdminError::Api(error)) if error.code == ErrorCode::TopicAlreadyExists => {}
        created => created?,
    }
    for address in addresses {
        let found = loop {
            let topics = ready::metadata(address, security, Some(&[topic])).await.map(|metadata| metadata.topics);
            let found = topics.iter().flatten().flat_map(|topic| &topic.partitions).count();
            if found > 0 {
                break found;
            }
            ensure!(Instant::now() < deadline, "the broker at {address} did not list it within the timeout");
            sleep(POLL_INTERVAL).await;
        };
        ensure!(found == usize::from(partitions), "it exists with a partition count of {found}, not {partitions}");
    }
    Ok(())
}

async fn wait_until_in_sync(brokers: &mut [Broker], security: &Security, deadline: Instant) -> anyhow::Result<()> {
    wait_until_ready(brokers, security, deadline).await?;
    for broker in brokers.iter() {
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
