//! `vltava cluster`: several real broker processes on this machine, under one parent.
//!
//! The parent never touches data. It writes each broker's properties file, starts this same binary on it, waits until
//! every broker serves, and then only watches. Brokers run in process groups of their own, so that Ctrl-C reaches the
//! parent alone and stops them in an orderly way; should the parent be killed, the kernel tells them (see `serve`).

mod directory;
mod secure;

use std::io::Write as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::process::{Child, Command};
use tokio::time::Instant;
use vltava_cli::connect::local_cluster::{broker_directory, http_port};
use vltava_client::{ClientError, Security};
use vltava_host::{fs, net, task};

use crate::ClusterArguments;
use crate::logging::Rotation;
use crate::settings::split_override;
use crate::signals::Signals;
use secure::Secrets;

/// How long brokers may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long brokers may refuse the administrator's login before it is taken to be outdated, and not just being created.
const LOGIN_PATIENCE: Duration = Duration::from_secs(15);

/// How long supervision waits for standard output to take a line.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);

pub const MAX_BROKERS: u16 = 99;

pub fn run(arguments: &ClusterArguments) -> anyhow::Result<()> {
    // Bad arguments are reported before any file is written.
    plan(arguments, None)?;
    directory::check(arguments)?;
    // One thread: the kernel ties "the parent died" to the thread that started the child.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::new()?;
        // Before the files change: they may be those of a running cluster.
        check_ports(arguments).await?;
        let (plans, security) = prepare(arguments)?;
        let mut brokers = Vec::with_capacity(plans.len());
        for plan in plans {
            brokers.push(Broker::start(plan).await?);
        }
        let outcome = supervise(arguments, &mut brokers, &security, &mut signals).await;
        stop(&mut brokers, &mut signals).await;
        outcome
    });
    // A write to standard output may still be blocked.
    runtime.shutdown_background();
    outcome
}

/// The brokers' plans, and how a client connects to them.
fn prepare(arguments: &ClusterArguments) -> anyhow::Result<(Vec<Plan>, Security)> {
    if !arguments.secure {
        secure::refuse_if_secured(&arguments.data_dir)?;
        // What a secured cluster left here would misdirect the other commands.
        secure::remove_client_properties(&arguments.data_dir)?;
        return Ok((plan(arguments, None)?, Security::default()));
    }
    let secrets = Secrets::prepare(&arguments.data_dir, arguments.host)?;
    let plans = plan(arguments, Some(&secrets))?;
    let addresses: Vec<String> = plans.iter().map(|plan| plan.address(arguments.host)).collect();
    let security = secrets.write_client_properties(&addresses.join(","))?;
    tracing::info!("clients connect with --command-config {}", secrets.client_properties.display());
    Ok((plans, security))
}

/// What one broker is to be.
#[derive(Clone)]
pub struct Plan {
    node_id: u16,
    client_port: u16,
    properties: String,
    directory: PathBuf,
    log_file: PathBuf,
    rotation: Rotation,
    /// Whether the properties hold a password.
    is_secret: bool,
}

impl Plan {
    fn address(&self, host: IpAddr) -> String {
        std::net::SocketAddr::new(host, self.client_port).to_string()
    }
}

/// Node ids from 1; client ports from the base port; the ports of the quorum after those of the clients, and
/// then those for probes and metrics.
pub fn plan(arguments: &ClusterArguments, secrets: Option<&Secrets>) -> anyhow::Result<Vec<Plan>> {
    let count = arguments.brokers;
    let host = match arguments.host {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    };
    let last_port = u32::from(arguments.base_port) + 3 * u32::from(count) - 1;
    ensure!(
        arguments.base_port > 0 && last_port <= u32::from(u16::MAX),
        "ports {} to {last_port} are needed, which is out of range: choose another --base-port",
        arguments.base_port
    );
    let mut overrides = Vec::new();
    for pair in &arguments.overrides {
        overrides.push(split_override(pair)?);
    }
    let data_dir = std::path::absolute(&arguments.data_dir)?;
    let peer_port = |index: u16| arguments.base_port + count + index;
    let http_port = |index: u16| http_port(arguments.base_port, count, index);
    let voters: Vec<String> = (0..count).map(|index| format!("{}@{host}:{}", index + 1, peer_port(index))).collect();
    let (for_clients, for_nodes) = if secrets.is_some() { ("SASL_SSL", "SSL") } else { ("PLAINTEXT", "PLAINTEXT") };
    let plans = (0..count).map(|index| {
        let node_id = index + 1;
        let client_port = arguments.base_port + index;
        let directory = broker_directory(&data_dir, node_id.into());
        let mut settings = vec![
            ("node.id", node_id.to_string()),
            ("process.roles", "broker,controller".to_owned()),
            ("listeners", format!("{for_clients}://{host}:{client_port},CONTROLLER://{host}:{}", peer_port(index))),
            ("advertised.listeners", format!("{for_clients}://{host}:{client_port}")),
            ("listener.security.protocol.map", format!("{for_clients}:{for_clients},CONTROLLER:{for_nodes}")),
            ("inter.broker.listener.name", for_clients.to_owned()),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.voters", voters.join(",")),
            ("log.dirs", directory.join("data").display().to_string()),
            ("vltava.http.listener", format!("{host}:{}", http_port(index))),
            ("default.replication.factor", count.min(3).to_string()),
            // When all stop at once, the last ones have nobody left to hand over to.
            ("vltava.controlled.shutdown.timeout.ms", "5000".to_owned()),
            // An acknowledged record is on two brokers at least, wherever there are three.
            ("min.insync.replicas", if count >= 3 { "2" } else { "1" }.to_owned()),
        ];
        settings.extend(secrets.into_iter().flat_map(Secrets::node_settings));
        settings.retain(|(name, _)| !overrides.iter().any(|(other, _)| other == name));
        let mut properties = String::from("# Written by `vltava cluster` at each start; change it with --override.\n");
        for (name, value) in settings.iter().map(|(name, value)| (*name, value.as_str())) {
            properties.push_str(&format!("{name}={}\n", escape(value)));
        }
        for (name, value) in &overrides {
            properties.push_str(&format!("{name}={}\n", escape(value)));
        }
        let log_file = data_dir.join("logs").join(format!("broker-{node_id}.log"));
        Plan {
            node_id,
            client_port,
            properties,
            directory,
            log_file,
            rotation: arguments.rotation,
            is_secret: secrets.is_some(),
        }
    });
    Ok(plans.collect())
}

/// Someone else's broker on one of our ports would answer in the place of ours.
pub async fn check_ports(arguments: &ClusterArguments) -> anyhow::Result<()> {
    for port in arguments.base_port..arguments.base_port + 3 * arguments.brokers {
        if let Err(error) = net::bind(&arguments.host.to_string(), port).await {
            bail!("port {port} cannot be used ({error}): stop what listens there, or choose another --base-port");
        }
    }
    Ok(())
}

/// Backslashes are the only characters of our values that the format would take for something else.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\")
}

/// A broker process.
pub struct Broker {
    plan: Plan,
    process: Child,
    /// Set once it ended.
    ended: Option<ExitStatus>,
    pid_file: Option<PidFile>,
}

/// A file that holds a broker's process id. Dropping it removes the file, because ids are reused.
struct PidFile(PathBuf);

impl Drop for PidFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Broker {
    pub async fn start(plan: Plan) -> anyhow::Result<Self> {
        let data = |path: &Path| format!("cannot write {}", path.display());
        fs::create_dir_all(&plan.directory).with_context(|| data(&plan.directory))?;
        if let Some(logs) = plan.log_file.parent() {
            fs::create_dir_all(logs).with_context(|| data(logs))?;
        }
        let file = plan.directory.join("server.properties");
        if plan.is_secret {
            secure::write_private(&file, &plan.properties)?;
        } else if !fs::read(&file).is_ok_and(|old| old == plan.properties.as_bytes()) {
            // An unchanged file is left alone, since the disk may be full.
            fs::write(&file, &plan.properties).with_context(|| data(&file))?;
        }
        // For what the broker prints before it has opened the file itself.
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&plan.log_file)
            .with_context(|| data(&plan.log_file))?;
        let program = std::env::current_exe().context("cannot find this program's own file")?;
        let mut command = Command::new(program);
        command
            .arg("serve")
            .arg(&file)
            .arg("--parent")
            .arg(std::process::id().to_string())
            .arg("--log-file")
            .arg(&plan.log_file)
            .arg(format!("--log-max-bytes={}", plan.rotation.log_max_bytes))
            .arg(format!("--log-max-files={}", plan.rotation.log_max_files))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        if std::env::var_os("VLTAVA_LOG_FORMAT").is_none() {
            command.env("VLTAVA_LOG_FORMAT", "human");
        }
        // The cluster's settings are on the command line; KAFKA_* variables are for single nodes.
        for (name, _) in std::env::vars_os() {
            if name == "CLUSTER_ID" || name.to_string_lossy().starts_with("KAFKA_") {
                command.env_remove(name);
            }
        }
        let process = command.spawn().context("cannot start a broker process")?;
        tracing::info!(
            node_id = plan.node_id,
            pid = process.id(),
            port = plan.client_port,
            log = %plan.log_file.display(),
            "broker started"
        );
        Ok(Self { plan, process, ended: None, pid_file: None })
    }

    pub fn node_id(&self) -> u16 {
        self.plan.node_id
    }

    /// Whether the process runs, as far as it was looked at.
    pub fn runs(&self) -> bool {
        self.ended.is_none()
    }

    /// SIGKILL; returns the process's id once the kernel has closed its sockets.
    pub async fn kill(&mut self) -> anyhow::Result<u32> {
        let pid = self.process.id().context("the broker has ended by itself")?;
        self.process.start_kill()?;
        self.ended = Some(self.process.wait().await?);
        Ok(pid)
    }

    /// Starts it again after its end, with the data that it has.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        *self = Self::start(self.plan.clone()).await?;
        Ok(())
    }

    fn write_pid_file(&mut self) -> anyhow::Result<()> {
        let pid = self.process.id().context("the broker has exited")?;
        let file = self.plan.directory.join("pid");
        // A file that could not be written is removed.
        let file = PidFile(file);
        match fs::write(&file.0, format!("{pid}\n")) {
            Ok(()) => self.pid_file = Some(file),
            Err(error) => tracing::warn!(pid, %error, "cannot write {}", file.0.display()),
        }
        Ok(())
    }

    /// Notes that the process ended, once.
    fn newly_ended(&mut self) -> Option<ExitStatus> {
        if self.ended.is_some() {
            return None;
        }
        self.ended = self.process.try_wait().ok().flatten();
        self.ended
    }

    fn signal(&self, signal: rustix::process::Signal) {
        // `id` is `None` once the process was waited for, so a recycled pid is never signalled.
        if let Some(pid) = self.process.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }
}

/// Where clients reach the brokers.
pub fn bootstrap(arguments: &ClusterArguments, brokers: &[Broker]) -> Vec<String> {
    brokers.iter().map(|broker| broker.plan.address(arguments.host)).collect()
}

/// Waits for readiness, announces it, and then watches until a signal, or until no broker is left.
async fn supervise(
    arguments: &ClusterArguments,
    brokers: &mut [Broker],
    security: &Security,
    signals: &mut Signals,
) -> anyhow::Result<()> {
    let bootstrap = bootstrap(arguments, brokers);
    let deadline = Instant::now() + Duration::from_secs(arguments.start_timeout);
    tokio::select! {
        biased;
        signal = signals.next() => {
            tracing::info!(signal, "stopping before the cluster was ready");
            return Ok(());
        }
        ready = wait_until_ready(brokers, &bootstrap, security, deadline) => ready?,
    }
    brokers.iter_mut().try_for_each(Broker::write_pid_file)?;
    let line = format!("bootstrap.servers={}", bootstrap.join(","));
    // The cluster runs whether or not anybody reads this.
    let _ = tokio::time::timeout(PRINT_TIMEOUT, task::blocking(move || writeln!(std::io::stdout(), "{line}"))).await;
    // Each broker serves its own, so the others remain when one is killed.
    for broker in brokers.iter() {
        if let Some(url) = crate::console::url(&broker.plan.directory.join("server.properties")) {
            tracing::info!(node_id = broker.plan.node_id, "console at {url}");
        }
    }
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => {
                tracing::info!(signal, "stopping the cluster");
                return Ok(());
            }
            () = tokio::time::sleep(Duration::from_millis(200)) => {}
        }
        for broker in brokers.iter_mut() {
            if let Some(status) = broker.newly_ended() {
                broker.pid_file = None;
                tracing::error!(
                    node_id = broker.plan.node_id,
                    %status,
                    log = %broker.plan.log_file.display(),
                    "a broker ended by itself; the others go on without it until the cluster is restarted"
                );
            }
        }
        ensure!(brokers.iter().any(|broker| broker.ended.is_none()), "every broker has ended");
    }
}

/// Ready means that every broker, asked for itself, knows all of them as live.
pub async fn wait_until_ready(
    brokers: &mut [Broker],
    bootstrap: &[String],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<()> {
    let mut refused_since = None;
    loop {
        for broker in brokers.iter_mut() {
            if let Some(status) = broker.newly_ended() {
                bail!(
                    "broker {} ended during start-up ({status}); the end of {}:\n{}",
                    broker.plan.node_id,
                    broker.plan.log_file.display(),
                    last_lines(&broker.plan.log_file, 15)
                );
            }
        }
        let mut behind = None;
        for address in bootstrap {
            let live = crate::ready::live_brokers(address, security).await;
            if !live.as_ref().is_ok_and(|live| *live == brokers.len()) {
                behind = Some((address, live));
                break;
            }
        }
        let Some((address, live)) = behind else { return Ok(()) };
        if let Err(ClientError::Authentication(cause)) = &live {
            // The administrator's password may have been changed, which is no reason to stop the cluster.
            if refused_since.get_or_insert_with(Instant::now).elapsed() >= LOGIN_PATIENCE {
                tracing::warn!("the brokers run, but client.properties needs correcting: {cause}");
                return Ok(());
            }
        }
        if Instant::now() >= deadline {
            let known = live.map_or_else(
                |error| format!("does not answer ({error})"),
                |live| format!("knows {live} of {} brokers as live", brokers.len()),
            );
            bail!("the cluster was not ready in time: the broker at {address} {known}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Asks all brokers to stop at once, and kills those that do not within the limit, or at the next signal.
pub async fn stop(brokers: &mut [Broker], signals: &mut Signals) {
    for broker in brokers.iter() {
        broker.signal(rustix::process::Signal::TERM);
    }
    let all_ended = async {
        for broker in brokers.iter_mut() {
            if broker.ended.is_none() {
                broker.ended = broker.process.wait().await.ok();
            }
        }
    };
    tokio::select! {
        biased;
        _ = signals.next() => tracing::warn!("second signal: killing what still runs"),
        () = all_ended => return,
        () = tokio::time::sleep(STOP_TIMEOUT) => tracing::warn!("brokers did not stop in time: killing them"),
    }
    for broker in brokers.iter_mut().filter(|broker| broker.ended.is_none()) {
        let _ = broker.process.kill().await;
    }
}

/// The end of a log file, for an error message.
fn last_lines(path: &Path, count: usize) -> String {
    let text = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::plan;
    use crate::ClusterArguments;

    fn arguments(brokers: u16, base_port: u16, overrides: &[&str]) -> ClusterArguments {
        ClusterArguments {
            brokers,
            data_dir: "/d".into(),
            base_port,
            host: [127, 0, 0, 1].into(),
            overrides: overrides.iter().map(|pair| (*pair).to_owned()).collect(),
            start_timeout: 1,
            secure: false,
            rotation: super::Rotation::DEFAULT,
        }
    }

    #[test]
    fn ports_of_the_quorum_follow_those_of_the_clients() {
        let plans =
            plan(&arguments(3, 9092, &["min.insync.replicas=1", "log.retention.hours=1"]), None).expect("valid");
        expect![[r#"
            # Written by `vltava cluster` at each start; change it with --override.
            node.id=3
            process.roles=broker,controller
            listeners=PLAINTEXT://127.0.0.1:9094,CONTROLLER://127.0.0.1:9097
            advertised.listeners=PLAINTEXT://127.0.0.1:9094
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
            inter.broker.listener.name=PLAINTEXT
            controller.listener.names=CONTROLLER
            controller.quorum.voters=1@127.0.0.1:9095,2@127.0.0.1:9096,3@127.0.0.1:9097
            log.dirs=/d/broker-3/data
            vltava.http.listener=127.0.0.1:9100
            default.replication.factor=3
            vltava.controlled.shutdown.timeout.ms=5000
            min.insync.replicas=1
            log.retention.hours=1
        "#]]
        .assert_eq(&plans[2].properties);
    }

    #[test]
    fn ports_out_of_range_are_refused() {
        expect!["ports 65533 to 65541 are needed, which is out of range: choose another --base-port"]
            .assert_eq(&plan(&arguments(3, 65533, &[]), None).err().expect("out of range").to_string());
    }
}
