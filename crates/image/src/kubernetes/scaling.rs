//! The chart's hooks around a change of `replicas`. A broker's id is its pod's ordinal.
//!
//! They keep no state and do not use the Kubernetes API. Rollbacks and GitOps tools run them even if the size stays, and
//! such an update may be the repair of a broken cluster. They therefore fail only when brokers are being removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use tokio::time::{Instant, sleep};
use vltava_admin::balancer::Client;
use vltava_admin::balancer::messages::{BALANCER, Request, Status};
use vltava_admin::failures::{brokers, cannot};
use vltava_admin::moves::Assignment;
use vltava_cli::bootstrap::Target;
use vltava_cli::console::Console;
use vltava_cli::settings_file::read_settings;
use vltava_client::admin::ConfigResourceType;
use vltava_host::task;

use super::scale_in::ScaleIn;

/// The time for a broker that is starting to accept connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Outlasts an election, and delays the repair of a cluster without a quorum only briefly.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// With fewer brokers than one of these, topics cannot be created or written.
const BROKER_COUNTS: [&str; 2] = ["default.replication.factor", "min.insync.replicas"];

/// Kafka's `ConfigSource` of a value that is set nowhere.
const DEFAULT_CONFIG_SOURCE: i8 = 5;

#[derive(clap::Args)]
pub struct Arguments {
    /// Leave alone the brokers whose hosts are not pods of this StatefulSet.
    #[arg(long, value_name = "NAME")]
    stateful_set: Option<String>,
    /// The number of pods that it is to have.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    replicas: i32,
    /// The number of pods that it has, if that is known.
    #[arg(long, env = "VLTAVA_CURRENT_REPLICAS", value_name = "REPLICAS")]
    current_replicas: Option<i32>,
    /// The bootstrap brokers, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A properties file with settings of the client, such as TLS and SASL.
    #[arg(long, value_name = "FILE")]
    command_config: Option<String>,
    /// Give up after this many seconds without progress.
    #[arg(long, default_value_t = 150, value_name = "SECONDS")]
    timeout: u32,
}

/// Succeeds if the pods from the ordinal `--replicas` up can be deleted.
pub async fn before(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let refused = || format!("refused to scale to {} pods", arguments.replicas);
    let is_shrinking = arguments.current_replicas.is_some_and(|current| current > arguments.replicas);
    let (mut client, scale_in) = match connect(arguments).await {
        Ok(connected) => connected,
        Err(error) if is_shrinking => return Err(error.context(refused())),
        Err(error) => {
            return Ok(console.complain(format_args!("warning: no scale-in is known, so this passes: {error:#}"))?);
        }
    };
    if is_shrinking && scale_in.staying.is_empty() && scale_in.leaving.is_empty() {
        return Err(anyhow::anyhow!("no broker advertises a pod of this StatefulSet").context(refused()));
    }
    // After `kubectl scale`, running brokers are the only evidence of a scale-in.
    if !scale_in.leaving.is_empty() && (is_shrinking || !scale_in.running().is_empty()) {
        let settings = broker_counts(&mut client, &scale_in).await.with_context(refused)?;
        scale_in.check(&settings).with_context(refused)?;
        activate(&mut client, scale_in.abandoned(), console).await?;
        drain(arguments, &mut client, &scale_in.leaving).await.with_context(refused)?;
        return Ok(console.line(format_args!("{} can be removed", brokers(&scale_in.leaving)))?);
    }
    activate(&mut client, scale_in.abandoned(), console).await?;
    Ok(console.line("no broker is removed")?)
}

/// Unregistering ends a broker's drain, so that a later pod with its ordinal is filled. The scale-in itself is complete
/// by now, and a failure here is only a warning.
pub async fn after(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    if let Err(error) = unregister_removed(arguments, console).await {
        console.complain(format_args!("warning: removed brokers may still be registered: {error:#}"))?;
    }
    Ok(())
}

async fn unregister_removed(arguments: &Arguments, console: &mut Console<'_>) -> anyhow::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(arguments.timeout.into());
    let (mut client, mut scale_in) = connect(arguments).await?;
    while !scale_in.running().is_empty() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        scale_in = read(arguments, &mut client).await?;
    }
    let needed = &(&scale_in.running() | &scale_in.occupied()) | &(&scale_in.voters & &scale_in.leaving);
    for &id in scale_in.leaving.difference(&needed) {
        client.admin().restart_time_limit();
        client.admin().unregister_broker(id).await.map_err(cannot(format!("unregister broker {id}")))?;
        console.line(format_args!("unregistered broker {id}"))?;
    }
    ensure!(needed.is_empty(), "still running, voting or with replicas: {}; see `vltava doctor`", brokers(&needed));
    Ok(())
}

async fn connect(arguments: &Arguments) -> anyhow::Result<(Client, ScaleIn)> {
    let mut settings = arguments.command_config.as_deref().map(read_settings).transpose()?.unwrap_or_default();
    settings.insert("default.api.timeout.ms".to_owned(), REQUEST_TIMEOUT.as_millis().to_string());
    let target = Target::from_settings(&arguments.bootstrap_server, &settings)?;
    let mut admin = target.client();
    admin.reach_any(CONNECT_TIMEOUT).await.map_err(|error| anyhow!(target.explain(&error)))?;
    let mut client = Client::new(admin);
    let scale_in = read(arguments, &mut client).await?;
    Ok((client, scale_in))
}

async fn read(arguments: &Arguments, client: &mut Client) -> anyhow::Result<ScaleIn> {
    let status = match client.ask(&Request::Describe).await {
        Err(failure) if failure == BALANCER.unsupported() => Status::default(),
        status => status.context("cannot ask the balancer")?,
    };
    let assignment = Assignment::read(client.admin()).await?;
    let quorum = client.admin().describe_quorum().await.map_err(cannot("describe the quorum"))?;
    let voters = quorum.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|quorum| &quorum.current_voters);
    let pods = assignment.brokers.iter().filter(|broker| {
        let is_pod_of = |name| broker.host.as_str().starts_with(&format!("{name}-{}.", broker.broker_id));
        arguments.stateful_set.as_ref().is_none_or(is_pod_of)
    });
    let (staying, leaving) = pods.map(|broker| broker.broker_id).partition(|id| *id < arguments.replicas);
    Ok(ScaleIn {
        assignment,
        staying,
        leaving,
        voters: voters.map(|voter| voter.replica_id).collect(),
        draining: status.brokers.iter().filter(|it| it.condition == "draining").map(|it| it.id).collect(),
        is_balancer_paused: status.is_paused,
    })
}

/// The values of [`BROKER_COUNTS`] on a broker that stays.
async fn broker_counts(client: &mut Client, scale_in: &ScaleIn) -> anyhow::Result<BTreeMap<String, usize>> {
    let id = scale_in.staying.iter().copied().find(|id| scale_in.assignment.is_live(*id));
    let id = id.context("none of the brokers that would stay is running")?;
    let resources = [(ConfigResourceType::Broker, id.to_string())];
    let described = client.admin().describe_configs(Some(id), &resources).await;
    let described = described.map_err(cannot(format!("read the settings of broker {id}")))?;
    let configs = described.iter().flat_map(|resource| &resource.configs);
    // An unset one follows the number of brokers.
    let set = configs.filter(|config| config.config_source != DEFAULT_CONFIG_SOURCE);
    let counts = set.filter(|config| BROKER_COUNTS.contains(&config.name.as_str()));
    Ok(counts.filter_map(|config| Some((config.name.to_string(), config.value.as_deref()?.parse().ok()?))).collect())
}

/// Runs `vltava brokers drain`, which reports its progress, ends the drain if it fails, and works without a balancer too.
async fn drain(arguments: &Arguments, client: &mut Client, leaving: &BTreeSet<i32>) -> anyhow::Result<()> {
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.args(["brokers", "drain"]).args(leaving.iter().map(ToString::to_string));
    command.args(["--bootstrap-server", &arguments.bootstrap_server, "--timeout", &arguments.timeout.to_string()]);
    command.args(arguments.command_config.iter().flat_map(|file| ["--command-config", file]));
    let status = task::blocking(move || command.status()).await.context("cannot run `vltava brokers drain`")?;
    ensure!(status.success(), "the drain of {} failed, for the reason above", brokers(leaving));
    // A broker that was starting may have registered meanwhile.
    let occupied = read(arguments, client).await?.occupied();
    ensure!(occupied.is_empty(), "replicas were put on {} meanwhile; try again", brokers(&occupied));
    Ok(())
}

/// Ends the drains of brokers that stay after all. A failure is only a warning.
async fn activate(client: &mut Client, ids: BTreeSet<i32>, console: &mut Console<'_>) -> std::io::Result<()> {
    if ids.is_empty() {
        return Ok(());
    }
    let named = brokers(&ids);
    match client.ask(&Request::Activate { brokers: ids.into_iter().collect() }).await {
        Ok(_) => console.line(format_args!("ended the drain of {named}")),
        Err(failure) if failure == BALANCER.unsupported() => Ok(()),
        Err(failure) => console.complain(format_args!(
            "warning: cannot end the drain of {named}: {failure}; run `vltava brokers activate`"
        )),
    }
}
