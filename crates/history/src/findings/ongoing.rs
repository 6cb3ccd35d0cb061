//! Follows findings from round to round: their beginning and their end are events, and the doctor reports the time between.

use std::collections::{BTreeMap, BTreeSet};

use vltava_admin_messages::events::{printable, rounded_duration};
use vltava_admin_messages::reports::Problem;
use vltava_types::event::{Category, Event, EventKind};
use vltava_types::{BrokerId, PartitionIndex};

use super::{Finding, WRITER};
use crate::Subject;

const ENDED: EventKind = EventKind::info("finding-ended", Category::Cluster);

/// A finding ends after this many rounds without it.
const QUIET_ROUNDS: u32 = 3;

/// The most findings of one kind. Further ones wait until others end.
const MAX_FINDINGS: usize = 100;

/// The doctor names this many findings of each kind.
const MAX_NAMED: usize = 5;

#[derive(Debug, Default)]
pub struct Ongoing {
    by_kind: BTreeMap<&'static str, BTreeMap<Subject, Episode>>,
    /// The kinds that exceeded [`MAX_FINDINGS`] in the last round.
    overflowed: BTreeSet<&'static str>,
}

#[derive(Debug)]
struct Episode {
    finding: Finding,
    first_ms: i64,
    last_ms: i64,
    quiet_rounds: u32,
}

impl Ongoing {
    /// Takes the findings of a round, and returns an event for each that begins or has ended.
    pub fn update(&mut self, findings: Vec<Finding>, now_ms: i64) -> Vec<Event> {
        let mut events = vec![];
        self.overflowed.clear();
        self.by_kind.values_mut().flat_map(BTreeMap::values_mut).for_each(|episode| episode.quiet_rounds += 1);
        for finding in findings {
            let episodes = self.by_kind.entry(finding.kind.name).or_default();
            let first_ms = match episodes.get(&finding.subject) {
                Some(episode) => episode.first_ms,
                None if episodes.len() >= MAX_FINDINGS => {
                    self.overflowed.insert(finding.kind.name);
                    continue;
                }
                None => {
                    events.push(beginning(&finding));
                    now_ms
                }
            };
            episodes.insert(finding.subject.clone(), Episode { finding, first_ms, last_ms: now_ms, quiet_rounds: 0 });
        }
        for episodes in self.by_kind.values_mut() {
            let ended = episodes.extract_if(.., |_, episode| episode.quiet_rounds >= QUIET_ROUNDS);
            events.extend(ended.map(|(_, episode)| end(&episode)));
        }
        events
    }

    /// Drops the other findings without an event. It is for those that this node can no longer observe.
    pub fn retain(&mut self, is_kept: impl Fn(&Finding) -> bool) {
        for episodes in self.by_kind.values_mut() {
            episodes.retain(|_, episode| is_kept(&episode.finding));
        }
    }

    /// The doctor's warnings, or its notes. A finding whose names the user may not see is only counted.
    pub fn problems(&self, is_warning: bool, may_describe: impl Fn(&Subject) -> bool) -> Vec<Problem> {
        let mut problems = vec![];
        for (kind, episodes) in &self.by_kind {
            let findings = episodes.values().map(|episode| &episode.finding);
            let (visible, hidden): (Vec<_>, Vec<_>) = findings
                .filter(|finding| finding.kind.is_warning == is_warning)
                .partition(|finding| may_describe(&finding.subject) && finding.also_names.iter().all(&may_describe));
            for finding in visible.iter().take(MAX_NAMED) {
                let text = printable(&format!("reports that {}", finding.text));
                problems.push(Problem {
                    commands: finding.commands.clone(),
                    shared_cause: finding.shared_cause.clone(),
                    ..Problem::warning(text, printable(&finding.fix))
                });
            }
            let fix = format!("See `vltava events --kind {kind}`.");
            if visible.len() > MAX_NAMED {
                let at_least = if self.overflowed.contains(kind) { "at least " } else { "" };
                let text = format!("has {at_least}{} more of the finding {kind}", visible.len() - MAX_NAMED);
                problems.push(Problem::warning(text, &fix));
            }
            if !hidden.is_empty() {
                let text =
                    format!("has {} of the finding {kind}, about groups or topics that are not shown", hidden.len());
                problems.push(Problem::warning(text, format!("{fix} It needs Describe on the group and the topic.")));
            }
        }
        problems
    }
}

fn beginning(finding: &Finding) -> Event {
    let mut event = about(&finding.subject, finding.kind, finding.event_text.as_ref().unwrap_or(&finding.text).clone());
    event.details.extend(finding.details.iter().cloned());
    event.transactional_id.clone_from(&finding.transactional_id);
    if finding.also_names.is_empty() { event.with_detail("fix", &finding.fix) } else { event }
}

fn end(episode: &Episode) -> Event {
    let Finding { kind, subject, .. } = &episode.finding;
    let duration = rounded_duration((episode.last_ms - episode.first_ms + crate::INTERVAL_MS).max(0) as u64);
    let client = subject.client.as_ref().map(|client| format!(" for {client}")).unwrap_or_default();
    let mut ended = ENDED;
    ended.category = kind.category;
    let message = if episode.finding.is_summary {
        format!("{} has ended: {}", kind.name, episode.finding.text)
    } else {
        format!("{} has ended{client}, after {duration}", kind.name)
    };
    let mut event = about(subject, ended, message).with_detail("finding", kind.name);
    event.details.extend(subject.client.iter().map(|client| (WRITER, client.to_string())));
    event
}

fn about(subject: &Subject, kind: EventKind, message: String) -> Event {
    let mut event = Event::new(kind, message).with_brokers(subject.node.map(BrokerId));
    event.group.clone_from(&subject.group);
    match &subject.topic {
        Some(topic) => event.with_topic(topic, subject.partition.map(PartitionIndex)),
        None => event,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(group: &str) -> Finding {
        let mut kind = ENDED;
        kind.name = "tested";
        Finding::new(kind, Subject::group(group), format!("{group} is stuck"), "Skip it.")
    }

    #[test]
    fn a_finding_that_flickers_begins_and_ends_once() {
        let mut ongoing = Ongoing::default();
        let mut messages = vec![];
        for round in 0..10 {
            let findings = if [0, 1, 4].contains(&round) { vec![finding("g")] } else { vec![] };
            let events = ongoing.update(findings, round * 10_000);
            messages.extend(events.into_iter().map(|event| format!("{round}: {}", event.message)));
            assert_eq!(ongoing.problems(false, |_| true).len(), usize::from(round < 7));
        }
        assert_eq!(messages, ["0: g is stuck", "7: tested has ended, after 50 s"]);
    }

    #[test]
    fn a_finding_that_has_moved_to_another_node_has_no_end() {
        let mut ongoing = Ongoing::default();
        ongoing.update(vec![finding("moved"), finding("over")], 0);
        ongoing.retain(|finding| finding.subject != Subject::group("moved"));
        let events = (1..5).flat_map(|round| ongoing.update(vec![], round * 10_000));
        assert_eq!(Vec::from_iter(events.filter_map(|event| event.group)), ["over"]);
    }

    #[test]
    fn the_doctor_names_only_what_its_user_may_describe() {
        let mut ongoing = Ongoing::default();
        let renamed = Finding { also_names: vec![Subject::group("secret")], ..finding("new") };
        ongoing.update(vec![finding("a\n"), finding("secret"), renamed], 0);
        let problems = ongoing.problems(false, |subject| subject.group.as_deref() != Some("secret"));
        assert_eq!(
            Vec::from_iter(problems.into_iter().map(|problem| problem.text)),
            [r"reports that a\n is stuck", "has 2 of the finding tested, about groups or topics that are not shown"]
        );
        assert!(ongoing.problems(true, |_| true).is_empty());
    }
}
