//! Decides when a client's failures are trouble that goes on, and words it. The time is an argument.
//!
//! One failure is a mistake, and a short burst is a restart. Trouble begins when failures repeat for some time, and ends
//! after a [`QUIET_PERIOD`]. Both are events, and the doctor reports the time between them.
//!
//! Any client, scanner or health check can cause trouble, so it is never a warning: the cluster is healthy all the same.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use vltava_acl::{Resource, ResourceType};
use vltava_admin_messages::reports::Problem;
use vltava_security::Principal;
use vltava_types::event::{Category, Event, EventKind};

use super::{client_name, printable};

const QUIET_PERIOD: Duration = Duration::from_secs(60);

/// The most troubles of one kind. Further ones are only counted.
const MAX_TROUBLES: usize = 500;

/// The most troubles of one kind at one address. Further ones count for the address as a whole.
const MAX_PER_ADDRESS: usize = 16;

/// The doctor names this many troubles of each kind.
const MAX_NAMED: usize = 3;

const ENDED: EventKind = EventKind::info("client-trouble-ended", Category::Client);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    FailedLogin,
    FailedHandshake,
    TlsOnPlaintext,
    Refused,
    Closed(Closure),
    Unreachable,
    Denied,
    RejectedRecords,
    MissingTopic,
    ConnectionLeak,
    ProducerIdLeak,
    Throttled,
}

/// Why the broker has closed a connection. Each reason has its own remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Closure {
    TooOld,
    Unsupported,
    Malformed,
    TooLarge,
    /// A write with `acks=0` has failed.
    FailedWrite,
    /// The connection held memory that others needed.
    Slow,
    SessionExpired,
    /// A new connection needed the slot of an idle one.
    Replaced,
    BrokerFault,
}

/// What fails, and for whom.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Trouble {
    pub(super) kind: Kind,
    pub(super) address: IpAddr,
    user: Option<String>,
    client: Option<String>,
    subject: Option<(Subject, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Topic,
    Group,
    TransactionalId,
}

#[derive(Debug, Default)]
pub(super) struct Troubles {
    by_kind: BTreeMap<Kind, BTreeMap<Trouble, Episode>>,
    /// When a kind last exceeded [`MAX_TROUBLES`].
    overflowed: BTreeMap<Kind, Instant>,
}

#[derive(Debug)]
struct Episode {
    first: Instant,
    last: Instant,
    count: u64,
    cause: String,
    has_begun: bool,
}

/// When failures of a kind become trouble, and how it is worded.
struct Rule {
    event: EventKind,
    min_count: u64,
    min_seconds: u64,
    /// Completes a sentence whose subject is the client.
    what: &'static str,
    fix: &'static str,
}

impl Kind {
    const fn rule(self) -> Rule {
        const fn rule(name: &'static str, from: (u64, u64), what: &'static str, fix: &'static str) -> Rule {
            Rule { event: EventKind::info(name, Category::Client), min_count: from.0, min_seconds: from.1, what, fix }
        }
        match self {
            Self::FailedLogin => rule(
                "client-login-failing",
                (5, 10),
                "keeps failing to log in",
                "Correct the client's credentials, sasl.mechanism or security.protocol, or stop it.",
            ),
            Self::FailedHandshake => rule(
                "client-handshake-failing",
                (5, 10),
                "keeps failing the handshake of a TLS listener",
                "Check the client's security.protocol, port, trust store and certificate.",
            ),
            Self::TlsOnPlaintext => rule(
                "client-tls-on-plaintext",
                (5, 10),
                "keeps starting TLS handshakes",
                "Correct the client's security.protocol, or give it the port of a TLS listener.",
            ),
            Self::Refused => rule(
                "client-connections-refused",
                (5, 10),
                "keeps having its connections refused",
                "`vltava clients` shows who holds or opens the connections. Restart that client, or raise the limit.",
            ),
            Self::Closed(closure) => {
                rule("client-connections-closed", (5, 10), "keeps having its connections closed", closure.fix())
            }
            Self::Unreachable => rule(
                "client-cannot-reach-broker",
                (5, 10),
                "keeps bootstrapping, and never connects to the advertised address",
                "Set advertised.listeners to an address that this client can reach, and restart the broker.",
            ),
            Self::Denied => rule(
                "client-denied",
                (5, 10),
                "keeps being denied by ACLs",
                "`vltava acls explain` shows which rule decides. Allow the operation, or stop the client.",
            ),
            Self::RejectedRecords => rule(
                "client-records-rejected",
                (5, 10),
                "keeps sending records that are rejected",
                "Correct the producer, or change the topic's config that it violates, such as max.message.bytes.",
            ),
            Self::MissingTopic => rule(
                "client-topic-missing",
                (5, 20),
                "keeps asking for a topic that does not exist",
                "Correct the name in the client, or create the topic with `vltava topics create`.",
            ),
            Self::ConnectionLeak => rule(
                "client-leaks-connections",
                (4, 30),
                "seems to leak connections",
                "Make the application close or reuse its Kafka clients. A restart frees the connections.",
            ),
            Self::ProducerIdLeak => rule(
                "client-leaks-producer-ids",
                (30, 15),
                "keeps creating producers",
                "Make the application reuse one producer. Brokers keep the state of each for producer.id.expiration.ms.",
            ),
            Self::Throttled => rule(
                "client-throttled",
                (3, 15),
                "stays throttled",
                "If it should be faster, find its quota with `vltava quotas list`, and raise it.",
            ),
        }
    }
}

impl Closure {
    const fn fix(self) -> &'static str {
        match self {
            Self::TooOld => {
                "The client is too old, as it is for Kafka 4. Upgrade it, or set the Kafka version that it assumes to \
                 2.1.0 or later: kafka_version in Telegraf, Version in Sarama."
            }
            Self::Unsupported => {
                "If the client is set to a fixed Kafka version, lower that, or let it ask the broker for its versions."
            }
            Self::Malformed => {
                "Check the client's port and security.protocol, or upgrade it. A health check should only connect, or \
                 use the HTTP listener."
            }
            Self::TooLarge => "Make the client send smaller requests, as with max.request.size, or raise the limit.",
            Self::FailedWrite => {
                "These records are lost, and a close is the only error that acks=0 allows. Remove the cause, and set \
                 acks=all so that the producer sees its errors."
            }
            Self::Slow => {
                "Check the client's network and whether it hangs, lower its fetch.max.bytes or max.request.size, or \
                 give the broker more memory (vltava.memory.bytes)."
            }
            Self::SessionExpired => {
                "Upgrade to a client that re-authenticates (KIP-368), or raise connections.max.reauth.ms and the \
                 lifetime of its tokens."
            }
            Self::Replaced => {
                "The broker is at its limit of connections. `vltava clients` shows who holds them. Restart that \
                 client, or raise the limit."
            }
            Self::BrokerFault => "This is a bug in Vltava. Report it with the broker's log.",
        }
    }
}

impl Trouble {
    pub(crate) const fn new(kind: Kind, address: IpAddr) -> Self {
        Self { kind, address, user: None, client: None, subject: None }
    }

    pub(crate) fn of(self, principal: &Principal, client_id: Option<&str>) -> Self {
        let client = client_id.filter(|id| !id.is_empty()).map(|id| printable(&client_name(id)));
        Self { client, ..self.of_user((*principal != Principal::anonymous()).then(|| principal.name())) }
    }

    pub(crate) fn of_user(self, user: Option<&str>) -> Self {
        Self { user: user.map(printable), ..self }
    }

    pub(crate) fn with_topic(self, topic: &str) -> Self {
        self.with_resource(Resource::topic(topic))
    }

    pub(super) fn with_resource(self, resource: Resource<'_>) -> Self {
        let subject = match resource.resource_type {
            ResourceType::Topic => Subject::Topic,
            ResourceType::Group => Subject::Group,
            ResourceType::TransactionalId => Subject::TransactionalId,
            ResourceType::Cluster | ResourceType::User | ResourceType::DelegationToken => return self,
        };
        Self { subject: Some((subject, printable(resource.name))), ..self }
    }

    fn who(&self) -> String {
        let client = self.client.as_ref().map_or_else(|| "a client".to_owned(), |name| format!("client \"{name}\""));
        let user = self.user.as_ref().map(|user| format!(" of user \"{user}\"")).unwrap_or_default();
        format!("{client}{user} at {}", self.address)
    }

    fn event(&self, kind: EventKind, message: String, episode: &Episode) -> Event {
        let mut event =
            Event::new(kind, message).with_detail("address", self.address).with_detail("count", episode.count);
        for (name, value) in [("user", &self.user), ("client_id", &self.client)] {
            event.details.extend(value.clone().map(|value| (name, value)));
        }
        match &self.subject {
            Some((Subject::Topic, name)) => event.with_topic(name, []),
            Some((Subject::Group, name)) => event.with_group(name),
            Some((Subject::TransactionalId, name)) => event.with_transactional_id(name),
            None => event,
        }
    }
}

impl Episode {
    fn seconds(&self) -> u64 {
        (self.last - self.first).as_secs()
    }

    fn is_over(&self, now: Instant) -> bool {
        now - self.last >= QUIET_PERIOD
    }
}

impl Troubles {
    /// Returns an event if the trouble begins now.
    pub fn note(&mut self, mut trouble: Trouble, count: u64, cause: &str, now: Instant) -> Option<Event> {
        let kind = trouble.kind;
        let rule = trouble.kind.rule();
        let episodes = self.by_kind.entry(kind).or_default();
        if !episodes.contains_key(&trouble) {
            let whole_address = Trouble::new(kind, trouble.address);
            let neighbors = episodes.range(&whole_address..).take_while(|(it, _)| it.address == trouble.address);
            if neighbors.count() >= MAX_PER_ADDRESS {
                trouble = whole_address;
            }
        }
        if episodes.len() >= MAX_TROUBLES && !episodes.contains_key(&trouble) {
            self.overflowed.insert(kind, now);
            return None;
        }
        let new = || Episode { first: now, last: now, count: 0, cause: String::new(), has_begun: false };
        let episode = episodes.entry(trouble.clone()).or_insert_with(new);
        (episode.last, episode.count, episode.cause) = (now, episode.count + count, printable(cause));
        if episode.has_begun || episode.count < rule.min_count || episode.seconds() < rule.min_seconds {
            return None;
        }
        episode.has_begun = true;
        Some(trouble.event(rule.event, format!("{} {}: {}", trouble.who(), rule.what, episode.cause), episode))
    }

    /// Forgets what is over, and returns an event for each trouble that has ended.
    pub fn expire(&mut self, now: Instant, topic_exists: impl Fn(&str) -> bool) -> Vec<Event> {
        let is_over = |trouble: &Trouble, episode: &mut Episode| {
            episode.is_over(now)
                || (trouble.kind == Kind::MissingTopic
                    && trouble.subject.as_ref().is_some_and(|(_, name)| topic_exists(name)))
        };
        let mut events = vec![];
        for episodes in self.by_kind.values_mut() {
            for (trouble, episode) in episodes.extract_if(.., &is_over).filter(|(_, episode)| episode.has_begun) {
                let name = trouble.kind.rule().event.name;
                let seconds = episode.seconds();
                let message = format!("{name} has ended for {}, after {seconds} s", trouble.who());
                events.push(trouble.event(ENDED, message, &episode).with_detail("trouble", name));
            }
        }
        events
    }

    /// The doctor shows these as notes. They name no topic or group, which its user may not be allowed to describe.
    pub fn notes(&self, now: Instant) -> Vec<Problem> {
        let mut problems = vec![];
        for (kind, episodes) in &self.by_kind {
            let Rule { what, fix, .. } = kind.rule();
            let mut ongoing = Vec::from_iter(episodes.iter().filter(|(_, it)| it.has_begun && !it.is_over(now)));
            ongoing.sort_by_key(|(_, episode)| std::cmp::Reverse(episode.count));
            problems.extend(ongoing.iter().take(MAX_NAMED).map(|(trouble, episode)| {
                let text =
                    format!("has seen for {} s that {} {what}: {}", episode.seconds(), trouble.who(), episode.cause);
                let hint =
                    trouble.subject.as_ref().map_or("", |_| " `vltava events --kind client` names the resource.");
                Problem::warning(text, format!("{fix}{hint}"))
            }));
            let has_overflowed = self.overflowed.get(kind).is_some_and(|at| now - *at < QUIET_PERIOD);
            let more = match ongoing.len().saturating_sub(MAX_NAMED) {
                _ if has_overflowed => format!("more than {MAX_TROUBLES} cases"),
                0 => continue,
                count => format!("{count} more cases"),
            };
            problems.push(Problem::warning(format!("has {more} of a client that {what}"), "See `vltava events`."));
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn trouble(kind: Kind, user: &str) -> Trouble {
        Trouble::new(kind, IpAddr::from([10, 0, 0, 1])).of_user(Some(user))
    }

    /// Notes a failure at each of these seconds. Returns the events' messages, and the doctor's problems at the end.
    fn check(kind: Kind, seconds: impl IntoIterator<Item = u32>) -> (Vec<String>, Vec<String>) {
        let mut troubles = Troubles::default();
        let start = Instant::now();
        let mut events = vec![];
        let mut now = start;
        for second in seconds {
            now = start + second * SECOND;
            events.extend(troubles.expire(now, |_| false));
            events.extend(troubles.note(trouble(kind, "bob\n"), 1, "why", now));
        }
        let problems = troubles.notes(now).into_iter().map(|problem| problem.text);
        (events.into_iter().map(|event| event.message).collect(), problems.collect())
    }

    #[test]
    fn a_burst_and_rare_failures_are_no_trouble() {
        assert_eq!(check(Kind::FailedLogin, [1; 100]), (vec![], vec![]));
        assert_eq!(check(Kind::FailedLogin, (0..100).map(|number| number * 61)), (vec![], vec![]));
    }

    #[test]
    fn repeated_failures_are_one_event_and_a_problem_until_they_stop() {
        let who = r#"a client of user "bob\n" at 10.0.0.1"#;
        let (events, problems) = check(Kind::FailedLogin, 0..=30);
        assert_eq!(events, [format!("{who} keeps failing to log in: why")]);
        assert_eq!(problems, [format!("has seen for 30 s that {who} keeps failing to log in: why")]);
        let (events, problems) = check(Kind::FailedLogin, (0..=30).chain([90]));
        assert_eq!(events[1..], [format!("client-login-failing has ended for {who}, after 30 s")]);
        assert!(problems.is_empty());
    }

    #[test]
    fn invented_names_count_for_their_address() {
        let mut troubles = Troubles::default();
        let start = Instant::now();
        for second in 0..1000 {
            troubles.note(trouble(Kind::FailedLogin, &second.to_string()), 1, "why", start + second * SECOND);
        }
        assert_eq!(troubles.by_kind[&Kind::FailedLogin].len(), MAX_PER_ADDRESS + 1);
        assert!(troubles.notes(start + 1000 * SECOND)[0].text.contains("a client at 10.0.0.1 keeps failing"));
    }
}
