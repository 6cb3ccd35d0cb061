//! Decides which of the source's ACLs on groups, transactional ids and the cluster may apply here, where other
//! applications may run too.

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD, WILDCARD_PRINCIPAL};
use vltava_admin_messages::mirrors::Failure;
use vltava_metadata::controller::security::MAX_STORED;

use super::scope::prefix;

#[derive(Clone, Copy, Default)]
pub struct Sharing {
    /// `--topics` selects a part of the source.
    pub is_partial: bool,
    pub has_own_topics: bool,
    /// `allow.everyone.if.no.acl.found`.
    pub is_open_without_acls: bool,
}

/// The groups that read the mirrored topics, and the source's transactional ids.
pub type Names = BTreeMap<ResourceType, BTreeSet<String>>;

impl Sharing {
    /// The ACLs that must not apply to this cluster's own groups and transactional ids. [`narrow`] takes them.
    pub fn take_too_wide(self, acls: &mut BTreeSet<AclBinding>, warnings: &mut Vec<String>) -> BTreeSet<AclBinding> {
        if self.is_partial {
            Self::withhold_administration(acls, warnings);
        }
        let on_topics = acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic);
        let users = BTreeSet::from_iter(on_topics.map(|acl| acl.principal.as_str()));
        let is_user = |principal: &str| {
            principal == WILDCARD_PRINCIPAL || users.contains(principal) || users.contains(WILDCARD_PRINCIPAL)
        };
        let mut too_wide = BTreeSet::new();
        for kind in [ResourceType::Group, ResourceType::TransactionalId] {
            let of_kind = || acls.iter().filter(move |acl| acl.resource_type == kind);
            // They go together, because an ALLOW without its DENY would grant too much.
            let locks_out = (self.is_partial || self.has_own_topics)
                && (self.is_open_without_acls || of_kind().any(|acl| acl.permission == Permission::Deny));
            let grants_more =
                |acl: &AclBinding| self.is_partial && (prefix(acl) == Some("") || !is_user(&acl.principal));
            too_wide.extend(of_kind().filter(|acl| locks_out || grants_more(acl)).cloned());
        }
        acls.retain(|acl| !too_wide.contains(acl));
        too_wide
    }

    /// Producers before Kafka 3.0 need IdempotentWrite on the cluster, which administers nothing.
    fn withhold_administration(acls: &mut BTreeSet<AclBinding>, warnings: &mut Vec<String>) {
        let mut principals = BTreeSet::new();
        acls.retain(|acl| {
            let is_kept = match acl.resource_type {
                ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId => true,
                ResourceType::Cluster => acl.operation == Operation::IdempotentWrite,
                ResourceType::DelegationToken | ResourceType::User => false,
            };
            principals.extend((!is_kept).then(|| acl.principal.clone()));
            is_kept
        });
        let why = "a mirror of some topics does not copy the source's administrators";
        warnings.extend(principals.iter().map(|it| format!("the ACLs of {it} on the cluster are not copied: {why}")));
    }
}

/// Repeats each ACL for the names that it covers.
pub fn narrow(
    too_wide: &BTreeSet<AclBinding>,
    names: &Names,
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<AclBinding>, Failure> {
    let mut narrowed = BTreeSet::new();
    for acl in too_wide {
        let covers = |name: &&String| prefix(acl).map_or(**name == acl.resource_name, |it| name.starts_with(it));
        // An ACL for a group that is named `*` would cover all groups.
        let literal = names.get(&acl.resource_type).into_iter().flatten().filter(|name| *name != WILDCARD);
        let covered = Vec::from_iter(literal.filter(covers));
        if prefix(acl).is_some() || covered.is_empty() {
            let count = covered.len();
            warnings.push(format!("the ACL {acl} is copied only for the {count} name(s) that move with the mirror"));
        }
        narrowed.extend(covered.into_iter().map(|name| AclBinding {
            resource_name: name.clone(),
            pattern_type: PatternType::Literal,
            ..acl.clone()
        }));
        if narrowed.len() > MAX_STORED {
            return Err(Failure::new(format!("the mirrored groups would need more than {MAX_STORED} ACLs")));
        }
    }
    Ok(narrowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` allows and `-` denies. Then `t`, `g` or `c` for the type, the name, `.` for a prefix, and the user.
    fn acls(text: &str) -> BTreeSet<AclBinding> {
        let parse = |word: &str| {
            let (name, user) = word[2..].split_once('@').unwrap();
            AclBinding {
                resource_type: match &word[1..2] {
                    "t" => ResourceType::Topic,
                    "g" => ResourceType::Group,
                    _ => ResourceType::Cluster,
                },
                pattern_type: if name.ends_with('.') { PatternType::Prefixed } else { PatternType::Literal },
                resource_name: name.trim_end_matches('.').to_owned(),
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation: Operation::All,
                permission: if word.starts_with('+') { Permission::Allow } else { Permission::Deny },
            }
        };
        text.split_whitespace().map(parse).collect()
    }

    #[test]
    fn no_copied_acl_takes_a_right_on_another_group_or_administers_a_shared_cluster() {
        let whole = Sharing { is_open_without_acls: true, ..Sharing::default() };
        let partial = Sharing { is_partial: true, ..Sharing::default() };
        let shared = Sharing { has_own_topics: true, ..Sharing::default() };
        for (sharing, source, expected) in [
            (whole, "+g*@a +c@a", "+g*@a +c@a"),
            (shared, "+g*@a +c@a", "+g*@a +c@a"),
            (shared, "+g*@a -gb.@a", "+gapp@a"),
            (Sharing { has_own_topics: true, ..whole }, "+g*@a +gbilling@a", "+gapp@a"),
            (partial, "+tx@a +g*@a +gnew.@a +gbilling@b +c@a", "+tx@a +gapp@a +gnew.@a"),
        ] {
            let mut kept = acls(source);
            let too_wide = sharing.take_too_wide(&mut kept, &mut vec![]);
            let names = [(ResourceType::Group, ["app", "*"].map(str::to_owned).into())].into();
            kept.extend(narrow(&too_wide, &names, &mut vec![]).unwrap());
            assert_eq!(kept, acls(expected), "{source}");
        }
    }
}
