//! The commands that take a change back.

use std::collections::BTreeMap;

use vltava_acl::{AclBinding, PatternType, Permission, ResourceType, WILDCARD};
use vltava_client::admin::{ConfigChange, ConfigResourceType, Partition, QuotaEntity};

use super::Change;
use super::facts::Facts;
use crate::apply::HIDDEN;
use crate::health::shell_words;
use crate::progress::OffsetKind;

const RESTORE: &str = "restore";
const GROUPS_RESET: &str = "groups reset";

/// A command of `vltava`, without the options that select the cluster.
#[derive(Debug)]
pub struct Command {
    name: &'static str,
    operands: Vec<String>,
    options: Vec<String>,
}

impl Command {
    pub(super) fn restores_backup(&self) -> bool {
        self.name == RESTORE
    }

    pub(super) fn line(&self, connection: &[String]) -> String {
        let options = [&self.options[..], connection].concat();
        let words = if self.operands.iter().any(|operand| operand.starts_with('-')) {
            [options, vec!["--".to_owned()], self.operands.clone()].concat()
        } else {
            [self.operands.clone(), options].concat()
        };
        format!("vltava {} {}", self.name, shell_words(&words))
    }
}

pub fn commands(change: &Change, facts: &Facts) -> Vec<Command> {
    let has_acl = |acl: &AclBinding| facts.access.as_ref().is_some_and(|(_, acls)| acls.contains(acl));
    match change {
        Change::Configs { kind, name, changes } => of_configs(*kind, name, changes, facts),
        Change::DeleteTopic(name) if facts.topics.get(name).is_some_and(|topic| topic.is_in_backup) => {
            let options = vec!["--deleted".to_owned(), format!("--topics={name}")];
            vec![Command { name: RESTORE, operands: vec![], options }]
        }
        Change::Reset { group, kind, plan } => {
            let name = if *kind == OffsetKind::Share { "queues reset" } else { GROUPS_RESET };
            let moved = plan.iter().filter(|(_, change)| change.old != Some(change.new));
            resets(name, group, moved.filter_map(|(partition, change)| Some((partition, change.old?))))
        }
        Change::DeleteGroup(name) => match facts.idle_groups.get(name) {
            Some(group) if !group.is_queue => {
                resets(GROUPS_RESET, name, group.offsets.iter().map(|(at, offset)| (at, *offset)))
            }
            _ => vec![],
        },
        Change::AddAcl(acl) if !has_acl(acl) => Vec::from_iter(of_acl(acl, true)),
        Change::RemoveAcl(acl) => Vec::from_iter(of_acl(acl, false)),
        Change::Quota { entity, limits } if facts.quotas.is_some() => of_quota(entity, limits, facts),
        _ => vec![],
    }
}

/// What stays changed after the [`commands`].
pub fn lasting(change: &Change, facts: &Facts) -> Option<String> {
    match change {
        Change::DeleteTopic(name) if facts.topics.contains_key(name) && commands(change, facts).is_empty() => {
            Some(format!("topic {name}"))
        }
        Change::Partitions { topic, .. } => Some(format!("the number of partitions of topic {topic}")),
        Change::DeleteCredential { user, .. } => Some(format!("the password of {user}")),
        Change::Reset { group, kind, plan } if plan.values().any(|change| change.old.is_none()) => {
            Some(format!("the unset offsets of {} {group}", kind.noun()))
        }
        _ => None,
    }
}

/// Whether the [`commands`] would restore a stream application's offsets without its internal topics, or with an older
/// backup of them. It would then never process the input that the missing records came from.
pub fn would_resume_without_state(changes: &[Change]) -> bool {
    changes.iter().any(|change| matches!(change, Change::Reset { .. }))
        && changes.iter().any(|change| matches!(change, Change::DeleteTopic(_)))
}

/// An old secret is unknown, and records that were only in the object store do not come back.
fn of_configs(kind: ConfigResourceType, name: &str, changes: &[ConfigChange], facts: &Facts) -> Vec<Command> {
    let Some(old) = facts.configs.own(kind, name) else { return vec![] };
    let entity = match kind {
        ConfigResourceType::Topic => ["topic", name],
        _ if name.is_empty() => ["broker", "default"],
        _ => ["broker", name],
    };
    let is_secret = |name: &str| old.get(name).is_some_and(|value| value == HIDDEN);
    let known = changes.iter().filter(|it| !is_secret(&it.name) && it.name != "remote.storage.enable");
    let changed = known.filter(|change| old.get(&change.name) != change.value.as_ref());
    let values = changed.map(|change| (change.name.clone(), old.get(&change.name).cloned()));
    restoring(["configs set", "configs unset"], &entity.map(str::to_owned), &[], values)
}

fn of_quota(entity: &QuotaEntity, limits: &[(String, Option<f64>)], facts: &Facts) -> Vec<Command> {
    let old = facts.quotas.as_ref().and_then(|quotas| quotas.get(entity));
    let options = Vec::from_iter(entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("--{kind}={name}"),
        None => format!("--default-{kind}"),
    }));
    let values = limits.iter().map(|(key, _)| (key.clone(), old.and_then(|old| old.get(key)).map(f64::to_string)));
    restoring(["quotas set", "quotas unset"], &[], &options, values)
}

/// Sets the old values, and unsets the keys that had none.
fn restoring(
    names: [&'static str; 2],
    entity: &[String],
    options: &[String],
    old: impl Iterator<Item = (String, Option<String>)>,
) -> Vec<Command> {
    let mut set = vec![];
    let mut unset = vec![];
    for (key, value) in old {
        match value {
            Some(value) => set.push(format!("{key}={value}")),
            None => unset.push(key),
        }
    }
    let needed = names.into_iter().zip([set, unset]).filter(|(_, keys)| !keys.is_empty());
    needed
        .map(|(name, keys)| Command { name, operands: [entity, &keys[..]].concat(), options: options.to_vec() })
        .collect()
}

/// One command for each topic and offset.
fn resets<'a>(name: &'static str, group: &str, offsets: impl Iterator<Item = (&'a Partition, i64)>) -> Vec<Command> {
    let mut alike = BTreeMap::<(&str, i64), Vec<String>>::new();
    for ((topic, index), offset) in offsets {
        alike.entry((topic, offset)).or_default().push(index.to_string());
    }
    let command = |((topic, offset), indexes): ((&str, i64), Vec<String>)| Command {
        name,
        operands: vec![group.to_owned()],
        options: vec![format!("--topic={topic}:{}", indexes.join(",")), format!("--to={offset}"), "--execute".into()],
    };
    alike.into_iter().map(command).collect()
}

fn of_acl(acl: &AclBinding, was_added: bool) -> Option<Command> {
    let mut options = vec![match acl.resource_type {
        ResourceType::Topic => format!("--topic={}", acl.resource_name),
        ResourceType::Group => format!("--group={}", acl.resource_name),
        ResourceType::TransactionalId => format!("--transactional-id={}", acl.resource_name),
        ResourceType::Cluster => "--cluster".to_owned(),
        _ => return None,
    }];
    if acl.pattern_type == PatternType::Prefixed {
        options.push("--prefix".to_owned());
    }
    if was_added || acl.host != WILDCARD {
        options.push(format!("--host={}", acl.host));
    }
    let operation = acl.operation.name().to_ascii_lowercase();
    if was_added {
        options.push(format!("--principal={}", acl.principal));
        options.push(format!("--operation={operation}"));
        options.push(format!("--permission={}", acl.permission.name().to_ascii_lowercase()));
        return Some(Command { name: "acls delete", operands: vec![], options });
    }
    let name = if acl.permission == Permission::Allow { "acls allow" } else { "acls deny" };
    Some(Command { name, operands: vec![acl.principal.clone(), operation], options })
}
