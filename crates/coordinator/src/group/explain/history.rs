//! The recent past of each group: its rebalance in progress, and the clients that have come and gone.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use vltava_types::ErrorCode;
use vltava_types::event::Event;

use super::events::{Cause, Participant, Reason, Rebalance, Refusal, Report, Span, shortened};
use super::refusals::Refusals;
use crate::core::Now;

const MINUTE_MS: u64 = 60_000;

/// The events for each reason in a minute of one rebalance. Its last event counts the others.
const EVENTS_PER_REASON: usize = 3;

/// A shell takes the events after each step. Without one, further events are dropped.
const MAX_UNTAKEN: usize = 1_000;

/// With more groups, those that are not rebalancing are forgotten.
const MAX_GROUPS: usize = 2_000;
const MAX_CLIENTS_PER_GROUP: usize = 32;

/// How long a client's disturbances count.
const WINDOW_MS: u64 = 60 * MINUTE_MS;
/// Longer than a cycle of a consumer that exceeds the default `max.poll.interval.ms`.
const QUIET_MS: u64 = 15 * MINUTE_MS;

/// How often one client must disturb its group to be reported. A deployment does so once for each client.
const REPEATED_TIMEOUTS: usize = 5;
const REPEATED_CHANGES: usize = 20;

/// A shorter wait says nothing about a member: it learns of a rebalance only with its next heartbeat.
const NOTABLE_WAIT_MS: u64 = 10_000;

#[derive(Default)]
pub(in crate::group) struct History {
    groups: BTreeMap<String, Past>,
    untaken: Vec<(String, Report)>,
    next_sweep_ms: u64,
    /// The number of groups that the last sweep has left.
    swept_len: usize,
    /// When this coordinator took over.
    pub loaded_ms: u64,
}

#[derive(Default)]
struct Past {
    rebalance: Option<Rebalance>,
    /// The most recently active comes last.
    clients: VecDeque<Client>,
    /// The latest static members whose instance ids others have taken.
    displaced: VecDeque<Participant>,
    refusals: Option<Refusals>,
    /// The events since `reported_since_ms`, by reason.
    reported: BTreeMap<&'static str, usize>,
    reported_since_ms: u64,
    changed_ms: u64,
}

/// The successive members of what seems to be one application instance.
struct Client {
    member: Participant,
    /// `None` if it is not remembered.
    joined_ms: Option<u64>,
    left_ms: Option<u64>,
    /// The latest [`REPEATED_CHANGES`], with their times.
    disturbances: VecDeque<(u64, Reason)>,
}

/// A client that keeps making its group rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repetition {
    cause: Cause,
    count: usize,
    within_ms: u64,
}

impl History {
    /// Records a cause, and begins a rebalance unless one is in progress.
    pub fn cause(&mut self, group_id: &str, member: Option<Participant>, reason: Reason, now: Now) {
        let cause = self.change(group_id, Cause { member, reason }, now);
        let reason = cause.reason.name();
        let rebalance = self.past(group_id, now).rebalance.get_or_insert_with(|| Rebalance {
            began_ms: now.monotonic_ms,
            first: cause,
            causes: BTreeMap::new(),
            last_progress_ms: now.monotonic_ms,
            slowest: None,
            last_unsettled: String::new(),
        });
        *rebalance.causes.entry(reason).or_default() += 1;
    }

    /// A static member has taken the place of another without a rebalance.
    pub fn replaced(&mut self, group_id: &str, member: Participant, now: Now) {
        self.change(group_id, Cause { member: Some(member), reason: Reason::Replaced }, now);
    }

    /// Remembers a static member that is about to be fenced. Its heartbeats will not name its client.
    pub fn displaced(&mut self, group_id: &str, member: Participant, now: Now) {
        let displaced = &mut self.past(group_id, now).displaced;
        displaced.push_front(member);
        displaced.truncate(MAX_CLIENTS_PER_GROUP);
    }

    pub fn refused(&mut self, group_id: &str, member: Participant, code: ErrorCode, explanation: &str, now: Now) {
        let past = self.past(group_id, now);
        let member = past.displaced.iter().find(|it| it.member_id == member.member_id).cloned().unwrap_or(member);
        let refusal = Refusal { member, code, explanation: shortened(explanation) };
        if Refusals::add(&mut past.refusals, &refusal, now.monotonic_ms) {
            self.push(group_id, Report::Refused(refusal));
        }
    }

    pub(super) fn refusals(&self, group_id: &str) -> Option<&Refusals> {
        self.groups.get(group_id)?.refusals.as_ref()
    }

    pub(super) fn rebalance_mut(&mut self, group_id: &str) -> Option<&mut Rebalance> {
        self.groups.get_mut(group_id)?.rebalance.as_mut()
    }

    /// The rebalance in progress has got further, through `member` or through a timer.
    pub fn progress(&mut self, group_id: &str, member: Option<Participant>, now: Now) {
        let Some(rebalance) = self.rebalance_mut(group_id) else { return };
        let wait_ms = now.monotonic_ms.saturating_sub(rebalance.last_progress_ms);
        rebalance.last_progress_ms = now.monotonic_ms;
        if let Some(member) = member
            && wait_ms >= rebalance.slowest.as_ref().map_or(NOTABLE_WAIT_MS, |(_, longest_ms)| *longest_ms)
        {
            rebalance.slowest = Some((member, wait_ms));
        }
    }

    /// Ends the rebalance in progress, if there is one.
    pub fn finish(&mut self, group_id: &str, is_classic: bool, epoch: i32, members: usize, now: Now) {
        let Some(past) = self.groups.get_mut(group_id) else { return };
        let Some(rebalance) = past.rebalance.take().map(Box::new) else { return };
        past.reported.clear();
        let duration_ms = now.monotonic_ms.saturating_sub(rebalance.began_ms);
        self.push(group_id, Report::Rebalanced { rebalance, duration_ms, is_classic, epoch, members });
    }

    pub fn rebalancing_since_ms(&self, group_id: &str) -> Option<u64> {
        Some(self.groups.get(group_id)?.rebalance.as_ref()?.began_ms)
    }

    pub fn group_ids(&self) -> impl Iterator<Item = &String> {
        self.groups.keys()
    }

    /// The client that disturbs the group most, if it still does so too often. The group has `members` now.
    pub fn repetition(&self, group_id: &str, members: usize, now: Now) -> Option<Repetition> {
        let clients = self.groups.get(group_id)?.clients.iter();
        clients.filter_map(|client| client.repetition(members, now.monotonic_ms)).max_by_key(|found| found.count)
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        let reports = std::mem::take(&mut self.untaken).into_iter();
        reports.map(|(group_id, report)| Event::from(report).with_group(&group_id)).collect()
    }

    /// Returns the cause with what the client's past adds to it.
    fn change(&mut self, group_id: &str, mut cause: Cause, now: Now) -> Cause {
        if let Some(member) = &cause.member {
            cause.reason = self.past(group_id, now).follow(member, cause.reason, now.monotonic_ms);
        }
        self.report(group_id, cause.reason.name(), Report::Changed(cause.clone()), now);
        cause
    }

    fn report(&mut self, group_id: &str, reason: &'static str, report: Report, now: Now) {
        let past = self.past(group_id, now);
        if past.reported.is_empty() || now.monotonic_ms >= past.reported_since_ms + MINUTE_MS {
            (past.reported, past.reported_since_ms) = (BTreeMap::new(), now.monotonic_ms);
        }
        let count = past.reported.entry(reason).or_default();
        *count += 1;
        if *count <= EVENTS_PER_REASON {
            self.push(group_id, report);
        }
    }

    fn push(&mut self, group_id: &str, report: Report) {
        if self.untaken.len() < MAX_UNTAKEN {
            self.untaken.push((group_id.to_owned(), report));
        }
    }

    fn past(&mut self, group_id: &str, now: Now) -> &mut Past {
        let now_ms = now.monotonic_ms;
        let is_full = self.groups.len() > MAX_GROUPS.max(2 * self.swept_len);
        if is_full || now_ms >= self.next_sweep_ms {
            let is_recent = |past: &Past| !is_full && now_ms < past.changed_ms + WINDOW_MS;
            self.groups.retain(|_, past| past.rebalance.is_some() || is_recent(past));
            (self.next_sweep_ms, self.swept_len) = (now_ms + QUIET_MS, if is_full { self.groups.len() } else { 0 });
        }
        let past = self.groups.entry(group_id.to_owned()).or_default();
        past.changed_ms = now_ms;
        past
    }
}

impl Past {
    /// Adds a change to its client's past. Returns the reason, which is more precise for a client that returns.
    fn follow(&mut self, member: &Participant, mut reason: Reason, now_ms: u64) -> Reason {
        let found = self.clients.iter().rposition(|client| match reason {
            Reason::Joined => client.left_ms.is_some() && client.member.is_same_client(member),
            Reason::Replaced => client.member.is_same_client(member),
            _ => client.left_ms.is_none() && client.member.member_id == member.member_id,
        });
        let new = || Client { member: member.clone(), joined_ms: None, left_ms: None, disturbances: VecDeque::new() };
        let mut client = found.and_then(|index| self.clients.remove(index)).unwrap_or_else(new);
        match reason {
            Reason::Joined => {
                reason = client.explain_return(now_ms).unwrap_or(Reason::Joined);
                (client.joined_ms, client.left_ms) = (Some(now_ms), None);
            }
            // Cooperative members do so at each step of a deployment.
            Reason::Rejoined(_) => {}
            _ => {
                client.left_ms = (reason.is_timeout() || matches!(reason, Reason::Left(_))).then_some(now_ms);
                client.disturbances.push_back((now_ms, reason.clone()));
                client.disturbances.drain(..client.disturbances.len().saturating_sub(REPEATED_CHANGES));
            }
        }
        client.member = member.clone();
        self.clients.push_back(client);
        if self.clients.len() > MAX_CLIENTS_PER_GROUP {
            let least = self.clients.iter().enumerate().min_by_key(|(_, client)| client.recent(now_ms).count());
            self.clients.remove(least.map_or(0, |(index, _)| index));
        }
        reason
    }
}

impl Client {
    /// A member that left sooner than its `max.poll.interval.ms` after it joined has not exceeded it.
    fn explain_return(&mut self, now_ms: u64) -> Option<Reason> {
        let (left_ms, last) = self.disturbances.back_mut().filter(|(_, reason)| *reason == Reason::Left(None))?;
        let away_ms = now_ms.saturating_sub(*left_ms);
        let max_poll_interval_ms = self.member.rebalance_timeout_ms;
        let interval_ms = u64::try_from(max_poll_interval_ms).ok().filter(|ms| *ms > 0)?;
        if away_ms >= QUIET_MS || self.joined_ms.is_some_and(|joined_ms| *left_ms < joined_ms + interval_ms) {
            return None;
        }
        *last = Reason::Returned { away_ms, max_poll_interval_ms };
        Some(last.clone())
    }

    fn recent(&self, now_ms: u64) -> impl Iterator<Item = &(u64, Reason)> {
        self.disturbances.iter().filter(move |(at_ms, _)| now_ms < at_ms + WINDOW_MS)
    }

    fn repetition(&self, members: usize, now_ms: u64) -> Option<Repetition> {
        let recent = Vec::from_iter(self.recent(now_ms));
        let is_involuntary = |reason: &Reason| reason.is_timeout() || matches!(reason, Reason::Returned { .. });
        let timeouts = recent.iter().filter(|(_, reason)| is_involuntary(reason)).count();
        // A job that runs alone every minute disturbs nobody.
        let has_peers = members > usize::from(self.left_ms.is_none());
        let is_repeated = timeouts >= REPEATED_TIMEOUTS || (has_peers && recent.len() >= REPEATED_CHANGES);
        if !is_repeated || now_ms >= recent.last()?.0 + QUIET_MS {
            return None;
        }
        let frequency = |reason: &Reason| recent.iter().filter(|(_, other)| other.name() == reason.name()).count();
        let (_, reason) = recent.iter().max_by_key(|(_, reason)| frequency(reason))?;
        let cause = Cause { member: Some(self.member.clone()), reason: reason.clone() };
        Some(Repetition { cause, count: recent.len(), within_ms: now_ms.saturating_sub(recent.first()?.0) })
    }
}

impl Repetition {
    /// The most frequent reason, as in the details of events.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        self.cause.reason.name()
    }
}

impl fmt::Display for Repetition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, count, within_ms } = self;
        write!(
            formatter,
            "one client has disturbed it {count} times in {}, mostly like this: {cause}",
            Span(*within_ms)
        )
    }
}
