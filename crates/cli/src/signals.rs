//! The signals that end a command which must clean up.

use std::{fs, io};

use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Signals {
    /// SIGINT and SIGTERM.
    interruptions: [Signal; 2],
    hangup: Option<Signal>,
}

impl Signals {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            interruptions: [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?],
            hangup: is_hangup_fatal().then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    pub async fn next(&mut self) {
        let Self { interruptions: [interrupt, terminate], hangup } = self;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            Some(()) = async { hangup.as_mut()?.recv().await } => {}
        }
    }

    /// Without SIGHUP, which a terminal that closes may send twice.
    pub async fn interruption(&mut self) {
        let [interrupt, terminate] = &mut self.interruptions;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// False under `nohup`, which a handler would defeat, and on systems that do not report ignored signals.
fn is_hangup_fatal() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    // SIGHUP is signal 1, the lowest bit.
    ignored.is_some_and(|mask| mask & 1 == 0)
}
