//! Reads the connected clients, and the ACLs, credentials and quotas that apply to them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclFilter, AclSet, Authorizer, Operation, Resource, ResourceType};
use vltava_client::admin::TransactionFilter;
use vltava_security::sasl::ScramMechanism;

use super::{Found, Round};
use crate::clients::{self, Clients};
use crate::forecast::Change;
use crate::forecast::access::changes_of;
use crate::forecast::facts::{Facts, Quotas};
use crate::forecast::levels::{CONNECTION_KEYS, touches};
use crate::groups::Group;

/// Each group takes its own requests.
const MAX_DESCRIBED_GROUPS: usize = 100;

/// Each is judged for every client that writes.
const MAX_TRANSACTIONAL_IDS: usize = 100;

type Members = BTreeMap<String, BTreeSet<(String, String)>>;

/// Each part is `None` unless a change concerns it.
pub struct Access {
    clients: Option<Found<Clients>>,
    acls: Option<Found<(Authorizer, AclSet)>>,
    members: Option<Found<Members>>,
    transactional_ids: Option<Found<Vec<String>>>,
    credentials: Option<Found<BTreeSet<(String, ScramMechanism)>>>,
    quotas: Option<Found<Quotas>>,
}

pub async fn ask(round: &Round<'_>, changes: &[Change], facts: &Facts) -> Access {
    let mut of_clients = false;
    let mut of_passwords = false;
    let mut of_quotas = false;
    let mut acl_types = vec![];
    for change in changes {
        of_clients |= match change {
            Change::Configs { .. } => {
                touches(change, &CONNECTION_KEYS) || touches(change, &["min.insync.replicas", "max.message.bytes"])
            }
            Change::CreateTopic { .. }
            | Change::Purge { .. }
            | Change::Partitions { .. }
            | Change::Reset { .. }
            | Change::DeleteGroup(_) => false,
            _ => true,
        };
        if let Change::AddAcl(acl) | Change::RemoveAcl(acl) = change {
            acl_types.push(acl.resource_type);
        }
        of_passwords |= matches!(change, Change::SetPassword { .. });
        of_quotas |= matches!(change, Change::Quota { .. });
    }
    let (clients, acls, members, transactional_ids, credentials, quotas) = tokio::join!(
        only_if(of_clients, clients(round)),
        only_if(!acl_types.is_empty() && facts.access.is_none(), acls(round)),
        only_if(acl_types.contains(&ResourceType::Group), members(round, changes)),
        only_if(acl_types.contains(&ResourceType::TransactionalId), transactional_ids(round, changes)),
        only_if(of_passwords, credentials(round)),
        only_if(of_quotas, quotas(round)),
    );
    Access { clients, acls, members, transactional_ids, credentials, quotas }
}

impl Access {
    pub fn add_to(self, facts: &mut Facts) {
        if let Some(listed) = self.clients.and_then(|found| facts.note(found)) {
            facts.clients = Some(listed.clients.into_iter().filter(|client| client.connections > 0).collect());
            facts.gaps.extend(listed.gaps);
        }
        if let Some(access) = self.acls.and_then(|found| facts.note(found)) {
            facts.access = Some(access);
        }
        facts.members = self.members.and_then(|found| facts.note(found)).unwrap_or_default();
        facts.transactional_ids = self.transactional_ids.and_then(|found| facts.note(found)).unwrap_or_default();
        facts.credentials = self.credentials.and_then(|found| facts.note(found)).unwrap_or_default();
        facts.quotas = self.quotas.and_then(|found| facts.note(found));
    }
}

async fn only_if<T>(is_needed: bool, work: impl Future<Output = T>) -> Option<T> {
    if is_needed { Some(work.await) } else { None }
}

async fn clients(round: &Round<'_>) -> Found<Clients> {
    let mut admin = round.admin.fork();
    round.within("the clients", clients::list(&mut admin, None)).await
}

/// If the brokers' settings are unknown, no principal counts as a super user, and a resource without ACLs counts as open.
/// Its first ACL then locks out the clients that use it.
async fn acls(round: &Round<'_>) -> Found<(Authorizer, AclSet)> {
    round.require(Operation::Describe, "the ACLs")?;
    let mut admin = round.admin.fork();
    let mut authorizer = Authorizer { allow_everyone_if_no_acl_found: true, ..Authorizer::default() };
    let acls = round.within("the ACLs", admin.describe_acls(&AclFilter::default())).await?;
    if round.rights.allow(Operation::DescribeConfigs) {
        authorizer = round.within("super.users", crate::authorizer::read(&mut admin, None)).await.unwrap_or(authorizer);
    }
    Ok((authorizer, acls.into_iter().collect()))
}

async fn members(round: &Round<'_>, changes: &[Change]) -> Found<Members> {
    let mut admin = round.admin.fork();
    let mut members = Members::new();
    let listed = round.within("the groups", admin.list_groups(&[], &[])).await?;
    let active = listed.iter().filter(|group| !group.group_state.eq_ignore_ascii_case("empty"));
    let names = active.map(|group| group.group_id.to_string());
    let names = names.filter(|name| !changes_of(changes, Resource::group(name)).is_empty());
    let names = Vec::from_iter(names.take(MAX_DESCRIBED_GROUPS));
    for name in names {
        let Ok(group) = round.within("a group", Group::describe(&mut admin, &name)).await else { continue };
        let clients = group.members.into_iter().map(|it| (it.client_id, it.host.trim_start_matches('/').to_owned()));
        members.insert(name, clients.collect());
    }
    Ok(members)
}

async fn transactional_ids(round: &Round<'_>, changes: &[Change]) -> Found<Vec<String>> {
    let mut admin = round.admin.fork();
    let all = TransactionFilter::default();
    let listed = round.within("the transactional ids", admin.list_transactions(&all)).await?;
    let ids = listed.into_iter().map(|transaction| transaction.transactional_id);
    let ids = ids.filter(|id| !changes_of(changes, Resource::transactional_id(id)).is_empty());
    Ok(ids.take(MAX_TRANSACTIONAL_IDS).collect())
}

async fn credentials(round: &Round<'_>) -> Found<BTreeSet<(String, ScramMechanism)>> {
    round.require(Operation::Describe, "the users")?;
    let mut admin = round.admin.fork();
    let mut credentials = BTreeSet::new();
    for (user, stored) in round.within("the users", admin.describe_scram_credentials(&[])).await? {
        credentials.extend(stored.unwrap_or_default().into_keys().map(|mechanism| (user.clone(), mechanism)));
    }
    Ok(credentials)
}

async fn quotas(round: &Round<'_>) -> Found<Quotas> {
    round.require(Operation::DescribeConfigs, "the quotas")?;
    let mut admin = round.admin.fork();
    round.within("the quotas", admin.describe_client_quotas(&[], false)).await
}
