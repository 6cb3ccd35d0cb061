//! Asks a cluster for the facts that some changes concern.
//!
//! A request covers many partitions, topics or groups, and each broker is asked on its own, so that a silent one hides
//! only its part. What the caller may not see on the cluster is not asked for, so that the audit log gets no denials.

mod access;
mod configs;
mod groups;
mod logs;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use vltava_acl::Operation;
use vltava_client::Admin;
use vltava_client::admin::ConfigResourceType;
use vltava_client::messages::{METADATA_VERSION, metadata_request};
use vltava_host::clock;
use vltava_protocol::make;
use vltava_protocol::messages::{DescribeClusterRequest, WireId as _};
use vltava_types::TopicId;

use super::Change;
use super::facts::{Facts, Log, Topic};
use super::levels::{CONNECTION_KEYS, GRACE_PERIOD, TOPIC_KEYS, touches};
use super::losses::shorter_grace_ms;
use super::rules::{SOON_MS, tightened};
use crate::authorizer;
use crate::lookup::topic_name;
use crate::offers::Rights;

const DESCRIBE_CLUSTER_VERSION: i16 = 0;

/// The longest that a forecast delays a change. It also takes at most half of the client's time limit.
const MAX_TIME: Duration = Duration::from_secs(30);

/// One round of requests, which run side by side.
struct Round<'a> {
    admin: &'a Admin,
    deadline: Instant,
    /// The caller's, on the cluster.
    rights: Rights,
}

/// A fact, or what to report as a gap.
type Found<T> = Result<T, String>;

/// Adds to `facts`. Restarts the client's time limit afterwards, so that the change has all of it.
pub async fn gather(admin: &mut Admin, changes: &[Change], facts: &mut Facts) {
    if !changes.iter().any(needs_facts) {
        return;
    }
    admin.restart_time_limit();
    let limit = MAX_TIME.min(admin.time_left() / 2);
    if let Err(gap) = Box::pin(rounds(admin, limit, changes, facts)).await {
        facts.gaps.push(gap);
        facts.has_failed = true;
    }
    admin.restart_time_limit();
}

fn needs_facts(change: &Change) -> bool {
    match change {
        Change::Configs { .. } => {
            touches(change, &TOPIC_KEYS) || touches(change, &CONNECTION_KEYS) || touches(change, &[GRACE_PERIOD])
        }
        Change::CreateTopic { .. } | Change::Reset { .. } => false,
        _ => true,
    }
}

async fn rounds(admin: &Admin, limit: Duration, changes: &[Change], facts: &mut Facts) -> Found<()> {
    let start = Instant::now();
    let mut round = Round { admin, deadline: start + limit / 2, rights: Rights::default() };
    let (cluster, topics) = tokio::join!(round.describe_cluster(), round.topics(changes));
    (facts.brokers, round.rights) = cluster?;
    facts.topics = facts.note(topics).unwrap_or_default();
    configs::read(&round, changes, facts).await;
    if shortens_defaults(changes, facts) {
        let checked = round.check_all_topics_are_listed(facts.caller.principal.as_deref()).await;
        facts.note(checked);
    }
    facts.has_failed = !facts.gaps.is_empty();

    round.deadline = start + limit * 5 / 6;
    facts.now_ms = clock::now().value();
    let after = facts.configs.after(changes);
    let mut lookups = BTreeMap::<String, BTreeMap<i32, Vec<i64>>>::new();
    lookups.extend(changes.iter().filter_map(topic_with_records).map(|name| (name.clone(), BTreeMap::new())));
    for topic in tightened(changes, facts, &after) {
        let by_leader = topic.by_leader.iter().map(|(leader, rules)| (*leader, rules.lookups(facts.now_ms)));
        lookups.insert(topic.name.to_owned(), by_leader.collect());
    }
    facts.topics.retain(|name, _| lookups.contains_key(name));
    let horizon = shorter_grace_ms(facts, &after).map(|grace_ms| facts.now_ms - grace_ms + grace_ms.min(SOON_MS));
    let (answers, store, readers, access) = tokio::join!(
        Box::pin(logs::ask_leaders(&round, facts, &lookups)),
        Box::pin(store::ask(&round, changes, facts, horizon)),
        Box::pin(groups::ask(&round, changes, facts)),
        Box::pin(access::ask(&round, changes, facts)),
    );
    logs::add(answers, facts);
    store.add_to(facts);
    access.add_to(facts);

    round.deadline = start + limit;
    Box::pin(logs::sample(&round, changes, facts)).await;
    Box::pin(groups::add(&round, changes, readers, facts)).await;
    Ok(())
}

/// Whether topics may keep less through a broker's default.
fn shortens_defaults(changes: &[Change], facts: &Facts) -> bool {
    changes.iter().filter(|change| touches(change, &TOPIC_KEYS)).any(|change| {
        let Change::Configs { kind: kind @ ConfigResourceType::Broker, name, changes } = change else { return false };
        facts.configs.shortening(*kind, name, changes).is_some()
    })
}

const fn topic_with_records(change: &Change) -> Option<&String> {
    match change {
        Change::DeleteTopic(topic) | Change::Purge { topic, .. } | Change::Partitions { topic, .. } => Some(topic),
        _ => None,
    }
}

impl Round<'_> {
    async fn within<T, E: Display>(&self, what: impl Display, work: impl Future<Output = Result<T, E>>) -> Found<T> {
        match timeout_at(self.deadline, work).await {
            Ok(outcome) => outcome.map_err(|error| format!("cannot read {what}: {error}")),
            Err(_) => Err(format!("cannot read {what} in time")),
        }
    }

    fn require(&self, operation: Operation, what: &str) -> Found<()> {
        if self.rights.allow(operation) {
            Ok(())
        } else {
            Err(format!("cannot read {what} without {operation} on the cluster"))
        }
    }

    /// The brokers, and the caller's rights.
    async fn describe_cluster(&self) -> Found<(Vec<i32>, Rights)> {
        let request = make!(DescribeClusterRequest { endpoint_type: 1, include_cluster_authorized_operations: true });
        let mut admin = self.admin.fork();
        let cluster = self.within("the brokers", admin.client().call_any(DESCRIBE_CLUSTER_VERSION, &request)).await?;
        let brokers = cluster.brokers.iter().map(|broker| broker.broker_id).collect();
        Ok((brokers, Rights(cluster.cluster_authorized_operations)))
    }

    async fn check_all_topics_are_listed(&self, caller: Option<&str>) -> Found<()> {
        self.require(Operation::Describe, "the ACLs")?;
        let mut admin = self.admin.fork();
        match timeout_at(self.deadline, authorizer::shows_all_topics(&mut admin, caller)).await {
            Ok(true) => Ok(()),
            _ => Err("ACLs may hide topics from you".to_owned()),
        }
    }

    /// Those that the changes name, or all if a broker's default for topics changes.
    async fn topics(&self, changes: &[Change]) -> Found<BTreeMap<String, Topic>> {
        let mut names = BTreeSet::from_iter(changes.iter().filter_map(topic_with_records).cloned());
        let mut wants_all = false;
        for change in changes {
            match change {
                Change::Configs { kind: ConfigResourceType::Topic, name, .. } => _ = names.insert(name.clone()),
                _ => wants_all |= touches(change, &TOPIC_KEYS),
            }
        }
        if names.is_empty() && !wants_all {
            return Ok(BTreeMap::new());
        }
        let mut admin = self.admin.fork();
        let names = Vec::from_iter(names);
        let wanted = if wants_all { None } else { Some(&names[..]) };
        let mut request = metadata_request(wanted, false);
        request.include_topic_authorized_operations = true;
        let listed = self.within("the topics", admin.client().call_any(METADATA_VERSION, &request)).await?.topics;
        let mut topics = BTreeMap::new();
        for topic in listed.iter().filter(|topic| topic.error_code == 0) {
            let logs = topic.partitions.iter().map(|it| {
                let replicas = it.replica_nodes.len();
                let in_sync_replicas = it.isr_nodes.len();
                (it.partition_index, Log { leader: it.leader_id, replicas, in_sync_replicas, ..Log::default() })
            });
            let rights = Rights(topic.topic_authorized_operations);
            let id = TopicId::from_wire(topic.topic_id);
            topics.insert(topic_name(topic).to_owned(), Topic { id, logs: logs.collect(), rights, ..Topic::default() });
        }
        Ok(topics)
    }
}

impl Facts {
    /// Keeps a failure as a gap.
    fn note<T>(&mut self, found: Found<T>) -> Option<T> {
        found.map_err(|gap| self.gaps.push(gap)).ok()
    }
}
