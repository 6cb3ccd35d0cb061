//! Decides which of the source's ACLs a mirror creates, so that access to what it does not copy stays as it is.

use std::collections::BTreeSet;

use vltava_acl::{AclBinding, AclSet, Operation, PatternType, Permission, ResourceType, WILDCARD, WILDCARD_PRINCIPAL};
use vltava_admin_messages::mirrors::Failure;
use vltava_metadata::controller::security::MAX_STORED;
use vltava_metadata::mirrors::{MirrorImage, Owned};

pub struct Scope<'a> {
    /// The topics of both clusters.
    pub topics: BTreeSet<&'a str>,
    /// Whether the mirror copies a topic of this name, or would if the source had one.
    pub is_mirrored: &'a dyn Fn(&str) -> bool,
}

impl Scope<'_> {
    /// Drops the ACLs of other topics. Repeats a prefix or wildcard that also covers other topics for each mirrored topic
    /// and each kept pattern within it, so that access to those is exactly as on the source.
    pub fn apply(
        &self,
        source: &BTreeSet<AclBinding>,
        warnings: &mut Vec<String>,
    ) -> Result<BTreeSet<AclBinding>, Failure> {
        let (mirrored, mut others): (BTreeSet<&str>, _) =
            self.topics.iter().partition(|topic| (self.is_mirrored)(topic));
        // A grant must not outlast a denial within it that is dropped.
        let named =
            source.iter().filter(|acl| acl.resource_type == ResourceType::Topic && acl.resource_name != WILDCARD);
        others.extend(named.map(|acl| acl.resource_name.as_str()).filter(|name| !(self.is_mirrored)(name)));
        let (mut kept, too_wide): (BTreeSet<_>, _) = source.iter().cloned().partition(|acl| match prefix(acl) {
            _ if acl.resource_type != ResourceType::Topic => true,
            None => (self.is_mirrored)(&acl.resource_name),
            Some(prefix) => {
                (self.is_mirrored)(prefix) && others.range(prefix..).next().is_none_or(|it| !it.starts_with(prefix))
            }
        });
        let patterns = kept.iter().filter(|acl| acl.resource_type == ResourceType::Topic);
        let mut targets: BTreeSet<_> = patterns.map(|acl| (acl.resource_name.clone(), acl.pattern_type)).collect();
        targets.extend(mirrored.into_iter().map(|topic| (topic.to_owned(), PatternType::Literal)));
        for (acl, prefix) in too_wide.iter().filter_map(|acl| Some((acl, prefix(acl)?))) {
            let within = targets.range((prefix.to_owned(), PatternType::Literal)..);
            let mut within = within.take_while(|(name, _)| name.starts_with(prefix)).cloned().peekable();
            warnings.extend(within.peek().map(|_| format!("the ACL {acl} is copied for the mirrored topics only")));
            kept.extend(within.map(|(resource_name, pattern_type)| AclBinding {
                resource_name,
                pattern_type,
                ..acl.clone()
            }));
            if kept.len() > MAX_STORED {
                return Err(Failure::new(format!("the mirrored topics would need more than {MAX_STORED} ACLs")));
            }
        }
        Ok(kept)
    }
}

/// Removes the source's ACLs on the cluster if they would take away a right that someone has here, and returns a warning.
/// They go together, because an ALLOW without its DENY would grant too much.
pub fn prevent_lockout(
    source: &mut BTreeSet<AclBinding>,
    here: &AclSet,
    mirror: &MirrorImage,
    is_open_without_acls: bool,
) -> Option<String> {
    let is_on_cluster = |acl: &&AclBinding| acl.resource_type == ResourceType::Cluster;
    let theirs: Vec<_> = source.iter().filter(is_on_cluster).collect();
    let mut ours: Vec<_> = here.iter().filter(is_on_cluster).collect();
    let cause = if is_open_without_acls && ours.is_empty() && !theirs.is_empty() {
        "they would end allow.everyone.if.no.acl.found for it; first run `vltava acls allow ADMINISTRATOR all --cluster`"
            .to_owned()
    } else {
        ours.retain(|acl| !mirror.owned.contains_key(&Owned::Acl((*acl).clone())));
        let mut denials = theirs.iter().filter(|acl| acl.permission == Permission::Deny && !ours.contains(acl));
        let (deny, allow) = denials.find_map(|deny| Some((deny, ours.iter().find(|allow| overrides(deny, allow))?)))?;
        format!("{deny} would override {allow}")
    };
    source.retain(|acl| !is_on_cluster(&acl));
    Some(format!("the ACLs on the cluster are not copied: {cause}"))
}

fn overrides(deny: &AclBinding, allow: &AclBinding) -> bool {
    let both = [deny, allow];
    allow.permission == Permission::Allow
        && (deny.principal == allow.principal || both.iter().any(|acl| acl.principal == WILDCARD_PRINCIPAL))
        && (deny.operation == allow.operation || both.iter().any(|acl| acl.operation == Operation::All))
}

/// `None` if the ACL names one resource.
pub fn prefix(acl: &AclBinding) -> Option<&str> {
    match acl.pattern_type {
        PatternType::Prefixed => Some(&acl.resource_name),
        PatternType::Literal => (acl.resource_name == WILDCARD).then_some(""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` allows and `-` denies. `a.` is a prefix, and `@alice` is that user on the cluster.
    fn acls(text: &str) -> BTreeSet<AclBinding> {
        let parse = |word: &str| {
            let (name, user) = word[1..].split_once('@').unwrap_or((&word[1..], "*"));
            AclBinding {
                resource_type: if name.is_empty() { ResourceType::Cluster } else { ResourceType::Topic },
                pattern_type: if name.ends_with('.') { PatternType::Prefixed } else { PatternType::Literal },
                resource_name: name.trim_end_matches('.').to_owned(),
                principal: format!("User:{user}"),
                host: WILDCARD.to_owned(),
                operation: Operation::All,
                permission: if word.starts_with('+') { Permission::Allow } else { Permission::Deny },
            }
        };
        text.split_whitespace().map(parse).collect()
    }

    #[test]
    fn no_copied_acl_applies_to_another_topic() {
        let scope = Scope { topics: ["a1", "b1", "bx"].into(), is_mirrored: &|topic| !topic.contains('x') };
        for (source, expected) in [
            ("+a1 +future +bx +x. +@alice", "+a1 +future +@alice"),
            ("+a. +b.", "+a. +b1"),
            ("-* +a. +future", "-a1 -b1 -a. +a. -future +future"),
        ] {
            assert_eq!(scope.apply(&acls(source), &mut vec![]), Ok(acls(expected)), "{source}");
        }
        let whole = Scope { is_mirrored: &|_| true, ..scope };
        assert_eq!(whole.apply(&acls("+* -b."), &mut vec![]), Ok(acls("+* -b.")));
    }

    #[test]
    fn a_grant_does_not_cover_a_name_whose_denial_is_dropped() {
        let scope = Scope { topics: ["a"].into(), is_mirrored: &|topic| !topic.contains('x') };
        assert_eq!(scope.apply(&acls("+* -x -xy."), &mut vec![]), Ok(acls("+a")));
    }

    #[test]
    fn nobody_loses_a_right_on_the_cluster() {
        for (source, here, is_open, expected) in [
            ("+@bob +t", "", true, "+t"),
            ("+@bob +t", "", false, "+@bob +t"),
            ("+@bob -@eve", "+@alice", true, "+@bob -@eve"),
            ("+@bob -@alice", "+@alice", false, ""),
            ("+@bob -@*", "+@alice", false, ""),
        ] {
            let mut copied = acls(source);
            let warning = prevent_lockout(&mut copied, &acls(here).into_iter().collect(), &Default::default(), is_open);
            assert_eq!((copied, warning.is_some()), (acls(expected), source != expected), "{source} beside {here}");
        }
    }
}
