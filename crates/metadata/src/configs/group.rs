//! The configs of a group.

use super::Configs;
use super::define::Importance::{Low, Medium};
use super::define::{ConfigDef, boolean, int, list, long, string, unset_string};
use super::operation::ConfigOperation;
use crate::{ConfigImage, ConfigResource};

/// In order of protocol.
pub(super) const TABLE: &[ConfigDef] = &[
    int("consumer.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a consumer group may go without a heartbeat."),
    int("consumer.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a consumer group send heartbeats."),
    int("consumer.assignment.interval.ms", "1000", Medium)
        .at_least(0)
        .honoured()
        .doc("The least time between two target assignments of a consumer group."),
    boolean("consumer.assignor.offload.enable", "true", Medium).internal(),
    int("share.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a share group may go without a heartbeat."),
    int("share.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a share group send heartbeats."),
    int("share.record.lock.duration.ms", "30000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a share group may hold a record without acknowledging it."),
    int("share.delivery.count.limit", "5", Medium)
        .at_least(1)
        .honoured()
        .doc("How often a share group delivers a record before it gives up."),
    int("share.partition.max.record.locks", "2000", Medium)
        .at_least(1)
        .honoured()
        .doc("The most records of one partition that are locked or wait for their dead letters."),
    string("share.auto.offset.reset", "latest", Medium)
        .honoured()
        .doc("Where a share group starts in a topic: latest, earliest, or by_duration: and an ISO 8601 duration."),
    string("share.isolation.level", "read_uncommitted", Medium)
        .one_of(&["read_committed", "read_uncommitted"])
        .honoured()
        .doc("With read_committed, a share group gets no records of open or aborted transactions."),
    boolean("share.renew.acknowledge.enable", "true", Medium)
        .honoured()
        .doc("Whether members of a share group may renew their locks."),
    int("share.assignment.interval.ms", "1000", Medium)
        .at_least(0)
        .honoured()
        .doc("The least time between two runs of a share group's assignor for members that join or leave."),
    boolean("share.assignor.offload.enable", "true", Medium).internal(),
    string("errors.deadletterqueue.topic.name", "", Medium)
        .honoured()
        .doc("The topic for records that were rejected or reached the delivery limit. If empty, they are discarded."),
    boolean("errors.deadletterqueue.copy.record.enable", "false", Medium)
        .honoured()
        .doc("Whether a dead letter has the record's key, value and headers besides its position."),
    int("streams.session.timeout.ms", "45000", Medium)
        .at_least(1)
        .honoured()
        .doc("How long a member of a streams group may go without a heartbeat."),
    int("streams.heartbeat.interval.ms", "5000", Medium)
        .at_least(1)
        .honoured()
        .doc("How often members of a streams group send heartbeats."),
    int("streams.num.standby.replicas", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("The number of standby tasks for each stateful task of a streams group."),
    int("streams.initial.rebalance.delay.ms", "3000", Medium)
        .at_least(0)
        .honoured()
        .doc("How long an empty streams group waits for more members before it assigns tasks."),
    int("streams.assignment.interval.ms", "1000", Medium)
        .at_least(0)
        .honoured()
        .doc("The least time between two target assignments of a streams group."),
    unset_string("streams.assignor.name", Medium)
        .honoured()
        .doc("The task assignor of a streams group, which must be sticky."),
    list("streams.rack.aware.assignment.tags", "", Low)
        .honoured()
        .doc("The client tags in which the instances with copies of a task should differ."),
    boolean("streams.assignor.offload.enable", "true", Medium).internal(),
    long("streams.acceptable.recovery.lag", "10000", Medium).at_least(0).internal(),
    int("streams.num.warmup.replicas", "2", Medium).at_least(0).internal(),
    int("streams.task.offset.interval.ms", "60000", Medium).at_least(1).internal(),
    boolean("vltava.redrive.trust.offsets", "true", Low)
        .honoured()
        .doc("Whether a redrive relies on the offsets in Apache Kafka's dead letters, to find records and to drop duplicates."),
    int("vltava.share.redelivery.backoff.ms", "0", Medium)
        .at_least(0)
        .honoured()
        .doc("How long a share group waits before a record's second delivery. The wait doubles with each further one."),
    int("vltava.share.redelivery.backoff.max.ms", "900000", Medium)
        .at_least(0)
        .honoured()
        .doc("The wait at which the doubling of vltava.share.redelivery.backoff.ms stops."),
];

/// Each is a group config after `consumer.`, with a default after `group.consumer.` and bounds after
/// `group.consumer.min.` and `group.consumer.max.`.
const TIMINGS: [&str; 3] = ["heartbeat.interval.ms", "session.timeout.ms", "assignment.interval.ms"];

impl Configs<'_> {
    /// The value of `consumer.<timing>` for a group with these configs. It is clamped, because the bounds may have changed
    /// since the config was set.
    ///
    /// # Panics
    /// Unless `timing` is `heartbeat.interval.ms`, `session.timeout.ms` or `assignment.interval.ms`.
    #[must_use]
    pub fn consumer_group_timing(&self, overrides: &ConfigImage, timing: &str) -> i32 {
        let value = overridden_timing(overrides, timing).unwrap_or_else(|| self.broker_timing("", timing));
        value.max(self.broker_timing("min.", timing)).min(self.broker_timing("max.", timing))
    }

    /// Checks changes to a group's configs against this broker's bounds; the error is Kafka's message. The controller
    /// checks names and types.
    pub fn check_group_bounds(
        &self,
        group_id: &str,
        operations: &[ConfigOperation],
        replace_all: bool,
    ) -> Result<(), String> {
        let before = self.overrides(&ConfigResource::Group(group_id.to_owned())).filter(|_| !replace_all);
        let mut after = before.cloned().unwrap_or_default();
        for operation in operations {
            match operation {
                ConfigOperation::Set { name, value } => after.insert(name.clone(), value.clone()),
                ConfigOperation::Delete { name } => after.remove(name),
                ConfigOperation::Append { .. } | ConfigOperation::Subtract { .. } => None,
            };
        }
        for timing in TIMINGS {
            let Some(value) = overridden_timing(&after, timing) else { continue };
            if value < self.broker_timing("min.", timing) {
                return Err(format!("consumer.{timing} must be greater than or equal to group.consumer.min.{timing}"));
            }
            if value > self.broker_timing("max.", timing) {
                return Err(format!("consumer.{timing} must be less than or equal to group.consumer.max.{timing}"));
            }
        }
        let [heartbeat, session, _] = TIMINGS;
        if self.consumer_group_timing(&after, session) <= self.consumer_group_timing(&after, heartbeat) {
            return Err(format!("consumer.{session} must be greater than consumer.{heartbeat}"));
        }
        self.check_streams_group(&after, operations)?;
        self.check_share_group(&after, operations)
    }

    fn broker_timing(&self, bound: &str, timing: &str) -> i32 {
        let value = self.broker_number(&format!("group.consumer.{bound}{timing}"));
        value.and_then(|value| value.try_into().ok()).expect("every timing is an int with a default")
    }
}

fn overridden_timing(overrides: &ConfigImage, timing: &str) -> Option<i32> {
    overrides.get(&format!("consumer.{timing}"))?.trim().parse().ok()
}
