//! One broker process of a local cluster.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::Context as _;
use rustix::process::Signal;
use tokio::process::{Child, Command};
use tracing::{info, warn};
use vltava_host::fs;

use super::{Plan, registry};

/// A broker process.
pub struct Broker {
    pub(super) plan: Plan,
    pub(super) process: Child,
    /// Set once the process has exited.
    pub(super) exit_status: Option<ExitStatus>,
    is_paused: bool,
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
    pub async fn start(mut plan: Plan) -> anyhow::Result<Self> {
        plan.avoid_taken_ports().await?;
        let data = |path: &Path| format!("cannot write {}", path.display());
        fs::create_private_dir_durably(&plan.directory).with_context(|| data(&plan.directory))?;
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
        if let Some(tether) = &plan.tether {
            command.stdout(tether.pipe.try_clone()?).process_group(tether.process_group);
        }
        if std::env::var_os("VLTAVA_LOG_FORMAT").is_none() {
            command.env("VLTAVA_LOG_FORMAT", "human");
        }
        // The cluster's settings are on the command line; KAFKA_* variables are for single nodes.
        for (name, _) in std::env::vars_os() {
            if name == "CLUSTER_ID"
                || name == vltava_server::apply::VARIABLE
                || name.to_string_lossy().starts_with("KAFKA_")
            {
                command.env_remove(name);
            }
        }
        let process = command.spawn().context("cannot start a broker process")?;
        info!(
            node_id = plan.node_id,
            pid = process.id(),
            address = plan.address,
            log = %plan.log_file.display(),
            "broker started"
        );
        Ok(Self { plan, process, exit_status: None, is_paused: false, pid_file: None })
    }

    pub fn node_id(&self) -> u16 {
        self.plan.node_id
    }

    /// Whether the process was running at the last check.
    pub fn is_running(&self) -> bool {
        self.exit_status.is_none()
    }

    pub(super) fn is_available(&self) -> bool {
        self.is_running() && !self.is_paused
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Sends SIGSTOP or SIGCONT.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.signal(if is_paused { Signal::STOP } else { Signal::CONT });
        self.is_paused = is_paused;
    }

    /// Sends SIGKILL. Returns the process id once the process has exited and its sockets are closed.
    pub async fn kill(&mut self) -> anyhow::Result<u32> {
        let pid = self.process.id().context("the broker has already exited")?;
        self.process.start_kill()?;
        (self.exit_status, self.pid_file) = (Some(self.process.wait().await?), None);
        Ok(pid)
    }

    /// Starts a new process on the same data. The old process must have exited.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        *self = Self::start(self.plan.clone()).await?;
        Ok(())
    }

    pub(super) fn write_pid_file(&mut self) -> anyhow::Result<()> {
        let pid = self.process.id().context("the broker has exited")?;
        let file = self.plan.directory.join("pid");
        // A file that could not be written is removed.
        let file = PidFile(file);
        match fs::write(&file.0, format!("{pid}\n")) {
            Ok(()) => self.pid_file = Some(file),
            Err(error) => warn!(pid, %error, "cannot write {}", file.0.display()),
        }
        Ok(())
    }

    /// Returns the exit status the first time that the process is found to have exited.
    pub(super) fn poll_exit(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_some() {
            return None;
        }
        self.exit_status = self.process.try_wait().ok().flatten();
        self.pid_file.take_if(|_| self.exit_status.is_some());
        self.exit_status
    }

    pub(super) fn signal(&self, signal: Signal) {
        // `id` is `None` once the process was waited for, so a recycled pid is never signalled.
        if let Some(pid) = self.process.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }
}
