//! Makes a replica the leader or a follower, and applies metadata changes and timer ticks to that role.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;
use vltava_metadata::PartitionImage;
use vltava_replication::{
    BrokerStatus, Durability, FollowerState, LeaderAction, LeaderState, LogOffsets, PartitionAssignment, Succession,
};
use vltava_types::{BrokerId, LeaderEpoch, mutation};

use super::status::Event;
use super::{Partition, State, StreamWaker};
use crate::events;
use crate::partition_config::PartitionConfig;

pub(super) enum Role {
    Leader(Box<LeaderState>),
    Follower(FollowerState),
}

impl Role {
    pub(super) fn offsets(&self) -> LogOffsets {
        match self {
            Self::Leader(state) => state.offsets(),
            Self::Follower(state) => state.offsets(),
        }
    }
}

impl Partition {
    /// Makes this replica the leader, or applies a change to a partition that it already leads.
    ///
    /// `config` holds the configs of the same image, if they may have changed. The high watermark depends on both the
    /// ISR and `min.insync.replicas`, so they are applied together. [`Partition::on_config`] applies the rest of the
    /// configs.
    pub fn lead(
        &self,
        assignment: PartitionAssignment,
        brokers: BTreeMap<BrokerId, BrokerStatus>,
        config: Option<Arc<PartitionConfig>>,
    ) {
        let now_ms = self.context.now_ms();
        let mut state = self.state.lock();
        if let Some(config) = config {
            Self::remove_flushed_marker_in_page_cache_mode(&config, &self.disk.read());
            state.config = config;
        }
        let replication = state.config.replication;
        let leader_epoch = assignment.leader_epoch;
        let actions = match &mut state.role {
            Role::Leader(leader) if leader.leader_epoch() == leader_epoch => {
                for removal in leader.removals_in(&assignment) {
                    let (event, lag) = events::follower_removed(self.context.node_id, removal);
                    self.context.removed_followers.lock().add(event, &self.name.topic, self.name.partition, lag);
                }
                let actions = leader.on_image(assignment, brokers, replication, now_ms);
                self.update_successors(&state);
                self.wake_waiters(&state);
                actions
            }
            role => {
                if matches!(role, Role::Follower(_)) {
                    state.leader_since_epoch = leader_epoch;
                }
                state.integrity.on_elected();
                self.repair_last_epoch(&mut state, leader_epoch);
                if self.continue_remote_log(&mut state, leader_epoch).is_err() {
                    return;
                }
                self.report_fork_point(&state, leader_epoch);
                let offsets = self.repeat_deletion(&mut state);
                if matches!(state.role, Role::Follower(_)) {
                    state.sequence_gaps = Default::default();
                }
                state.sequence_gaps.on_interrupted(offsets.log_end_offset);
                let Some(log) = &mut state.log else { return };
                // The new epoch starts at the log end offset (KIP-101). The high watermark stays as it is, although
                // earlier leaders may have committed more.
                log.begin_leader_epoch(leader_epoch);
                if mutation::is_off("producer-state") {
                    *log.producers_mut() = vltava_replication::ProducerStates::default();
                }
                let node_id = self.context.node_id;
                let mut leader = LeaderState::new(node_id, assignment, brokers, offsets, replication, now_ms);
                self.keep_promises(&mut leader);
                if let Some(missing_from) = state.missing_from().filter(|_| !mutation::is_off("keep-committed")) {
                    leader.on_first_records_missing(missing_from, now_ms);
                }
                tracing::debug!(
                    partition = %self.name, %leader_epoch, log_end_offset = %offsets.log_end_offset,
                    high_watermark = %offsets.high_watermark, "leading"
                );
                self.change_role(&mut state, Role::Leader(Box::new(leader)));
                self.settle_log_start(&mut state);
                // A leader that is the only ISR member may be able to commit its log at once.
                match &mut state.role {
                    Role::Leader(leader) => {
                        // After the change of the role, so that `on_stopping` cannot take this for a follower.
                        if self.context.is_stopping.load(Ordering::Acquire) {
                            leader.on_stopping();
                        }
                        leader.on_tick(now_ms)
                    }
                    Role::Follower(_) => unreachable!("the role was just set to leader"),
                }
            }
        };
        self.execute_leader_actions(&mut state, actions);
    }

    /// Makes this replica a follower of `leader`, which is `None` if the partition has no leader.
    pub fn follow(&self, leader: Option<BrokerId>, leader_epoch: LeaderEpoch) {
        let mut state = self.state.lock();
        if let Role::Follower(follower) = &state.role
            && follower.leader_epoch() == leader_epoch
            && follower.leader() == leader
        {
            return;
        }
        tracing::debug!(
            partition = %self.name, leader = leader.map(BrokerId::value), %leader_epoch, "following"
        );
        self.repair_last_epoch(&mut state, leader_epoch);
        let offsets = state.role.offsets();
        let follower = FollowerState::new(self.context.node_id, leader, leader_epoch, offsets);
        self.change_role(&mut state, Role::Follower(follower));
        if mutation::is_off("no-truncation-to-high-watermark") {
            let truncation = vltava_replication::FollowerAction::TruncateTo(offsets.high_watermark);
            // Only the simulator gets here.
            let _ = self.execute(&mut state, truncation);
        }
    }

    /// Applies changed registrations of the brokers that host replicas.
    pub fn on_brokers(&self, brokers: BTreeMap<BrokerId, BrokerStatus>) {
        let mut state = self.state.lock();
        if let Role::Leader(leader) = &mut state.role {
            let actions = leader.on_brokers(brokers, self.context.now_ms());
            self.execute_leader_actions(&mut state, actions);
            // The low watermark waits for live brokers only.
            self.wake_waiters(&state);
        }
    }

    /// Applies changed topic configs.
    pub fn on_config(self: &Arc<Self>, mut config: Arc<PartitionConfig>) {
        let mut state = self.state.lock();
        // Remove the marker before the configs take effect, and under the lock, so that the log cannot move in between.
        // A move that completes later handles the marker of its target disk.
        Self::remove_flushed_marker_in_page_cache_mode(&config, &self.disk());
        if let Some(log) = &mut state.log {
            // `page-cache` mode acknowledges the whole log at once, so none of it may be only in memory.
            if config.replication.durability == Durability::PageCache
                && let Err(error) = log.write_buffered()
            {
                tracing::warn!(partition = %self.name, %error, "staying in flush mode until the next config change or restart");
                self.disk.read().on_error(&error);
                Arc::make_mut(&mut config).replication.durability = Durability::Flush;
            }
            config.configure(log);
        }
        let replication = config.replication;
        state.config = config;
        self.update_successors(&state);
        if let Role::Leader(leader) = &mut state.role {
            let actions = leader.on_config(replication, self.context.now_ms());
            self.execute_leader_actions(&mut state, actions);
            // Tell the followers whether the leader now waits for their flushes.
            state.streams.values().for_each(StreamWaker::mark);
        }
        if let Some(upstream) = &state.upstream {
            upstream.mark();
        }
        self.schedule_tick_unless_idle(&state);
        drop(state);
        // The new durability mode may wait for a flush of earlier records, and only dirty logs are flushed.
        self.mark_dirty();
    }

    /// Handles a timer tick. Only scheduled partitions get one, so an idle partition costs nothing.
    pub fn on_tick(self: &Arc<Self>) {
        let now_ms = self.context.now_ms();
        let mut state = self.state.lock();
        // Clear the flag first, so that any later change schedules another tick.
        self.transition(Event::Ticked);
        if let Role::Leader(leader) = &mut state.role {
            let was_bound = leader.is_bound_by_promise();
            if was_bound {
                self.forget_released_promises(leader);
            }
            let actions = leader.on_tick(now_ms);
            self.execute_leader_actions(&mut state, actions);
            if was_bound {
                // DeleteRecords waits for the promise to end.
                self.wake_waiters(&state);
            }
        }
        self.settle_log_start(&mut state);
        let flush_ms = state.config.topic.flush_ms;
        let is_flush_due = state.unflushed_since_ms.is_some_and(|since| flush_ms <= now_ms.saturating_sub(since));
        self.schedule_tick_unless_idle(&state);
        drop(state);
        if is_flush_due {
            self.mark_dirty();
        }
    }

    /// Gives up the leadership because the disk hangs and the other replicas can continue without this one.
    ///
    /// The replica reports itself offline until another one leads. It stops serving at once, because the controller may
    /// elect a new leader long before this broker learns of it. Does not take the partition lock, whose holder may be
    /// blocked on the disk.
    pub(crate) fn step_down(&self, leader_epoch: LeaderEpoch) {
        if self.transition(Event::DiskHung(leader_epoch)) {
            tracing::error!(
                name: "until-repaired",
                partition = %self.name, %leader_epoch, "stepping down as leader: the disk hangs"
            );
            self.context.offline_changed.notify_one();
        }
    }

    /// See [`LeaderState::on_stopping`]. `None` while a leader's lock is held, because its holder may wait for the disk.
    pub(crate) fn on_stopping(&self) -> Option<Succession> {
        let Some(mut state) = self.state.try_lock() else {
            return self.successors.lock().is_none().then_some(Succession::Any);
        };
        Some(match &mut state.role {
            Role::Leader(leader) => leader.on_stopping(),
            Role::Follower(_) => Succession::Any,
        })
    }

    /// Must precede the role that `assignment` gives this replica. `brokers` are all that its image has.
    pub(crate) fn note_former_leaders(&self, assignment: &PartitionImage, brokers: &Arc<[BrokerId]>) {
        let mut state = self.state.lock();
        let lease_end_ms = self.context.now_ms().saturating_add(state.config.replication.session_timeout_ms);
        state.former_leaders.on_assignment(assignment.leader_epoch, assignment.leader, brokers, lease_end_ms);
    }

    /// On a leader: whether an earlier one may still serve clients, because it has not learned of an election.
    ///
    /// That ends when it subscribes as a follower, or has neither a session nor this broker's promise. It can renew
    /// neither after the election.
    pub fn may_former_leader_serve(&self, is_live: impl Fn(BrokerId) -> bool) -> bool {
        let state = self.state.lock();
        let now_ms = self.context.now_ms();
        let mut leased = state.former_leaders.leased_at(now_ms);
        leased.any(|id| is_live(id) && !state.streams.contains_key(&id))
            || matches!(&state.role, Role::Leader(leader) if leader.is_bound_by_promise())
    }

    /// The maximal ISR, or nothing on a follower.
    #[cfg(test)]
    pub(crate) fn maximal_isr(&self) -> Vec<BrokerId> {
        match &self.state.lock().role {
            Role::Leader(leader) => leader.maximal_isr().collect(),
            Role::Follower(_) => vec![],
        }
    }

    /// Wakes the waiting requests, because this replica may have been replaced.
    pub(crate) fn on_unconfirmed(&self) {
        self.acknowledged.notify_waiters();
        // A hung disk may hold the lock. The next call tries again.
        if let Some(state) = self.state.try_lock() {
            self.wake_waiters(&state);
        }
    }

    pub(super) fn change_role(&self, state: &mut MutexGuard<'_, State>, role: Role) {
        state.role = role;
        self.update_successors(state);
        self.transition(Event::RoleChanged(current_epoch(state)));
        self.wake_all(state);
        // Followers subscribe again in the new epoch.
        state.streams.clear();
        state.upstream = None;
    }

    /// Executes the actions that [`LeaderState`] returned.
    pub(super) fn execute_leader_actions(&self, state: &mut MutexGuard<'_, State>, actions: Vec<LeaderAction>) {
        for action in actions {
            match action {
                LeaderAction::AdvanceHighWatermark(high_watermark) => {
                    if let Some(log) = &mut state.log {
                        log.producers_mut().on_high_watermark(high_watermark);
                        log.trim_recent(high_watermark);
                    }
                    self.report_if_sole_copy(state);
                    self.wake_all(state);
                }
                LeaderAction::ProposeIsr(proposal) => {
                    self.update_successors(state);
                    self.context.isr_proposals.add(self.id, proposal);
                }
            }
        }
        let is_handing_over = matches!(&state.role, Role::Leader(leader) if leader.is_handing_over());
        if std::mem::replace(&mut state.was_handing_over, is_handing_over) && !is_handing_over {
            self.acknowledged.notify_waiters();
        }
        self.schedule_tick_unless_idle(state);
    }
}

pub(super) fn current_epoch(state: &State) -> LeaderEpoch {
    match &state.role {
        Role::Leader(leader) => leader.leader_epoch(),
        Role::Follower(follower) => follower.leader_epoch(),
    }
}
