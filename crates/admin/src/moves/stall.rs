//! Measures how long a drain or a rebalance has been unable to advance.

use std::fmt::Display;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::time::{Instant, sleep};
use vltava_client::Admin;
use vltava_client::admin::QuorumState;

use crate::Notices;

pub const LOST_QUORUM: &str = "warning: the metadata quorum is lost: what is shown is stale, and nothing can change \
                               until a majority of the voters runs; see `vltava doctor`";

/// The pause between two checks of the moves in progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub struct Limits {
    pub at_a_time: u16,
    /// The longest time in which no move can advance. It first runs from `began`.
    pub max_stall: Duration,
    pub began: Instant,
    pub quorum_wait: Duration,
    /// The caller has found and reported this.
    pub is_quorum_lost: bool,
}

pub struct Stall {
    limits: Limits,
    advanced_at: Instant,
    /// Without a quorum nothing can be cleaned up.
    pub is_quorum_lost: bool,
    has_warned: bool,
}

impl Stall {
    pub const fn new(limits: Limits) -> Self {
        let Limits { began, is_quorum_lost, .. } = limits;
        Self { limits, advanced_at: began, is_quorum_lost, has_warned: is_quorum_lost }
    }

    /// Begins a round. Fails if the quorum stays lost for the rest of the time.
    pub async fn await_quorum(&mut self, admin: &mut Admin, notices: &mut dyn Notices) -> anyhow::Result<()> {
        let Limits { max_stall, quorum_wait, .. } = self.limits;
        loop {
            admin.restart_time_limit();
            let mut wait = quorum_wait;
            if self.is_quorum_lost {
                wait = wait.min(max_stall.saturating_sub(self.advanced_at.elapsed()));
            }
            match admin.check_quorum(wait).await {
                QuorumState::Unanswered => {}
                state => self.is_quorum_lost = state == QuorumState::Lost,
            }
            if !self.is_quorum_lost {
                return Ok(());
            }
            if !std::mem::replace(&mut self.has_warned, true) {
                notices.notice(LOST_QUORUM.to_owned())?;
            }
            if self.is_over(Duration::ZERO) {
                bail!("nothing could be moved for {} s", max_stall.as_secs());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub fn on_advanced(&mut self) {
        self.advanced_at = Instant::now();
    }

    /// Whether nothing has advanced for the limit and `grace`.
    pub fn is_over(&self, grace: Duration) -> bool {
        self.advanced_at.elapsed() >= self.limits.max_stall + grace
    }

    pub fn give_up(&self, what: impl Display) -> anyhow::Error {
        let seconds = self.limits.max_stall.as_secs();
        anyhow!("gave up on {what} after {seconds} s without progress; see `vltava doctor`, then run the command again")
    }
}
