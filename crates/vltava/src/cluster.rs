//! `vltava cluster`: several broker processes on this machine, under one parent.
//!
//! The parent never touches data. It writes each broker's properties file, starts this binary with it, waits until
//! every broker is ready, and then monitors them. Each broker has its own process group, so that Ctrl-C reaches only
//! the parent, which then shuts the brokers down gracefully. If the parent is killed, the kernel sends them SIGTERM
//! (see `serve`).

mod directory;
mod registry;
mod secure;

use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::process::{Child, Command};
use tokio::time::Instant;
use vltava_cli::bootstrap::local_cluster::{broker_directory, http_port};
use vltava_client::{ClientError, Security};
use vltava_host::{fs, net, task};

use crate::ClusterArguments;
use crate::logging::Rotation;
use crate::settings::split_override;
use crate::signals::Signals;
use secure::Secrets;

/// How long brokers may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long brokers may reject the administrator's login while the user is being created. After that, the stored
/// password is assumed to be out of date.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the supervisor waits for a write to standard output.
const PRINT_TIMEOUT: Duration = Duration::from_secs(1);

pub const MAX_BROKERS: u16 = 99;

pub fn run(arguments: &ClusterArguments) -> anyhow::Result<()> {
    // Bad arguments are reported before any file is written.
    plan(arguments, None)?;
    directory::check(arguments)?;
    // Use one thread, because the kernel sends the parent-death signal when the thread that started the child exits.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(async {
        let mut signals = Signals::new()?;
        // Check the ports before any file changes, because the files may belong to a running cluster.
        check_ports(arguments).await?;
        let (plans, security) = prepare(arguments)?;
        let mut brokers = Vec::with_capacity(plans.len());
        for mut plan in plans {
            registry::avoid_taken_port(&mut plan).await;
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
        // The client properties of an earlier secured cluster would make the other commands use TLS and SASL.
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

/// The settings and files of one broker.
#[derive(Clone)]
pub struct Plan {
    node_id: u16,
    client_port: u16,
    properties: String,
    /// Where the schema registry listens in this run, unless `--override` sets that.
    registry: Option<SocketAddr>,
    directory: PathBuf,
    log_file: PathBuf,
    rotation: Rotation,
    /// Whether the properties hold a password.
    is_secret: bool,
}

impl Plan {
    fn address(&self, host: IpAddr) -> String {
        SocketAddr::new(host, self.client_port).to_string()
    }
}

/// Plans the brokers, with node ids from 1. Three port ranges follow each other from the base port: clients, the
/// metadata quorum, and HTTP.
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
            // When all brokers stop at once, the last ones have no broker to transfer leadership to.
            ("vltava.controlled.shutdown.timeout.ms", "5000".to_owned()),
            // With three or more brokers, an acknowledged record is on at least two.
            ("min.insync.replicas", if count >= 3 { "2" } else { "1" }.to_owned()),
        ];
        let registry =
            registry::address(arguments, index).filter(|_| overrides.iter().all(|(name, _)| name != registry::SETTING));
        settings.extend(registry.map(|address| (registry::SETTING, address.to_string())));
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
            registry,
            directory,
            log_file,
            rotation: arguments.rotation,
            is_secret: secrets.is_some(),
        }
    });
    Ok(plans.collect())
}

/// Fails if a port is in use. Another broker on that port would answer the readiness check instead of ours.
pub async fn check_ports(arguments: &ClusterArguments) -> anyhow::Result<()> {
    for port in arguments.base_port..arguments.base_port + 3 * arguments.brokers {
        if let Err(error) = net::bind(&arguments.host.to_string(), port).await {
            bail!("port {port} cannot be used ({error}): stop what listens there, or choose another --base-port");
        }
    }
    Ok(())
}

/// Escapes backslashes, the only characters in these values that are special in a properties file.
fn escape(value: &str) -> String {
    value.replace('\\', "\\\\")
}

/// A broker process.
pub struct Broker {
    plan: Plan,
    process: Child,
    /// Set once the process has exited.
    exit_status: Option<ExitStatus>,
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
            vltava_cli::settings_file::write_private(&file, &plan.properties)?;
        } else if !fs::read(&file).is_ok_and(|old| old == plan.properties.as_bytes()) {
            // An unchanged file is left alone, since the disk may be full.
            fs::write(&file, &plan.properties).with_context(|| data(&file))?;
        }
        // Captures what the broker prints before it opens the log file itself.
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&plan.log_file)
            .with_context(|| data(&plan.log_file))?;
        let program = std::env::current_exe().context("cannot find this program's executable")?;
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
            .args(plan.registry.map(|address| format!("--override={}={address}", registry::SETTING)))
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
        Ok(Self { plan, process, exit_status: None, pid_file: None })
    }

    pub fn node_id(&self) -> u16 {
        self.plan.node_id
    }

    /// Whether the process was running at the last check.
    pub fn is_running(&self) -> bool {
        self.exit_status.is_none()
    }

    /// Sends SIGKILL. Returns the process id once the process has exited and its sockets are closed.
    pub async fn kill(&mut self) -> anyhow::Result<u32> {
        let pid = self.process.id().context("the broker has already exited")?;
        self.process.start_kill()?;
        self.exit_status = Some(self.process.wait().await?);
        Ok(pid)
    }

    /// Starts a new process on the same data. The old process must have exited.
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

    /// Returns the exit status the first time that the process is found to have exited.
    fn poll_exit(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_some() {
            return None;
        }
        self.exit_status = self.process.try_wait().ok().flatten();
        self.exit_status
    }

    fn signal(&self, signal: rustix::process::Signal) {
        // `id` is `None` once the process was waited for, so a recycled pid is never signalled.
        if let Some(pid) = self.process.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }
}

/// The brokers' client addresses.
pub fn bootstrap(arguments: &ClusterArguments, brokers: &[Broker]) -> Vec<String> {
    brokers.iter().map(|broker| broker.plan.address(arguments.host)).collect()
}

/// Waits until the cluster is ready, prints its addresses, and monitors it until a signal arrives or every broker has
/// exited.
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
    // A blocked or closed standard output must not stop the cluster.
    let _ = tokio::time::timeout(PRINT_TIMEOUT, task::blocking(move || writeln!(std::io::stdout(), "{line}"))).await;
    // Each broker serves its own console, so the others remain available when one is killed.
    for broker in brokers.iter() {
        let file = broker.plan.directory.join("server.properties");
        if let Some(url) = registry::url(&broker.plan, &file) {
            tracing::info!(node_id = broker.plan.node_id, "schema registry at {url}");
        }
        if let Some(url) = crate::console::url(&file) {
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
            if let Some(status) = broker.poll_exit() {
                broker.pid_file = None;
                tracing::error!(
                    node_id = broker.plan.node_id,
                    %status,
                    log = %broker.plan.log_file.display(),
                    "a broker exited unexpectedly; the others continue without it until the cluster is restarted"
                );
            }
        }
        ensure!(brokers.iter().any(|broker| broker.exit_status.is_none()), "every broker has exited");
    }
}

/// The cluster is ready when every broker reports all brokers as live.
pub async fn wait_until_ready(
    brokers: &mut [Broker],
    bootstrap: &[String],
    security: &Security,
    deadline: Instant,
) -> anyhow::Result<()> {
    let mut refused_since = None;
    loop {
        for broker in brokers.iter_mut() {
            if let Some(status) = broker.poll_exit() {
                bail!(
                    "broker {} exited during start-up ({status}); last lines of {}:\n{}",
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
            if refused_since.get_or_insert_with(Instant::now).elapsed() >= LOGIN_TIMEOUT {
                tracing::warn!("the brokers run, but client.properties needs correcting: {cause}");
                return Ok(());
            }
        }
        if Instant::now() >= deadline {
            let known = live.map_or_else(
                |error| format!("does not answer ({error})"),
                |live| format!("reports {live} of {} brokers as live", brokers.len()),
            );
            bail!("the cluster was not ready in time: the broker at {address} {known}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Sends SIGTERM to all brokers. Kills those that are still running after [`STOP_TIMEOUT`] or at the next signal.
pub async fn stop(brokers: &mut [Broker], signals: &mut Signals) {
    for broker in brokers.iter() {
        broker.signal(rustix::process::Signal::TERM);
    }
    let all_exited = async {
        for broker in brokers.iter_mut() {
            if broker.exit_status.is_none() {
                broker.exit_status = broker.process.wait().await.ok();
            }
        }
    };
    tokio::select! {
        biased;
        _ = signals.next() => tracing::warn!("second signal: killing the remaining brokers"),
        () = all_exited => return,
        () = tokio::time::sleep(STOP_TIMEOUT) => tracing::warn!("brokers did not stop in time: killing them"),
    }
    for broker in brokers.iter_mut().filter(|broker| broker.exit_status.is_none()) {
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
            schema_registry_port: 8081,
            host: [127, 0, 0, 1].into(),
            overrides: overrides.iter().map(|pair| (*pair).to_owned()).collect(),
            start_timeout: 1,
            secure: false,
            rotation: super::Rotation::DEFAULT,
        }
    }

    #[test]
    fn quorum_ports_follow_client_ports() {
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
            vltava.schema.registry.listener=127.0.0.1:8281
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
