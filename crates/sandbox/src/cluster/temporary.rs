//! What makes a cluster temporary: it ends with its parent, and its directory ends with it.
//!
//! A process of its own, the janitor, makes the directory and removes it. It waits for the end of a pipe that the
//! supervisor and every broker hold, so it acts when all of them have exited, however they did.

use std::io::{BufRead as _, BufReader, PipeWriter, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, getpgrp, getpid, getppid, kill_current_process_group};
use tokio::signal::unix::{SignalKind, signal};
use vltava_host::{fs, random, task};

use vltava_server::signals::Signals;

/// They shorten the start and save space. Durability and failure detection keep their defaults.
pub const SETTINGS: [(&str, &str); 7] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("vltava.data.threads", "1"),
    ("vltava.disk.reserve.bytes", "0"),
    ("vltava.metadata.reserve.bytes", "0"),
    ("vltava.write.buffer.enable", "false"),
];

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Directory {
    pub path: PathBuf,
    pub tether: Arc<Tether>,
    janitor: Child,
}

/// Ties a broker to the janitor.
pub struct Tether {
    /// The directory stays while any process holds it.
    pub pipe: PipeWriter,
    /// The janitor ends its members if the supervisor is killed.
    pub process_group: i32,
}

impl Directory {
    pub fn create() -> anyhow::Result<Self> {
        let (reader, writer) = std::io::pipe()?;
        let mut command = Command::new(std::env::current_exe().context("cannot find this program's executable")?);
        command.arg("cluster-janitor").stdin(reader).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let mut janitor = command.spawn().context("cannot start a process")?;
        let mut line = String::new();
        BufReader::new(janitor.stdout.take().expect("it is piped")).read_line(&mut line)?;
        let Some(path) = line.strip_suffix('\n') else {
            let error = String::from_utf8_lossy(&janitor.wait_with_output()?.stderr).into_owned();
            bail!("{}", error.trim().trim_start_matches("vltava: "));
        };
        let tether = Arc::new(Tether { pipe: writer, process_group: janitor.id().cast_signed() });
        Ok(Self { path: path.into(), tether, janitor })
    }

    /// Returns once the directory is gone. The brokers must have exited, and their plans must have been dropped.
    pub fn remove(mut self) {
        drop(self.tether);
        if !self.janitor.wait().is_ok_and(|status| status.success()) {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Prints the path of a new directory, and removes that directory at the end of standard input.
pub fn run_janitor() -> anyhow::Result<()> {
    ensure!(getpgrp() == getpid(), "only `vltava cluster --temporary` runs this command");
    let supervisor = getppid();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        // A signal to all of the cluster's processes must not end this one.
        let _handlers = (Signals::new()?, signal(SignalKind::hangup())?);
        let path = std::path::absolute(std::env::temp_dir())?.join(format!("vltava-{:016x}", random::u64()));
        let created = std::fs::DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| format!("cannot create {}; TMPDIR chooses its place", path.display()))?;
        let _ = writeln!(std::io::stdout(), "{}", path.display());
        task::spawn(async move {
            exit_of(supervisor).await;
            // A paused broker takes no signal until it continues.
            let _ = [Signal::HUP, Signal::CONT].map(kill_current_process_group);
        });
        let _ = task::blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())).await;
        Ok(fs::remove_dir_all(&path)?)
    })
}

/// Completes when the process that started this one exits.
pub fn parent_exit() -> anyhow::Result<impl Future<Output = ()>> {
    let parent = getppid();
    let session = session_of(getpid());
    // A process has the session of the one that started it, unless it leads its own.
    let is_adopted =
        session != getpid().as_raw_pid() && parent.is_some_and(|it| ![session, -1].contains(&session_of(it)));
    ensure!(!is_adopted, "a temporary cluster ends with the process that started it, which has exited already");
    Ok(exit_of(parent))
}

/// Polls, because the kernel's parent-death signal comes when the parent's thread exits, which test runners' threads do.
async fn exit_of(parent: Option<Pid>) {
    while getppid() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}

/// -1 if it is unknown. It is 0 for a session outside this PID namespace, which rustix cannot represent.
#[allow(unsafe_code, reason = "the call takes and returns a number")]
fn session_of(process: Pid) -> i32 {
    unsafe { libc::getsid(process.as_raw_pid()) }
}
