//! ShareGroupHeartbeat: how a member joins, learns its assignment, and leaves or expires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::share_group_heartbeat_response::{self as response, TopicPartitions};
use vltava_protocol::messages::{
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response, WireId as _,
};
use vltava_types::{ErrorCode, LeaderEpoch, Offset, TopicId};

use super::assignor::{self, Target};
use super::{Member, Records, ShareGroup, ShareGroups, decide};
use crate::core::Now;
use crate::group::consumer::assignors::{Subscriber, hash_of};
use crate::group::consumer::{EXPIRY_RETRY_MS, GroupError, MAX_RECORD_BYTES};
use crate::group::reconcile::{JOIN_EPOCH, LEAVE_EPOCH};
use crate::group::timers::Timer;
use crate::group::{Caller, ClusterSnapshot, Decision, GroupCoordinator};
use crate::records::MAX_STRING_LENGTH;
use crate::records::consumer_group::{Partitions, by_topic, of_topic};
use crate::records::share_group::{Assignment, GroupMetadata, MemberMetadata, ShareGroupRecord, StoredPartition};
use crate::share::{ShareConfig, Snapshot};

impl GroupCoordinator {
    /// Adds no record if it fails.
    pub(super) fn share_group_heartbeat(
        &mut self,
        caller: &Caller,
        request: &Request,
        now: Now,
        records: &mut Records,
    ) -> Result<Response, GroupError> {
        let group_id = request.group_id.as_str();
        let member_id = request.member_id.as_str();
        let cluster = (self.consumers.cluster)();
        let config = cluster.share_config(group_id);
        self.check_share_heartbeat(request, config.max_size)?;
        if request.member_epoch == LEAVE_EPOCH {
            records.extend(self.shares.remove_member(group_id, member_id, now));
            return Ok(make!(Response { member_id: Some(member_id.into()), member_epoch: LEAVE_EPOCH }));
        }

        let new_group = ShareGroup::default();
        let new_member = Member::default();
        let group = self.shares.groups.get(group_id).unwrap_or(&new_group);
        let member = group.members.get(member_id).unwrap_or(&new_member);
        let metadata = updated_metadata(&member.metadata, caller, request);
        let previous = self.shares.targets.remove(group_id).filter(|target| target.is_for(group));
        let context = Context { cluster: &cluster, config, now_ms: now.monotonic_ms };
        let target = group.target(previous, (member_id, &metadata.topics), &context, records);
        let current = &member.assignment;
        let epoch = target.metadata.epoch;
        let partitions = &target.members[member_id];
        if metadata != member.metadata {
            records.push(ShareGroupRecord::Member(member_id.to_owned(), Some(metadata)));
        }
        let has_moved = *partitions != current.partitions;
        if has_moved || epoch != current.epoch {
            // The member repeats its own epoch until a response reaches it.
            let assignment = Assignment { epoch, previous_epoch: request.member_epoch, partitions: partitions.clone() };
            records.push(ShareGroupRecord::Assignment(member_id.to_owned(), Some(assignment)));
        }
        if target.metadata != group.metadata {
            records.push(ShareGroupRecord::Group(Some(target.metadata)));
        }

        let may_have_missed = request.subscribed_topic_names.is_some() || request.member_epoch != current.epoch;
        let assignment = (has_moved || may_have_missed).then(|| {
            let topics = by_topic(partitions).into_iter();
            let topics = topics.map(|(id, partitions)| make!(TopicPartitions { topic_id: id.to_wire(), partitions }));
            make!(response::Assignment { topic_partitions: topics.collect() })
        });
        self.shares.targets.insert(group_id.to_owned(), target);
        self.timers.schedule_after(session(group_id, member_id), now, config.session_timeout_ms);
        let heartbeat_interval_ms = config.heartbeat_interval_ms;
        Ok(make!(Response {
            member_id: Some(member_id.into()),
            member_epoch: epoch,
            heartbeat_interval_ms,
            assignment
        }))
    }

    fn check_share_heartbeat(&self, request: &Request, max_size: usize) -> Result<(), GroupError> {
        validate(request).map_err(|message| GroupError::new(ErrorCode::InvalidRequest, message))?;
        let group_id = request.group_id.as_str();
        let member_id = request.member_id.as_str();
        let epoch = request.member_epoch;
        if epoch == JOIN_EPOCH && self.share_group_or_new(group_id)?.is_none() {
            return Ok(());
        }
        let members = &self.share_group(group_id)?.members;
        let (code, message) = match members.get(member_id).map(|member| &member.assignment) {
            None if epoch != JOIN_EPOCH => {
                (ErrorCode::UnknownMemberId, format!("Member {member_id} is not a member of group {group_id}."))
            }
            None if members.len() >= max_size => (
                ErrorCode::GroupMaxSizeReached,
                format!("The share group has reached its maximum capacity of {max_size} members."),
            ),
            Some(known) if epoch > JOIN_EPOCH && epoch != known.epoch && epoch != known.previous_epoch => (
                ErrorCode::FencedMemberEpoch,
                format!(
                    "The member has epoch {epoch}, and the group coordinator knows {}. It must rejoin.",
                    known.epoch
                ),
            ),
            _ => return Ok(()),
        };
        Err(GroupError::new(code, message))
    }

    /// After a failover, every member's session starts again.
    pub(in crate::group) fn restart_share_sessions(&mut self, now: Now) {
        for (group_id, group) in &self.shares.groups {
            let timeout_ms = (self.consumers.cluster)().share_config(group_id).session_timeout_ms;
            group.members.keys().for_each(|id| self.timers.schedule_after(session(group_id, id), now, timeout_ms));
        }
    }

    pub(in crate::group) fn expire_share_member(&mut self, group_id: String, member_id: &str, now: Now) -> Decision {
        match self.shares.groups.get(&group_id) {
            Some(group) if group.members.contains_key(member_id) => {
                self.timers.schedule(session(&group_id, member_id), now.monotonic_ms + EXPIRY_RETRY_MS);
                self.observe_expiry(&session(&group_id, member_id), &group_id, member_id, now);
                let records = self.shares.remove_member(&group_id, member_id, now);
                decide(group_id, &records)
            }
            Some(_) => Decision::nothing(),
            None => {
                // The log refused the group's first heartbeat.
                self.shares.targets.remove(&group_id);
                Decision::nothing()
            }
        }
    }
}

impl ShareGroups {
    /// The member exists. Until the assignment interval ends, the next member with its subscription takes its partitions.
    fn remove_member(&mut self, group_id: &str, member_id: &str, now: Now) -> [ShareGroupRecord; 3] {
        let group = &self.groups[group_id];
        let topics = &group.members[member_id].metadata.topics;
        let mut peers = group.members.range(member_id.to_owned()..).chain(&group.members);
        if let Some(mut target) = self.targets.remove(group_id)
            && target.is_for(group)
            && now.monotonic_ms < target.next_run_ms
            && let Some((peer, _)) = peers.find(|(id, peer)| *id != member_id && peer.metadata.topics == *topics)
        {
            target.hand_over(member_id, peer);
            self.targets.insert(group_id.to_owned(), Target { metadata: group.next_epoch(), ..target });
        }
        group.removal(member_id)
    }
}

/// What a target depends on besides its group.
struct Context<'a> {
    cluster: &'a ClusterSnapshot,
    config: &'a ShareConfig,
    now_ms: u64,
}

impl Target {
    fn is_due(&self, now_ms: u64) -> bool {
        self.is_provisional && self.next_run_ms <= now_ms
    }

    fn is_for(&self, group: &ShareGroup) -> bool {
        self.metadata == group.metadata && self.members.len() == group.members.len()
    }
}

impl ShareGroup {
    /// The target once `subscription` applies. Adds the records of the share partitions that it needs.
    fn target(
        &self,
        mut previous: Option<Target>,
        subscription: (&str, &BTreeSet<String>),
        &Context { cluster, config, now_ms }: &Context<'_>,
        records: &mut Records,
    ) -> Target {
        let (member_id, names) = subscription;
        let is_known = self.members.get(member_id).is_some_and(|member| member.metadata.topics == *names);
        let topics_version = cluster.topics_version;
        let is_current = |target: &Target| target.topics_version == topics_version && !target.is_due(now_ms);
        if let Some(target) = previous.take_if(|target| is_known && is_current(target)) {
            return target;
        }
        // A run of the assignor for each join would make the start of a group quadratic.
        if !self.members.contains_key(member_id)
            && let Some((peer, _)) = self.members.iter().find(|(_, peer)| peer.metadata.topics == *names)
            && let Some(mut target) = previous.take_if(|target| is_current(target) && now_ms < target.next_run_ms)
        {
            target.add_beside(member_id, peer);
            return Target { metadata: self.next_epoch(), ..target };
        }
        let stored = self.members.iter().map(|(id, member)| (id.as_str(), &member.metadata.topics));
        let subscriptions: BTreeMap<_, _> = stored.chain([subscription]).collect();
        let mut resolved: BTreeMap<_, Arc<BTreeSet<_>>> = BTreeMap::new();
        for names in subscriptions.values() {
            let resolve = || Arc::new(names.iter().filter_map(|name| cluster.topics.get(name)).collect());
            resolved.entry(*names).or_insert_with(resolve);
        }
        let topics: BTreeSet<_> = resolved.values().flat_map(|topics| topics.iter().copied()).collect();
        let topics_hash = hash_of(&topics);
        let is_unchanged = is_known && topics_hash == self.metadata.topics_hash;
        if let Some(target) = previous.take_if(|target| is_unchanged && !target.is_due(now_ms)) {
            return Target { topics_version, ..target };
        }

        records.extend(topics.iter().flat_map(|(topic_id, count)| self.new_partitions(*topic_id, *count)));
        let none = Partitions::new();
        let subscribers = subscriptions.iter().map(|(id, names)| {
            let targeted = previous.as_ref().and_then(|target| target.members.get(*id));
            let previous = targeted.or(self.members.get(*id).map(|member| &member.assignment.partitions));
            Subscriber { instance_id: None, topics: Arc::clone(&resolved[names]), previous: previous.unwrap_or(&none) }
        });
        let targets = assignor::assign(&subscribers.collect::<Vec<_>>());
        let members = subscriptions.into_keys().map(str::to_owned).zip(targets).collect();
        let metadata = if is_unchanged && records.is_empty() && !self.needs_new_epoch(&members) {
            self.metadata
        } else {
            GroupMetadata { topics_hash, ..self.next_epoch() }
        };
        let next_run_ms = now_ms + u64::from(config.assignment_interval_ms.unsigned_abs());
        Target { metadata, topics_version, members, next_run_ms, is_provisional: false }
    }

    /// A member's partitions change only with its epoch, or a lost response would go unnoticed. A member is ahead of the
    /// group if the log has refused the group's record.
    fn needs_new_epoch(&self, targets: &BTreeMap<String, Partitions>) -> bool {
        self.members.iter().any(|(id, Member { assignment, .. })| {
            assignment.epoch > self.metadata.epoch
                || (assignment.epoch == self.metadata.epoch && assignment.partitions != targets[id])
        })
    }

    /// A partition that was added to a known topic starts at 0, or its first records would be skipped (KAFKA-20742).
    fn new_partitions(&self, topic_id: TopicId, count: i32) -> impl Iterator<Item = ShareGroupRecord> {
        let snapshot = self.partitions_of(topic_id).next().map(|_| Snapshot::starting_at(Offset(0), LeaderEpoch::NONE));
        let stored = StoredPartition { snapshot, ..StoredPartition::default() };
        let new = of_topic(topic_id, 0..count).filter(|id| !self.partitions.contains_key(id));
        new.map(move |id| ShareGroupRecord::Partition(id, Some(stored.clone())))
    }

    fn removal(&self, member_id: &str) -> [ShareGroupRecord; 3] {
        [
            ShareGroupRecord::Assignment(member_id.to_owned(), None),
            ShareGroupRecord::Member(member_id.to_owned(), None),
            ShareGroupRecord::Group(Some(self.next_epoch())),
        ]
    }
}

pub(super) fn session(group_id: &str, member_id: &str) -> Timer {
    Timer::ShareSession { group_id: group_id.to_owned(), member_id: member_id.to_owned() }
}

fn updated_metadata(old: &MemberMetadata, caller: &Caller, request: &Request) -> MemberMetadata {
    MemberMetadata {
        rack_id: request.rack_id.as_deref().or(old.rack_id.as_deref()).map(str::to_owned),
        client_id: caller.client_id.clone(),
        client_host: caller.client_host.clone(),
        topics: match &request.subscribed_topic_names {
            Some(names) => names.iter().map(|name| name.as_str().to_owned()).collect(),
            None => old.topics.clone(),
        },
    }
}

fn validate(request: &Request) -> Result<(), String> {
    let ids = [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("RackId", request.rack_id.as_ref()),
    ];
    for (field, value) in ids {
        match value {
            Some(id) if id.trim().is_empty() => return Err(format!("{field} can't be empty.")),
            Some(id) if id.len() > MAX_STRING_LENGTH => return Err(format!("{field} is too long.")),
            _ => {}
        }
    }
    let names_bytes: usize = request.subscribed_topic_names.iter().flatten().map(|name| name.len() + 1).sum();
    match request.member_epoch {
        epoch if epoch < LEAVE_EPOCH => Err("MemberEpoch is invalid.".to_owned()),
        JOIN_EPOCH if names_bytes == 0 => Err("SubscribedTopicNames must be set in first request.".to_owned()),
        _ if names_bytes > MAX_RECORD_BYTES => {
            Err(format!("SubscribedTopicNames can't be longer than {MAX_RECORD_BYTES} bytes in total."))
        }
        _ => Ok(()),
    }
}
