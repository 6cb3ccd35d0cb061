//! Tells the doctor what only this node knows: its present problems, and the errors that it has logged.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use tokio::time::Instant;
use vltava_admin_messages::history::Subject;
use vltava_admin_messages::remedies::Outage;
use vltava_admin_messages::reports::{Certificate, IgnoredConfig, MAX_PARTITIONS, Problem, Report};
use vltava_admin_messages::rpc::{Failure, to_json};
use vltava_broker::replica_manager::ReplicaManager;
use vltava_host::clock;
use vltava_host::schedule::JobStatus;
use vltava_metadata::controller::ElectionWait;
use vltava_metadata::{ClusterImage, ConfigResource};
use vltava_peer::reports::{Name, ReportsHandler};
use vltava_security::tls::StoreKind;
use vltava_storage::PartitionName;
use vltava_types::{BrokerId, IncarnationId, TopicPartition};

use super::history::History;
use super::logged_errors::{self, Conditions, ReplicaState};
use super::open_directories::OpenDirectories;
use super::stuck_replicas;
use super::view::NodeView;

pub(super) struct Reporter {
    incarnation_id: IncarnationId,
    history: Arc<History>,
    pub open_directories: OpenDirectories,
    /// Weak, because the view holds the broker, which holds the reporter.
    view: OnceLock<Weak<NodeView>>,
}

impl Reporter {
    pub fn new(incarnation_id: IncarnationId, history: Arc<History>) -> Arc<Self> {
        Arc::new(Self { incarnation_id, history, open_directories: OpenDirectories::default(), view: OnceLock::new() })
    }

    /// Reports on the node until the result is dropped.
    pub fn observe(&self, view: NodeView) -> Arc<NodeView> {
        let view = Arc::new(view);
        self.view.get_or_init(|| Arc::downgrade(&view));
        view
    }

    fn describe(&self, view: &NodeView, may_describe: &dyn Fn(Name<'_>) -> bool) -> Report {
        let image = view.quorum.images().borrow().clone();
        let replicas = view.broker.as_ref().map(|running| &*running.broker.replicas);
        let mut problems = replicas.map(broker_problems).unwrap_or_default();
        problems.extend(overdue_jobs(view).chain(view.kafka_originals.problem()));
        if view.is_quorum_lost() {
            let fix =
                "Start the stopped voters, or check the network between this node and their controller listeners.";
            problems.push(Problem::warning("has no contact with a majority of the voters", fix));
        }
        problems.extend(view.security.problems());
        problems.extend(errors(view, &image));
        let is_visible = |subject: &Subject| {
            let names = [subject.topic.as_deref().map(Name::Topic), subject.group.as_deref().map(Name::Group)];
            names.into_iter().flatten().all(may_describe)
        };
        problems.extend(self.history.problems(true, is_visible));
        let mut client_notes = self.history.problems(false, is_visible);
        client_notes.extend(view.broker.iter().flat_map(|running| running.broker.counters().client_notes()));
        let waits = view.quorum.election_waits();
        let outages = replicas.map(|replicas| outages(&image, view.node_id, replicas)).unwrap_or_default();
        if waits.len() >= ElectionWait::MAX_LISTED || outages.iter().any(|it| it.partitions.len() >= MAX_PARTITIONS) {
            problems.push(Problem::warning(
                "cannot explain all partitions without a leader, because they are too many",
                "The causes of the others may be incomplete. Run the doctor again when some have a leader, and before \
                 an unclean election.",
            ));
        }
        Report {
            node_id: view.node_id.value(),
            incarnation_id: self.incarnation_id.to_string(),
            registered_incarnations: image.brokers.values().map(|it| it.incarnation_id.to_string()).collect(),
            now_ms: clock::now().value(),
            unready: view.health().problem,
            problems,
            client_notes,
            certificates: certificates(view),
            setup: Some(super::setup::describe(view, self.open_directories.paths())),
            ignored_configs: ignored_configs(view, &image),
            outages,
            log_ends: replicas.map(|replicas| log_ends(&image, view.node_id, replicas)).unwrap_or_default(),
            elections: waits.iter().filter_map(|wait| Some((named(&image, wait.partition)?, wait.into()))).collect(),
        }
    }
}

impl ReportsHandler for Reporter {
    /// A broker that relays a report does not filter it.
    fn report(&self) -> Bytes {
        self.report_for(&|_| false)
    }

    fn report_for(&self, may_describe: &dyn Fn(Name<'_>) -> bool) -> Bytes {
        let report = self.view.get().and_then(Weak::upgrade).map(|view| self.describe(&view, may_describe));
        to_json(&report.ok_or_else(|| Failure::retriable("the node is starting or stopping")))
    }

    fn events(&self, request: &[u8]) -> Option<Bytes> {
        super::events::read(request)
    }

    fn history(&self, request: &[u8]) -> Option<Bytes> {
        Some(self.history.read(request))
    }
}

impl NodeView {
    pub(super) fn jobs(&self) -> Vec<JobStatus> {
        let of_broker = self.broker.iter().flat_map(|running| running.broker.replicas.scheduler().statuses());
        of_broker.chain(self.quorum.jobs()).collect()
    }

    /// What the doctor would list for this node, beyond [`NodeView::health`]. Logged errors are only mentioned, because
    /// the HTTP listener has no login.
    #[must_use]
    pub fn findings(&self) -> Vec<String> {
        let image = self.quorum.images().borrow().clone();
        let mut problems = self.broker.as_ref().map(|it| broker_problems(&it.broker.replicas)).unwrap_or_default();
        problems.extend(overdue_jobs(self).chain(self.kafka_originals.problem()));
        if !self.security.problems().is_empty() {
            problems.push(Problem::warning("has trouble with certificates or logins", "`vltava doctor` names it."));
        }
        if !errors(self, &image).is_empty() {
            problems.push(Problem::warning("has logged errors", "`vltava doctor` lists them."));
        }
        problems.iter().map(|problem| format!("node {} {}. {}", self.node_id, problem.text, problem.fix)).collect()
    }
}

fn errors(view: &NodeView, image: &ClusterImage) -> Vec<Problem> {
    let replicas = view.broker.as_ref().map(|running| &*running.broker.replicas);
    let conditions = Conditions {
        has_uncleanable_log: replicas.is_some_and(|it| it.cleaner_status().uncleanable_partitions > 0),
        has_full_disk: replicas.is_some_and(|it| !it.full_replicas().is_empty()),
    };
    let state = |name: &str| replica_state(view, image, name).unwrap_or(ReplicaState::NotHosted);
    logged_errors::problems(Instant::now(), conditions, state)
}

fn certificates(view: &NodeView) -> Vec<Certificate> {
    let mut overdue = view.security.dated_certificates();
    overdue.retain(|(_, it)| it.info.store == StoreKind::KeyStore && it.is_overdue(clock::now()));
    overdue
        .into_iter()
        .map(|(listener, it)| Certificate {
            listener: listener.to_owned(),
            subject: it.info.subject,
            expires_at_ms: it.info.expires_at.0,
        })
        .collect()
}

fn outages(image: &ClusterImage, node_id: BrokerId, replicas: &ReplicaManager) -> Vec<Outage> {
    let mut outages = stuck_replicas::outages(image, node_id, &replicas.offline_causes());
    outages.retain(|outage| !outage.has_leader);
    outages.iter_mut().for_each(|outage| outage.partitions.truncate(MAX_PARTITIONS));
    outages
}

fn log_ends(image: &ClusterImage, node_id: BrokerId, replicas: &ReplicaManager) -> Vec<((String, i32), i64)> {
    let leaderless = image.partitions_hosted_by(node_id).filter(|(_, partition)| partition.leader.is_none());
    let online = leaderless.filter_map(|(id, _)| replicas.partition(id)).filter(|replica| replica.is_online());
    let ends = online.take(MAX_PARTITIONS).map(|replica| {
        let PartitionName { topic, partition } = replica.name();
        ((topic.clone(), partition.value()), replica.log_end_offset().value())
    });
    ends.collect()
}

/// `None` once the topic is deleted.
fn named(image: &ClusterImage, id: TopicPartition) -> Option<(String, i32)> {
    Some((image.topic_name(id.topic_id)?.to_owned(), id.partition.value()))
}

fn ignored_configs(view: &NodeView, image: &ClusterImage) -> Vec<IgnoredConfig> {
    let Some(running) = &view.broker else { return vec![] };
    let ignored = running.broker.config.with_image(image).ignored();
    let reported = ignored.into_iter().map(|(resource, name, reason)| IgnoredConfig {
        broker_id: (resource != ConfigResource::ClusterDefault).then(|| view.node_id.value()),
        name: name.to_owned(),
        consequence: reason.consequence().to_owned(),
    });
    reported.collect()
}

fn broker_problems(replicas: &ReplicaManager) -> Vec<Problem> {
    let mut problems = vec![];
    let mut corrupt = replicas.partitions().into_iter().filter(|partition| partition.is_last_copy());
    if let Some(first) = corrupt.next() {
        let others = match corrupt.count() {
            0 => String::new(),
            count => format!(" and of {count} more"),
        };
        problems.push(Problem::critical(
            format!("has corrupt records in the only copy of {}{others}", first.name()),
            "Start any other replica, restore the log from a backup, or run `vltava kafka-delete-records`, which \
             DELETES all records up to the offset that you give. A sole replica then needs a restart. See \
             docs/operate/disks.md#corrupt-data.",
        ));
    }
    if replicas.lacks_cpu() {
        problems.push(Problem::warning(
            "is short of CPU, and flushes much more slowly than other brokers",
            "Raise its CPU limit, or move other work off its machine. If it stays slow, check its disk.",
        ));
    } else if replicas.slow_log_dirs() > 0 {
        problems.push(Problem::warning(
            "has a log directory that flushes much more slowly than other brokers'",
            "Check or replace the disk. The node's log names the directory.",
        ));
    }
    for (follower, lag_ms) in replicas.delaying_followers() {
        problems.push(Problem::warning(
            format!("makes acks=all writes wait for follower {follower}, which stays about {} s behind", lag_ms / 1000),
            format!(
                "Check the bandwidth from this node to broker {follower}, then that broker's disk and CPU. Topics share \
                 the link, so limit the busiest producers with a quota, or move replicas off broker {follower}. See \
                 docs/operate/doctor.md#a-slow-follower."
            ),
        ));
    }
    if replicas.clock().is_unchecked() {
        problems.push(Problem::warning(
            "cannot read another node's clock, so it deletes nothing by age",
            "Start another node, or remove retired brokers with `vltava kafka-cluster unregister`.",
        ));
    }
    problems
}

fn overdue_jobs(view: &NodeView) -> impl Iterator<Item = Problem> {
    view.jobs().into_iter().filter(|job| job.is_overdue).map(|job| {
        let fix = match job.name {
            "scrub" => "Unset vltava.scrub.bytes.per.second or raise vltava.scrub.interval.ms, and restart the broker.",
            _ => "See the other findings, the node's log and docs/operate/health.md#periodic-jobs.",
        };
        let hours = job.since_success.as_secs() / 3600;
        Problem::warning(format!("has not completed its job {} for {hours} h", job.name), fix)
    })
}

/// `None` unless the partition is assigned to this broker.
fn replica_state(view: &NodeView, image: &ClusterImage, name: &str) -> Option<ReplicaState> {
    let PartitionName { topic, partition } = name.parse().ok()?;
    let topic_id = image.topic_id(&topic)?;
    let isr = &image.partition(topic_id, partition).filter(|it| it.replicas.contains(&view.node_id))?.isr;
    let replica = view.broker.as_ref()?.broker.replicas.partition(TopicPartition { topic_id, partition });
    Some(if replica.is_none_or(|replica| !replica.is_online() || replica.is_last_copy()) {
        ReplicaState::Broken
    } else if isr.len() > 1 && isr.contains(&view.node_id) {
        ReplicaState::Replicated
    } else {
        ReplicaState::Alone
    })
}
