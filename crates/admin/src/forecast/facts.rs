//! What a forecast knows about a cluster. It holds only what the changes concern.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;

use vltava_acl::{AclSet, Authorizer};
use vltava_client::admin::{EARLIEST, LATEST, QuotaEntity};
use vltava_security::sasl::ScramMechanism;
use vltava_types::TopicId;

use super::levels::Configs;
use crate::clients::Client;
use crate::failures::some_of;
use crate::offers::Rights;
use crate::progress::Offsets;

pub(super) type Quotas = BTreeMap<QuotaEntity, BTreeMap<String, f64>>;

/// Who makes the changes.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// Unknown for a certificate or a token.
    pub principal: Option<String>,
    pub client_id: String,
}

#[derive(Default)]
pub struct Facts {
    pub(super) caller: Caller,
    pub(super) now_ms: i64,
    pub(super) brokers: Vec<i32>,
    pub(super) configs: Configs,
    pub(super) topics: BTreeMap<String, Topic>,
    /// The groups that are to be deleted, if they have no members.
    pub(super) idle_groups: BTreeMap<String, IdleGroup>,
    /// The client ids and addresses of the members of the groups whose ACLs change.
    pub(super) members: BTreeMap<String, BTreeSet<(String, String)>>,
    /// Those that a producer has initialized, and whose ACLs change.
    pub(super) transactional_ids: Vec<String>,
    /// Those that are connected. Apache Kafka does not list them.
    pub(super) clients: Option<Vec<Client>>,
    pub(super) access: Option<(Authorizer, AclSet)>,
    pub(super) credentials: BTreeSet<(String, ScramMechanism)>,
    pub(super) quotas: Option<Quotas>,
    /// The number of backup points that are older than the new grace period, or soon will be.
    pub(super) old_points: usize,
    /// The deleted tiered topics that the object store still has.
    pub(super) deleted_topics: Vec<String>,
    pub(super) gaps: Vec<String>,
    pub(super) has_failed: bool,
}

#[derive(Default)]
pub(super) struct Topic {
    pub id: TopicId,
    /// Whether the newest backup point has it. Asked only for a deletion.
    pub is_in_backup: bool,
    pub logs: BTreeMap<i32, Log>,
    /// For each group, the first offset that it has not read in each partition.
    pub readers: BTreeMap<String, BTreeMap<i32, i64>>,
    /// From a sample of its newest records.
    pub has_keys: Option<bool>,
    /// In bytes, from the same sample.
    pub largest_batch: Option<i64>,
    /// The caller's.
    pub rights: Rights,
}

#[derive(Default)]
pub(super) struct Log {
    pub leader: i32,
    pub replicas: usize,
    pub in_sync_replicas: usize,
    /// The answers of ListOffsets, by the timestamp that was asked for.
    pub offsets: BTreeMap<i64, i64>,
    /// Of one replica, with what is only in the object store.
    pub bytes: Option<i64>,
}

pub(super) struct IdleGroup {
    pub is_queue: bool,
    pub offsets: Offsets,
    pub lag: Option<i64>,
}

impl Facts {
    #[must_use]
    pub fn new(caller: Caller) -> Self {
        Self { caller, ..Self::default() }
    }

    /// For a caller that has read the ACLs already, so that its lock-out is found even if nothing else can be gathered.
    pub(crate) fn set_access(&mut self, authorizer: Authorizer, acls: AclSet) {
        self.access = Some((authorizer, acls));
    }

    /// The connected clients, without idle tools and without the caller, whose row also has the traffic of its earlier runs.
    pub(super) fn applications(&self) -> impl Iterator<Item = &Client> {
        self.clients.iter().flatten().filter(|client| !client.is_own_tool() && !self.may_be_caller(client))
    }

    /// Each principal and address that may be the caller's.
    pub(super) fn possible_callers(&self) -> Vec<(String, Option<IpAddr>)> {
        let alike = self.clients.iter().flatten().filter(|client| self.may_be_caller(client));
        let mut found = Vec::from_iter(alike.map(|client| (principal(client), client.address.parse().ok())));
        if found.is_empty() {
            found.extend(self.caller.principal.clone().map(|known| (known, None)));
        }
        found
    }

    /// A broker does not say which of its clients is asking.
    fn may_be_caller(&self, client: &Client) -> bool {
        client.client_id == self.caller.client_id
            && self.caller.principal.as_ref().is_none_or(|known| *known == principal(client))
    }
}

impl Log {
    /// From the log start offset to the high watermark.
    pub fn range(&self) -> Option<Range<i64>> {
        Some(*self.offsets.get(&EARLIEST)?..*self.offsets.get(&LATEST)?)
    }

    /// The end of the records at the start of the log that are older than a timestamp.
    pub fn end_before(&self, timestamp: i64, now_ms: i64) -> Option<i64> {
        let range = self.range()?;
        if timestamp <= 0 || range.is_empty() {
            return Some(range.start);
        }
        if timestamp >= now_ms {
            return Some(range.end);
        }
        let first_later = *self.offsets.get(&timestamp)?;
        Some(if first_later < 0 { range.end } else { first_later })
    }
}

pub(super) fn principal(client: &Client) -> String {
    format!("User:{}", client.user)
}

/// An unknown address matches only the ACLs for all hosts.
pub(super) fn or_unspecified(address: Option<IpAddr>) -> IpAddr {
    address.unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

/// Such as `client "shop" (alice at 10.0.0.7)`.
pub(super) fn name_clients(clients: &[&Client]) -> String {
    let names = clients.iter().map(|it| format!("\"{}\" ({} at {})", it.client_id, it.user, it.address));
    format!("client{} {}", if clients.len() == 1 { "" } else { "s" }, some_of(names))
}
