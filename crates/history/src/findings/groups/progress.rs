//! How one group advances in one partition, and how long it usually takes to commit.

use std::sync::Arc;

use super::stall::Stall;
use super::{Consumer, Position, Question, Reads, Visit, VisitKind};

/// An offset may stand still this long, however promptly its group has committed before.
pub(super) const MIN_PATIENCE_MS: i64 = 100_000;

/// How long a consumer may read without a commit while it is unknown how often it usually commits.
pub(super) const UNKNOWN_HABITS_MS: i64 = 2 * 60 * 60_000;

/// The leader is asked about an offset that has stood still this long, which is more than automatic commits take.
const SUSPICIOUS_MS: i64 = 12_000;

const ASK_INTERVAL_MS: i64 = 9_000;

/// The record of a stuck consumer is looked up once its offset has stood still this long.
const LOOK_UP_MS: i64 = 60_000;

/// A new group's first fetch is expected within this time after it has asked for its offsets.
const FIRST_FETCH_MS: i64 = 60_000;

/// A long wait is forgotten after this many commits without a similar one.
const WAIT_MEMORY_COMMITS: u32 = 32;

#[derive(Debug, Default)]
pub(super) struct Progress {
    pub committed: Option<i64>,
    pub end: Option<i64>,
    pub age_ms: Option<i64>,
    /// Whose fetches are asked about. A visitor may turn out to be a monitoring tool.
    pub consumer: Option<Arc<Consumer>>,
    /// The last one that was a member, committed, or was seen to fetch. Findings name only this one.
    pub worker: Option<Arc<Consumer>>,
    pub role: Role,
    pub visited_ms: Option<i64>,
    pub asked_ms: Option<i64>,
    pub moved_ms: Option<i64>,
    /// The lag just after that move.
    pub trough: i64,
    /// The group has committed a record that was written after this time.
    pub served_ms: Option<i64>,
    pub stall: Option<Box<Stall>>,
    pub start: Start,
    /// The longest interval of its commits to earlier coordinators. It includes times without records.
    inherited_wait: Option<Wait>,
    /// When the offset last moved, if that was before it was first observed.
    inherited_move_ms: Option<i64>,
    advances: u8,
    /// The last record of the log was written after this time.
    written_ms: Option<i64>,
    /// The next step of `served_ms`.
    mark: Option<Mark>,
    longest_wait: Wait,
}

/// What [`Progress::consumer`] is to the partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Role {
    /// It has left, or has only asked for the offset.
    #[default]
    Visitor,
    Member,
    /// It has assigned the partition to itself, and committed.
    Committer,
}

/// Where a new group has begun to read, without a committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Start {
    #[default]
    Irrelevant,
    /// It has asked for its offset at this time.
    Awaited(i64),
    At {
        offset: i64,
        log_start_offset: i64,
    },
}

/// How the offsets have moved between two observations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Change {
    pub written: i64,
    /// Negative after a rewind.
    pub consumed: i64,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    end: i64,
    written_ms: Option<i64>,
    set_ms: i64,
}

/// The longest time for which records have recently waited for a commit.
#[derive(Clone, Copy, Debug, Default)]
struct Wait {
    length_ms: i64,
    ended_ms: i64,
    later_commits: u32,
}

impl Progress {
    pub fn member(&self) -> Option<&Arc<Consumer>> {
        self.consumer.as_ref().filter(|_| self.role == Role::Member)
    }

    pub fn member_id(&self) -> Option<&str> {
        self.member()?.member_id.as_deref()
    }

    pub fn lag(&self) -> i64 {
        self.end.zip(self.committed).map_or(0, |(end, committed)| (end - committed).max(0))
    }

    /// Whether a whole interval between two commits has been seen.
    pub const fn has_known_habits(&self) -> bool {
        self.advances >= 2
    }

    /// What earlier coordinators add to its patience. `None` if its habits are known neither from them nor here.
    pub fn inherited_patience_ms(&self) -> Option<i64> {
        let inherited_ms = self.inherited_wait.map(|wait| UNKNOWN_HABITS_MS.min(3 * wait.length_ms));
        inherited_ms.or_else(|| self.has_known_habits().then_some(0))
    }

    /// How long its offset may stand still.
    pub fn patience_ms(&self) -> i64 {
        MIN_PATIENCE_MS.max(3 * self.longest_wait.length_ms)
    }

    /// Whether it advances, but through records that have waited for a while.
    pub fn is_working_off_backlog(&self, now_ms: i64) -> bool {
        const RECENT_MS: i64 = 60_000;
        self.moved_ms.is_some_and(|moved_ms| now_ms - moved_ms < RECENT_MS)
            && self.mark.is_some_and(|mark| now_ms - mark.set_ms >= RECENT_MS)
    }

    pub fn on_start(&mut self, at_ms: i64) {
        if self.start == Start::Irrelevant {
            self.start = Start::Awaited(at_ms);
        }
    }

    /// Monitoring tools ask for offsets too, so that alone displaces neither a member nor a committer.
    pub fn on_visit(&mut self, visit: Visit, has_had_members: bool) {
        let is_same = self.consumer.as_ref().is_some_and(|known| known.client == visit.consumer.client);
        if visit.kind == VisitKind::Committed {
            if !is_same || self.role != Role::Committer {
                self.set_consumer(visit.consumer, Role::Committer);
            }
        } else if is_same {
            self.visited_ms = Some(visit.at_ms);
        } else if has_had_members && self.role != Role::Committer {
            self.visited_ms = Some(visit.at_ms);
            if self.role == Role::Visitor {
                self.set_consumer(visit.consumer, Role::Visitor);
            }
        }
    }

    pub fn observe(&mut self, position: Position, has_had_members: bool, previous_ms: i64, now_ms: i64) -> Change {
        let mut change = Change::default();
        if let Some((end, previous)) = position.end.zip(self.end) {
            change.written = end - previous;
        }
        if change.written > 0 {
            self.written_ms = Some(previous_ms);
        }
        if let Some((committed, previous)) = position.committed.zip(self.committed) {
            change.consumed = committed - previous;
        }
        if let Some(pace) = position.pace.filter(|_| self.committed.is_none()) {
            self.inherited_move_ms = Some(now_ms - pace.still_ms);
            let interval_ms = pace.interval_ms.map(|ms| ms.min(UNKNOWN_HABITS_MS));
            self.inherited_wait = interval_ms.map(|length_ms| Wait { length_ms, ended_ms: now_ms, later_commits: 0 });
        }
        if position.committed != self.committed {
            self.on_moved(position.committed, now_ms);
        }
        self.end = position.end.or(self.end);
        if change.consumed != 0 {
            self.trough = self.lag();
        }
        self.age_ms = position.age_ms;
        match position.member {
            Some(member) if self.member() != Some(&member) => self.set_consumer(member, Role::Member),
            None if self.role == Role::Member => self.set_role(Role::Visitor),
            _ => {}
        }
        self.update_mark(now_ms);
        // Without an offset, only the leader knows whether records are waiting.
        let may_wait = if self.committed.is_some() { self.lag() > 0 } else { self.consumer.is_some() };
        if !may_wait {
            self.stall = None;
        } else if self.consumer.is_some() || !has_had_members {
            let stall = self.stall.get_or_insert_with(|| {
                let inherited = self.inherited_move_ms.zip(self.age_ms);
                let since_ms = inherited.map_or(now_ms, |(moved_ms, age_ms)| moved_ms.max(now_ms - age_ms));
                Box::new(Stall::new(since_ms, now_ms))
            });
            if has_had_members && self.role == Role::Visitor {
                stall.attended_ms = now_ms;
            }
        }
        change
    }

    pub fn consumer_to_ask_about(&self, now_ms: i64) -> Option<&Arc<Consumer>> {
        let has_stalled = self.stall.as_ref().is_some_and(|stall| now_ms - stall.since_ms >= SUSPICIOUS_MS);
        let is_visited = self.visited_ms.is_some_and(|at_ms| now_ms - at_ms < 3 * MIN_PATIENCE_MS);
        let is_attended = self.role != Role::Visitor || is_visited;
        let is_wanted = (has_stalled && is_attended) || matches!(self.start, Start::Awaited(_));
        let is_due = self.asked_ms.is_none_or(|asked_ms| now_ms - asked_ms >= ASK_INTERVAL_MS);
        self.consumer.as_ref().filter(|_| is_wanted && is_due)
    }

    pub fn offset_to_look_up(&self, now_ms: i64) -> Option<i64> {
        let stall = self.stall.as_ref().filter(|stall| now_ms - stall.since_ms >= LOOK_UP_MS)?;
        stall.offset_to_look_up(self.committed)
    }

    pub fn learn(&mut self, question: &Question, reads: Option<&Reads>, now_ms: i64) {
        // A consumer asks for its offset shortly before it fetches, and a round may come between the two.
        let has_restarted = self.visited_ms.is_some() && self.visited_ms >= self.asked_ms.map(|at| at - SUSPICIOUS_MS);
        self.asked_ms = Some(now_ms);
        if let Start::Awaited(at_ms) = self.start {
            self.find_start(at_ms, reads, now_ms);
        }
        let Some(reads) = reads else {
            if let Some(stall) = &mut self.stall {
                stall.on_no_answer(now_ms);
            }
            return;
        };
        if !reads.readers.is_empty() {
            self.worker = Some(Arc::clone(&question.consumer));
        } else if self.worker.is_some() {
            self.consumer.clone_from(&self.worker);
        }
        if let Some(stall) = &mut self.stall {
            stall.learn(self.committed, question.offset, reads, has_restarted, now_ms);
        }
    }

    fn find_start(&mut self, at_ms: i64, reads: Option<&Reads>, now_ms: i64) {
        if now_ms - at_ms > FIRST_FETCH_MS {
            self.start = Start::Irrelevant;
        }
        let Some(reads) = reads else { return };
        let new = reads.readers.iter().filter(|reader| reader.age_ms <= now_ms - at_ms + 1000);
        if let Some(offset) = new.map(|reader| reader.first_offset).min() {
            self.start = Start::At { offset, log_start_offset: reads.log_start_offset };
        }
    }

    fn set_consumer(&mut self, consumer: Arc<Consumer>, role: Role) {
        if role != Role::Visitor {
            self.worker = Some(Arc::clone(&consumer));
        }
        self.consumer = Some(consumer);
        self.set_role(role);
    }

    fn set_role(&mut self, role: Role) {
        self.role = role;
        if let Some(stall) = &mut self.stall {
            stall.on_other_consumer();
        }
    }

    fn on_moved(&mut self, committed: Option<i64>, now_ms: i64) {
        let stall = self.stall.take();
        let has_advanced = committed > self.committed;
        if has_advanced {
            self.longest_wait.on_commit(stall.map_or(0, |stall| now_ms - stall.attended_ms), now_ms);
            if let Some(wait) = &mut self.inherited_wait {
                wait.on_commit(0, now_ms);
            }
        } else {
            self.mark = None;
        }
        if self.committed.is_some() {
            self.moved_ms = Some(now_ms);
            self.inherited_move_ms = None;
            self.advances = self.advances.saturating_add(u8::from(has_advanced));
        }
        if matches!(self.start, Start::At { offset, .. } if committed < Some(offset)) {
            self.start = Start::Irrelevant;
        }
        self.committed = committed;
    }

    fn update_mark(&mut self, now_ms: i64) {
        let Some((committed, end)) = self.committed.zip(self.end) else { return };
        if let Some(mark) = self.mark.take_if(|mark| mark.end <= committed) {
            self.served_ms = self.served_ms.max(mark.written_ms);
        }
        if end <= committed {
            self.served_ms = self.served_ms.max(self.written_ms);
        } else if self.mark.is_none() {
            self.mark = Some(Mark { end, written_ms: self.written_ms, set_ms: now_ms });
        }
    }
}

impl Wait {
    fn on_commit(&mut self, length_ms: i64, now_ms: i64) {
        self.later_commits = self.later_commits.saturating_add(1);
        let is_forgotten = self.later_commits > WAIT_MEMORY_COMMITS && now_ms - self.ended_ms > 4 * self.length_ms;
        if is_forgotten {
            *self = Self { length_ms, ended_ms: now_ms, later_commits: 0 };
        } else if 2 * length_ms >= self.length_ms {
            *self = Self { length_ms: length_ms.max(self.length_ms), ended_ms: now_ms, later_commits: 0 };
        }
    }
}
