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

use anyhow::{Context as _, bail};
use rustix::process::{Pid, getppid};
use vltava_host::{fs, random};

use crate::signals::Signals;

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
    /// The directory stays while any process holds this.
    pub lease: Arc<PipeWriter>,
    janitor: Child,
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
        Ok(Self { path: path.into(), lease: Arc::new(writer), janitor })
    }

    /// Returns once the directory is gone. The brokers must have exited, and their plans must have been dropped.
    pub fn remove(mut self) {
        drop(self.lease);
        if !self.janitor.wait().is_ok_and(|status| status.success()) {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Prints the path of a new directory, and removes that directory at the end of standard input.
pub fn run_janitor() -> anyhow::Result<()> {
    // A signal to all of Vltava's processes must not end this one first.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _signals = runtime.block_on(async { Signals::new() })?;
    let path = std::path::absolute(std::env::temp_dir())?.join(format!("vltava-{:016x}", random::u64()));
    let created = std::fs::DirBuilder::new().mode(0o700).create(&path);
    created.with_context(|| format!("cannot create {}; TMPDIR chooses its place", path.display()))?;
    let _ = writeln!(std::io::stdout(), "{}", path.display());
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    Ok(fs::remove_dir_all(&path)?)
}

/// Polls, because the kernel's parent-death signal comes when the parent's thread exits, which test runners' threads do.
pub async fn parent_exit(parent: Option<Pid>) {
    while getppid() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}
