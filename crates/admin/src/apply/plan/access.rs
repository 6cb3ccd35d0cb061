//! The steps for quotas, users and ACLs. They keep the caller's own access.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclBinding, Permission};
use vltava_security::sasl::ScramMechanism;

use crate::acl_names;
use crate::apply::desired::{Desired, login_names, quota_entity};
use crate::apply::state::State;
use crate::apply::step::{Change, Stage, Step};
use crate::users::NewPassword;

pub fn quotas(desired: &Desired, state: &State, prune: bool) -> Vec<Step> {
    let mut managed = BTreeMap::new();
    if prune && desired.quotas.is_some() {
        managed.extend(state.quotas.keys().map(|entity| (entity.clone(), None)));
        for user in &desired.paused_users {
            managed.remove(&quota_entity(user.clone()));
        }
    }
    for (user, place) in &desired.strimzi_users {
        managed.extend(login_names(user).map(|name| (quota_entity(name), Some(place))));
    }
    managed.extend(desired.quotas.iter().flatten().map(|(entity, quota)| (entity.clone(), Some(&quota.place))));
    let mut steps = vec![];
    let none = BTreeMap::new();
    for (entity, place) in &managed {
        let quota = desired.quotas.as_ref().and_then(|listed| listed.get(entity));
        let current = state.quotas.get(entity).unwrap_or(&none);
        let wanted = quota.map_or(&none, |quota| &quota.limits);
        let keys = BTreeSet::from_iter(wanted.keys().chain(current.keys())).into_iter();
        let changed = keys.filter(|key| wanted.get(*key) != current.get(*key));
        let limits = Vec::from_iter(changed.map(|key| (key.clone(), wanted.get(key).copied())));
        if !limits.is_empty() {
            let danger = limits.iter().find(|(_, limit)| limit.is_none()).map(|(key, _)| format!("deletes {key}"));
            let change = Change::Quota { entity: entity.clone(), limits };
            steps.push(Step { danger, ..Step::new(Stage::Quotas, *place, change) });
        }
    }
    steps
}

pub fn users(desired: &Desired, state: &State, prune: bool) -> Vec<Step> {
    let nobody = BTreeMap::new();
    let listed = desired.users.as_ref().unwrap_or(&nobody);
    let prune = prune && desired.users.is_some();
    let mut steps = vec![];
    let none = BTreeMap::new();
    for (name, user) in listed {
        let stored = state.users.get(name).unwrap_or(&none);
        let place = Some(&user.place);
        let is_caller = state.caller.as_ref() == Some(&format!("User:{name}"));
        let wanted = match &user.mechanisms {
            Some(mechanisms) => mechanisms.clone(),
            None if stored.is_empty() => ScramMechanism::ALL.into(),
            None => stored.keys().copied().collect(),
        };
        for &mechanism in &wanted {
            let is_replaced = stored.contains_key(&mechanism);
            if is_replaced && !state.other_passwords.contains(&(name.clone(), mechanism)) {
                continue;
            }
            let new = NewPassword::new(name, user.password.as_deref().unwrap_or_default(), [mechanism], stored);
            let change = Change::SetPassword { new, is_replaced };
            let danger = is_replaced.then(|| format!("replaces its {} password", mechanism.name()));
            let advice = "it has no password yet; give it as {file: PATH} or {env: NAME}";
            let obstacle = user.password.is_none().then(|| advice.to_owned());
            let stage = if is_caller { Stage::OwnPassword } else { Stage::Users };
            steps.push(Step { obstacle, danger, ..Step::new(stage, place, change) });
        }
        for &mechanism in stored.keys().filter(|mechanism| !wanted.contains(*mechanism)) {
            let change = Change::DeleteCredential { user: name.clone(), mechanism };
            steps.push(Step::deletion(Stage::Users, place, change));
        }
    }
    for (name, stored) in &state.users {
        let place = desired.strimzi_users.get(name);
        let is_spared = desired.foreign_users.contains(name) || is_protected(&format!("User:{name}"), desired, state);
        if (prune || place.is_some()) && !listed.contains_key(name) && !is_spared {
            let change = |&mechanism: &ScramMechanism| Change::DeleteCredential { user: name.clone(), mechanism };
            steps.extend(stored.keys().map(|mechanism| Step::deletion(Stage::Users, place, change(mechanism))));
        }
    }
    steps
}

pub fn acls(desired: &Desired, state: &State, prune: bool) -> Vec<Step> {
    let none = BTreeMap::new();
    let listed = desired.acls.as_ref().unwrap_or(&none);
    let prune = prune && desired.acls.is_some();
    let add = |(acl, place): (&AclBinding, _)| Step {
        obstacle: ineffective_denial(acl),
        ..Step::new(Stage::NewAcls, Some(place), Change::AddAcl(acl.clone()))
    };
    let Some(current) = &state.acls else {
        let obstacle = || Some("the brokers have no authorizer; set authorizer.class.name".to_owned());
        return listed.iter().map(add).map(|step| Step { obstacle: obstacle(), ..step }).collect();
    };
    let mut added = Vec::from_iter(listed.iter().filter(|(acl, _)| !current.contains(*acl)));
    // The first ACL on the cluster can close it to all others, so the caller's grants go into the first request.
    added.sort_by_key(|(acl, _)| (acl.permission == Permission::Deny, state.caller.as_ref() != Some(&acl.principal)));
    let mut steps = Vec::from_iter(added.into_iter().map(add));
    for acl in current.iter().filter(|acl| !listed.contains_key(*acl)) {
        let place = desired.principals.get(&acl.principal);
        if place.is_some() || (prune && !is_protected(&acl.principal, desired, state)) {
            steps.push(Step::deletion(Stage::OldAcls, place, Change::RemoveAcl(acl.clone())));
        }
    }
    steps
}

/// A denial that matches nothing would leave open what its author takes to be closed.
fn ineffective_denial(acl: &AclBinding) -> Option<String> {
    if acl.permission != Permission::Deny {
        return None;
    }
    acl_names::check_matches(acl).err().map(|problem| format!("it would deny nothing: {problem}"))
}

/// Nodes log in as super users.
fn is_protected(principal: &str, desired: &Desired, state: &State) -> bool {
    let is_paused = principal.strip_prefix("User:").is_some_and(|name| desired.paused_users.contains(name));
    is_paused || state.caller.as_deref() == Some(principal) || state.authorizer.super_users.contains(principal)
}
