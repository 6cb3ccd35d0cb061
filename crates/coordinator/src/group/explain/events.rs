//! The events of groups, and their wording.

use std::collections::BTreeMap;
use std::fmt;

use vltava_types::ErrorCode;
use vltava_types::event::{Category, Event, EventKind};

use crate::group::Caller;

const CHANGED: EventKind = EventKind::info("group-changed", Category::Group);
const STALLED: EventKind = EventKind::warning("group-member-stalled", Category::Group);
const REBALANCED: EventKind = EventKind::info("group-rebalanced", Category::Group);
const REFUSED: EventKind = EventKind::warning("group-member-refused", Category::Group);

/// The longest text of a client that is kept.
const MAX_TEXT_CHARS: usize = 255;

/// Messages show this much of the end of a member id. The details have all of it.
const SHOWN_ID_CHARS: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// A cause of a rebalance, or a static member's replacement without one.
    Changed(Cause),
    /// `epoch` is the generation of a classic group.
    Rebalanced {
        rebalance: Box<Rebalance>,
        duration_ms: u64,
        is_classic: bool,
        epoch: i32,
        members: usize,
    },
    Refused(Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub member: Participant,
    pub code: ErrorCode,
    pub explanation: String,
}

/// What is known of a rebalance so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rebalance {
    pub began_ms: u64,
    pub first: Cause,
    /// All causes, by [`Reason::name`].
    pub causes: BTreeMap<&'static str, usize>,
    pub last_progress_ms: u64,
    /// The member that ended the longest time without progress, and that time.
    pub slowest: Option<(Participant, u64)>,
    /// The member last found to be unsettled. The next search starts there, so each member is visited about once.
    pub last_unsettled: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub member: Option<Participant>,
    pub reason: Reason,
}

/// A member, or a client that wants to be one. What is unknown is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Participant {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// A consumer sends its `max.poll.interval.ms`. Zero in a share group.
    pub rebalance_timeout_ms: i32,
}

/// The texts are the client's own reasons (KIP-800).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) enum Reason {
    Joined,
    /// A client that left without a reason is back. Only Java's classic consumer says that it was too slow.
    Returned {
        away_ms: u64,
        max_poll_interval_ms: i32,
    },
    Left(Option<String>),
    PollTimeout {
        max_poll_interval_ms: i32,
    },
    SessionTimeout {
        timeout_ms: i32,
    },
    /// `step` is what the member has failed to do.
    RebalanceTimeout {
        step: &'static str,
        timeout_ms: i32,
    },
    Resubscribed,
    Rejoined(Option<String>),
    Replaced,
    TopicsChanged,
    CoordinatorMoved,
    Other(&'static str),
}

impl Participant {
    pub fn new(member_id: &str, instance_id: Option<&str>, client_id: &str, host: &str, timeout_ms: i32) -> Self {
        Self {
            member_id: shortened(member_id),
            instance_id: instance_id.map(shortened),
            client_id: shortened(client_id),
            host: shortened(host.trim_start_matches('/')),
            rebalance_timeout_ms: timeout_ms,
        }
    }

    pub fn calling(caller: &Caller, member_id: &str, instance_id: Option<&str>, timeout_ms: i32) -> Self {
        Self::new(member_id, instance_id, &caller.client_id, &caller.client_host, timeout_ms)
    }

    /// Whether both may be the same application instance, under any member id. Java numbers each new consumer.
    pub(super) fn is_same_client(&self, other: &Self) -> bool {
        let [own_stem, other_stem] =
            [self, other].map(|it| it.client_id.trim_end_matches(|it: char| it.is_ascii_digit()));
        self.instance_id == other.instance_id
            && (self.instance_id.is_some() || (own_stem == other_stem && self.host == other.host))
    }

    fn add_to(&self, event: Event) -> Event {
        let event = self.instance_id.iter().fold(event, |event, id| event.with_detail("instance_id", id));
        let event = event.with_detail("member_id", &self.member_id).with_detail("client_id", &self.client_id);
        event.with_detail("host", &self.host)
    }
}

impl Reason {
    pub fn of_leave(given: Option<&str>, member: &Participant) -> Self {
        match given.filter(|text| !text.is_empty()) {
            Some(text) if text.contains("poll timeout has expired") => {
                Self::PollTimeout { max_poll_interval_ms: member.rebalance_timeout_ms }
            }
            given => Self::Left(given.map(shortened)),
        }
    }

    pub fn of_rejoin(given: Option<&str>) -> Self {
        Self::Rejoined(given.filter(|text| !text.is_empty()).map(shortened))
    }

    /// Scripts use it, so it never changes.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Returned { .. } => "returned",
            Self::Left(_) => "left",
            Self::PollTimeout { .. } => "poll-timeout",
            Self::SessionTimeout { .. } => "session-timeout",
            Self::RebalanceTimeout { .. } => "rebalance-timeout",
            Self::Resubscribed => "subscription-changed",
            Self::Rejoined(_) => "rejoined",
            Self::Replaced => "replaced",
            Self::TopicsChanged => "topics-changed",
            Self::CoordinatorMoved => "coordinator-moved",
            Self::Other(_) => "other",
        }
    }

    /// Whether the member is gone, although it did not mean to leave.
    pub(super) const fn is_timeout(&self) -> bool {
        matches!(self, Self::PollTimeout { .. } | Self::SessionTimeout { .. } | Self::RebalanceTimeout { .. })
    }
}

impl From<Report> for Event {
    fn from(report: Report) -> Self {
        match report {
            Report::Changed(cause) => {
                // Sessions also end in a healthy deployment: Kafka Streams and static members stop without leaving.
                let is_stall = matches!(cause.reason, Reason::PollTimeout { .. } | Reason::RebalanceTimeout { .. });
                cause.add_to(Self::new(if is_stall { STALLED } else { CHANGED }, cause.to_string()))
            }
            Report::Rebalanced { rebalance, duration_ms, is_classic, epoch, members } => {
                let Rebalance { first, causes, slowest, .. } = *rebalance;
                let unit = if is_classic { "generation" } else { "epoch" };
                let noun = if members == 1 { "member" } else { "members" };
                let causes =
                    Vec::from_iter(causes.iter().map(|(reason, count)| format!("{count} {reason}"))).join(", ");
                let duration = Span(duration_ms);
                let mut message =
                    format!("rebalanced in {duration} to {unit} {epoch} with {members} {noun}; causes: {causes}");
                if let Some((member, wait_ms)) = &slowest {
                    message += &format!("; waited {} for {member}", Span(*wait_ms));
                }
                let event = first.add_to(Self::new(REBALANCED, message)).with_detail("duration_ms", duration_ms);
                let event = event.with_detail(unit, epoch).with_detail("members", members);
                slowest.iter().fold(event, |event, (member, _)| event.with_detail("waited_for", &member.member_id))
            }
            Report::Refused(refusal) => {
                let event = Self::new(REFUSED, format!("refused {refusal}"));
                refusal.member.add_to(event).with_detail("error", refusal.code)
            }
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} with {}: {}", self.member, self.code, self.explanation.trim_end_matches('.'))
    }
}

impl Cause {
    fn add_to(&self, event: Event) -> Event {
        self.member.iter().fold(event.with_detail("reason", self.reason.name()), |event, member| member.add_to(event))
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.member {
            Some(member) => write!(formatter, "{member} {}", self.reason),
            None => write!(formatter, "{}", self.reason),
        }
    }
}

impl fmt::Display for Participant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut facts = Vec::from_iter(self.instance_id.iter().map(|id| format!("instance {id}")));
        let member = match self.member_id.char_indices().nth_back(SHOWN_ID_CHARS - 1) {
            Some((start, _)) if start > SHOWN_ID_CHARS => {
                Some(format!("member ...{}", self.member_id.split_at(start).1))
            }
            _ => (!self.member_id.is_empty()).then(|| format!("member {}", self.member_id)),
        };
        if self.client_id.is_empty() {
            formatter.write_str(member.as_deref().unwrap_or("a client"))?;
        } else {
            write!(formatter, "client {}", self.client_id)?;
            facts.extend(member);
        }
        if !self.host.is_empty() {
            write!(formatter, " at {}", self.host)?;
        }
        if facts.is_empty() { Ok(()) } else { write!(formatter, " ({})", facts.join(", ")) }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined => formatter.write_str("joined"),
            Self::Returned { away_ms, max_poll_interval_ms } => write!(
                formatter,
                "joined {} after it had left: it has restarted, or exceeded its max.poll.interval.ms of \
                 {max_poll_interval_ms}",
                Span(*away_ms)
            ),
            Self::Left(None) => formatter.write_str("left"),
            Self::Left(Some(reason)) => write!(formatter, "left, saying \"{reason}\""),
            Self::PollTimeout { max_poll_interval_ms } => {
                write!(formatter, "left because it exceeded its max.poll.interval.ms of {max_poll_interval_ms}")
            }
            Self::SessionTimeout { timeout_ms } => {
                write!(formatter, "sent no heartbeat within its session timeout of {}", Span::of(*timeout_ms))
            }
            Self::RebalanceTimeout { step, timeout_ms } => {
                let timeout = Span::of(*timeout_ms);
                write!(formatter, "did not {step} within the rebalance timeout of {timeout} (max.poll.interval.ms in a consumer)")
            }
            Self::Resubscribed => formatter.write_str("changed its subscription"),
            Self::Rejoined(None) => formatter.write_str(
                "asked for a rebalance, as after a change of topic metadata or of connectors, or a cooperative revocation",
            ),
            Self::Rejoined(Some(reason)) => write!(formatter, "asked for a rebalance, saying \"{reason}\""),
            Self::Replaced => formatter.write_str("replaced the earlier member with its instance id"),
            Self::TopicsChanged => formatter.write_str("topic metadata or settings of the assignment changed"),
            Self::CoordinatorMoved => formatter.write_str("the coordinator moved during a rebalance"),
            Self::Other(reason) => formatter.write_str(reason),
        }
    }
}

/// A number of milliseconds, shown as seconds.
pub(super) struct Span(pub u64);

impl Span {
    pub fn of(timeout_ms: i32) -> Self {
        Self(u64::try_from(timeout_ms).unwrap_or(0))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0 / 1000, self.0 % 1000 / 100) {
            (seconds @ 10.., _) | (seconds, 0) => write!(formatter, "{seconds} s"),
            (seconds, tenths) => write!(formatter, "{seconds}.{tenths} s"),
        }
    }
}

pub(super) fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::Participant;

    #[test]
    fn the_numbered_consumers_of_one_host_are_one_client() {
        let client = |client_id, host| Participant::new("member", None, client_id, host, 0);
        let first = client("consumer-billing-1", "a");
        assert!(first.is_same_client(&client("consumer-billing-40", "a")));
        assert!(!first.is_same_client(&client("consumer-billing-1", "b")));
        assert!(!first.is_same_client(&client("consumer-mailer-1", "a")));
    }
}
