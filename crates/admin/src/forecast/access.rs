//! Which connected clients lose a right that they use, or their login.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use vltava_acl::{AclFilter, AclSet, Operation, PatternFilter, Requester, Resource};

use super::facts::{Facts, name_clients, or_unspecified, principal};
use super::{Change, Effect, Harm, causes};
use crate::clients::Client;
use crate::failures::some_of;

pub fn of_acls(changes: &[Change], facts: &Facts) -> Vec<Effect> {
    let Some((authorizer, before)) = &facts.access else { return vec![] };
    let mut after = before.clone();
    for change in changes {
        match change {
            Change::AddAcl(acl) => _ = after.insert(acl.clone()),
            Change::RemoveAcl(acl) => _ = after.remove(acl),
            _ => {}
        }
    }
    let loses = |principal: &str, address: Option<IpAddr>, needed: &[Operation], resource: Resource<'_>| {
        let requester = Requester { principal, address: or_unspecified(address) };
        let allow =
            |acls: &AclSet| needed.iter().all(|it| authorizer.decide(acls, requester, *it, resource).is_allowed());
        allow(before) && !allow(&after)
    };
    let mut effects = vec![];

    let callers = facts.possible_callers();
    if let Some((caller, _)) = callers.first()
        && callers.iter().all(|(principal, address)| loses(principal, *address, &[Operation::Alter], Resource::CLUSTER))
    {
        let text = format!("you ({caller}) will no longer change ACLs, which needs ALTER on the cluster");
        effects.push(Effect::lockout(&changes_of(changes, Resource::CLUSTER), text));
    }

    let mut denied = BTreeMap::<(&str, &str), (Resource<'_>, Vec<&Client>)>::new();
    for client in facts.applications() {
        let principal = principal(client);
        let address = client.address.parse().ok();
        let member = (client.client_id.clone(), client.address.clone());
        let groups = facts.members.iter().filter(|(_, members)| members.contains(&member));
        let mut uses = Vec::from_iter(groups.map(|(name, _)| ("use group", Operation::Read, Resource::group(name))));
        uses.extend(client.writes.iter().map(|name| ("write to topic", Operation::Write, Resource::topic(name))));
        uses.extend(client.reads.iter().map(|name| ("read topic", Operation::Read, Resource::topic(name))));
        for (action, operation, resource) in uses {
            if loses(&principal, address, &[operation, Operation::Describe], resource) {
                denied.entry((resource.name, action)).or_insert((resource, vec![])).1.push(client);
            }
        }
    }
    for ((name, action), (resource, clients)) in denied {
        let text = format!("{} will no longer {action} {name}", name_clients(&clients));
        effects.push(Effect::destructive(Harm::Lockout, &changes_of(changes, resource), text));
    }
    effects.extend(of_transactional_ids(changes, facts, loses));
    effects
}

/// A broker does not say which transactional id a producer has, if any. So this names every id that a producer loses.
fn of_transactional_ids(
    changes: &[Change],
    facts: &Facts,
    loses: impl Fn(&str, Option<IpAddr>, &[Operation], Resource<'_>) -> bool,
) -> Vec<Effect> {
    let mut by_lost_ids = BTreeMap::<Vec<&str>, Vec<&Client>>::new();
    for client in facts.applications().filter(|client| !client.writes.is_empty()) {
        let principal = principal(client);
        let address = client.address.parse().ok();
        let needed = [Operation::Write, Operation::Describe];
        let ids = facts.transactional_ids.iter().map(String::as_str);
        let lost = Vec::from_iter(ids.filter(|id| loses(&principal, address, &needed, Resource::transactional_id(id))));
        if !lost.is_empty() {
            by_lost_ids.entry(lost).or_default().push(client);
        }
    }
    let mut effects = vec![];
    for (ids, clients) in by_lost_ids {
        let causes = BTreeSet::from_iter(ids.iter().flat_map(|id| changes_of(changes, Resource::transactional_id(id))));
        let noun = if ids.len() == 1 { "id" } else { "ids" };
        let text = format!(
            "{} will no longer be allowed to use transactional {noun} {}; writes outside transactions do not need that",
            name_clients(&clients),
            some_of(&ids)
        );
        effects.push(Effect::destructive(Harm::Lockout, &Vec::from_iter(causes), text));
    }
    effects
}

/// Only a deletion closes open connections. A broker does not say which mechanism a client has used.
pub fn of_credentials(changes: &[Change], facts: &Facts) -> Vec<Effect> {
    let mut by_user = BTreeMap::<(&str, bool), (Vec<usize>, Vec<&str>)>::new();
    for (index, change) in changes.iter().enumerate() {
        let (user, mechanism, is_deleted) = match change {
            Change::DeleteCredential { user, mechanism } => (user, mechanism, true),
            Change::SetPassword { user, mechanism } if facts.credentials.contains(&(user.clone(), *mechanism)) => {
                (user, mechanism, false)
            }
            _ => continue,
        };
        let (causes, mechanisms) = by_user.entry((user, is_deleted)).or_default();
        causes.push(index);
        mechanisms.push(mechanism.name());
    }
    let mut effects = vec![];
    for ((user, is_deleted), (causes, mechanisms)) in by_user {
        let mechanisms = mechanisms.join(" or ");
        if is_deleted && facts.caller.principal == Some(format!("User:{user}")) {
            effects
                .push(Effect::lockout(&causes, format!("you (User:{user}) will no longer log in with {mechanisms}")));
        }
        let clients = Vec::from_iter(facts.applications().filter(|client| client.user == user));
        if !clients.is_empty() {
            let consequence = if is_deleted {
                "be disconnected and fail to log in again"
            } else {
                "need the new password to log in again"
            };
            let text = format!("{} will {consequence} with {mechanisms}", name_clients(&clients));
            effects.push(Effect::new(&causes, text));
        }
    }
    effects
}

/// The changes of the ACLs that apply to a resource.
pub fn changes_of(changes: &[Change], resource: Resource<'_>) -> Vec<usize> {
    let filter = AclFilter {
        resource_type: Some(resource.resource_type),
        resource_name: Some(resource.name.to_owned()),
        pattern_type: PatternFilter::Match,
        ..AclFilter::default()
    };
    causes(changes, |change| matches!(change, Change::AddAcl(acl) | Change::RemoveAcl(acl) if filter.matches(acl)))
}
