//! Follows the source's ACLs and quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;
use vltava_acl::{AclBinding, Permission};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::mirrors::MirrorChange;
use vltava_metadata::mirrors::{MirrorImage, Owned};
use vltava_metadata::quotas::{QuotaEntity, QuotaValues};
use vltava_mirror_admin::Failure;

use crate::link::{Link, Notes};
use crate::node::Node;
use crate::source::Source;

const CHANGES_PER_REQUEST: usize = 1000;

pub async fn run(link: Arc<Link>, mut source: Source) {
    loop {
        let started = Instant::now();
        let warnings = if link.node.follows_metadata() { follow(&link, &mut source).await } else { Ok(vec![]) };
        link.finish_run("ACLs and quotas", started, warnings.map(|warnings| Notes { problems: vec![], warnings }))
            .await;
    }
}

/// Copies what the mirror's settings ask for. Returns warnings about what cannot be copied.
pub async fn follow(link: &Link, source: &mut Source) -> Result<Vec<String>, Failure> {
    let (image, settings, mut warnings) = (link.node.image(), Arc::clone(&source.settings), vec![]);
    let is_wanted = (settings.copies_acls || settings.copies_quotas) && !settings.is_paused;
    let Some(mirror) = image.mirrors.by_name.get(&link.name).filter(|_| is_wanted) else { return Ok(warnings) };
    source.metadata(Some(vec![])).await?;
    if settings.copies_acls {
        let acls = source.acls(&mut warnings).await?;
        warnings.extend(acls.is_none().then(|| "no ACL is copied: the source has no authorizer".to_owned()));
        warnings.extend(acls.as_ref().and(missing_authorizer(&link.node)));
        let changes = acls.map(|acls| acl_changes(&image, mirror, &acls)).unwrap_or_default();
        for acls in changes.chunks(CHANGES_PER_REQUEST) {
            link.node.change(&link.name, MirrorChange::FollowSecurity { acls: acls.to_vec(), quotas: vec![] }).await?;
        }
    }
    if settings.copies_quotas {
        let quotas = source.quotas(&mut warnings).await?;
        for quotas in quota_changes(&image, mirror, quotas, &mut warnings).chunks(CHANGES_PER_REQUEST) {
            link.node
                .change(&link.name, MirrorChange::FollowSecurity { acls: vec![], quotas: quotas.to_vec() })
                .await?;
        }
    }
    Ok(warnings)
}

/// A warning if this broker would not enforce ACLs.
pub fn missing_authorizer(node: &Node) -> Option<String> {
    let is_missing = node.config.properties.get("authorizer.class.name").is_none_or(|name| name.trim().is_empty());
    is_missing.then(|| "ACLs are not enforced here until authorizer.class.name is set".to_owned())
}

/// The changes that restrict access come first, so that no state in between allows more than both ends.
fn acl_changes(image: &ClusterImage, mirror: &MirrorImage, source: &BTreeSet<AclBinding>) -> Vec<(AclBinding, bool)> {
    let added = source.iter().filter(|acl| !image.acls.contains(acl)).map(|acl| (acl.clone(), true));
    let removed = mirror.owned.keys().filter_map(|item| match item {
        Owned::Acl(acl) if !source.contains(acl) => Some((acl.clone(), false)),
        Owned::Acl(_) | Owned::Quota(_) => None,
    });
    let mut changes: Vec<_> = added.chain(removed).collect();
    changes.sort_by_key(|(acl, is_added)| (acl.permission == Permission::Allow) == *is_added);
    changes
}

fn quota_changes(
    image: &ClusterImage,
    mirror: &MirrorImage,
    mut source: BTreeMap<QuotaEntity, QuotaValues>,
    warnings: &mut Vec<String>,
) -> Vec<(QuotaEntity, QuotaValues)> {
    for item in mirror.owned.keys() {
        if let Owned::Quota(entity) = item {
            source.entry(entity.clone()).or_default();
        }
    }
    source.retain(|entity, values| match image.client_quotas.get(entity) {
        Some(current) if current == values => false,
        Some(_) if !mirror.owned.contains_key(&Owned::Quota(entity.clone())) => {
            let names: Vec<_> = entity.parts().map(|(_, name)| name.unwrap_or("<default>")).collect();
            warnings.push(format!("the quotas of {} are not copied: it has its own here", names.join("/")));
            false
        }
        _ => true,
    });
    source.into_iter().collect()
}
