//! How assignment changes reach the application, under both group protocols.

use std::time::Duration;

use tokio::time::Instant;

use super::reconciliation::Change;
use super::{ConsumeError, Consumer, ConsumerRecord, MemberState, Start, TopicPartition};

/// The result of [`Consumer::poll_event`]. Lists of partitions are never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerEvent {
    /// Empty if the timeout passed.
    Records(Vec<ConsumerRecord>),
    /// These partitions were added. Nothing is fetched from them before the next poll: restore state, seek or pause now.
    Assigned(Vec<TopicPartition>),
    /// The next poll gives these partitions up. They still belong to this member: commit now.
    Revoked(Vec<TopicPartition>),
    /// These partitions may already belong to another member: discard uncommitted work.
    Lost(Vec<TopicPartition>),
}

/// The callbacks of [`Consumer::poll_with`]. Implement them as `async fn`; each does nothing by default.
pub trait RebalanceListener {
    type Error: From<ConsumeError>;

    /// See [`ConsumerEvent::Assigned`].
    fn on_assigned(
        &mut self,
        _consumer: &mut Consumer,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// See [`ConsumerEvent::Revoked`].
    fn on_revoked(
        &mut self,
        _consumer: &mut Consumer,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }

    /// See [`ConsumerEvent::Lost`].
    fn on_lost(
        &mut self,
        _consumer: &mut Consumer,
        _partitions: &[TopicPartition],
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async { Ok(()) }
    }
}

impl RebalanceListener for () {
    type Error = ConsumeError;
}

impl Consumer {
    /// As [`Consumer::poll`], with callbacks for assignment changes. A callback that fails or is cancelled is not
    /// repeated, so use [`Consumer::poll_event`] in a `select!`.
    pub async fn poll_with<L: RebalanceListener>(
        &mut self,
        timeout: Duration,
        listener: &mut L,
    ) -> Result<Vec<ConsumerRecord>, L::Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let event = self.poll_event(deadline.saturating_duration_since(Instant::now())).await?;
            match event {
                ConsumerEvent::Records(records) => return Ok(records),
                ConsumerEvent::Assigned(partitions) => listener.on_assigned(self, &partitions).await?,
                ConsumerEvent::Revoked(partitions) => listener.on_revoked(self, &partitions).await?,
                ConsumerEvent::Lost(partitions) => listener.on_lost(self, &partitions).await?,
            }
        }
    }

    /// Takes one step towards the assignment that the coordinator wants (KIP-848).
    pub(super) fn reconcile(&mut self) {
        let Some(session) = &mut self.membership.session else { return };
        match session.reconcile(&self.view) {
            Change::None => {}
            Change::NeedsMetadata => self.metadata.is_wanted = true,
            Change::Revoke(partitions) => self.begin_revocation(partitions),
            Change::Assign(partitions) => {
                self.rebalance_times.extend(session.unassigned_since.take().map(|since| since.elapsed()));
                self.add_partitions(partitions);
            }
        }
    }

    /// A classic member gives up all its partitions before it joins again.
    pub(super) fn revoke_and_rejoin(&mut self) {
        let partitions: Vec<_> = self.assignment().cloned().collect();
        if partitions.is_empty() { self.rejoin() } else { self.begin_revocation(partitions) }
    }

    pub(super) fn add_partitions(&mut self, partitions: Vec<TopicPartition>) {
        for partition in &partitions {
            self.positions.seek(partition.clone(), Start::Committed);
        }
        self.event = (!partitions.is_empty()).then_some(ConsumerEvent::Assigned(partitions));
    }

    fn begin_revocation(&mut self, partitions: Vec<TopicPartition>) {
        self.membership.revoking.clone_from(&partitions);
        self.event = Some(ConsumerEvent::Revoked(partitions));
    }

    /// Gives up the partitions of the last [`ConsumerEvent::Revoked`].
    pub(super) async fn complete_revocation(&mut self) {
        if self.membership.revoking.is_empty() {
            return;
        }
        if self.membership.session.is_some() && self.config.enable_auto_commit {
            // If this fails, the next owner reads some records again, which auto commit permits.
            let _ = self.commit().await;
        }
        let revoked = std::mem::take(&mut self.membership.revoking);
        match &self.membership.session {
            Some(session) => {
                revoked.iter().for_each(|partition| self.positions.remove(partition));
                session.release(&revoked);
            }
            None => self.rejoin(),
        }
    }

    /// The coordinator has removed this member.
    pub(super) fn lose_membership(&mut self) {
        self.stop_heartbeat();
        self.membership.state = MemberState::Outside;
        self.membership.session = None;
        let lost: Vec<_> = self.assignment().cloned().collect();
        self.positions.assign([]);
        self.event = (!lost.is_empty()).then_some(ConsumerEvent::Lost(lost));
    }
}
