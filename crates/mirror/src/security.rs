//! Follows the source's ACLs and quotas.

mod scope;
mod sharing;
pub mod surplus;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;
use vltava_acl::{AclBinding, Permission, ResourceType};
use vltava_admin_messages::mirrors::{Failure, TopicPattern};
use vltava_metadata::ClusterImage;
use vltava_metadata::controller::mirrors::MirrorChange;
use vltava_metadata::mirrors::{MirrorImage, Owned};
use vltava_metadata::quotas::{QuotaEntity, QuotaValues};

use crate::groups;
use crate::link::{Link, Notes};
use crate::node::Node;
use crate::source::Source;
use crate::topics::BROKER_TOPICS;
use scope::Scope;
use sharing::{Names, Sharing};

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
    let image = link.node.image();
    let settings = Arc::clone(&source.settings);
    let mut warnings = vec![];
    let is_wanted = (settings.copies_acls || settings.copies_quotas) && !settings.is_paused;
    let Some(mirror) = image.mirrors.by_name.get(&link.name).filter(|_| is_wanted) else { return Ok(warnings) };
    source.metadata(Some(vec![])).await?;
    if settings.copies_acls {
        let acls = wanted_acls(&link.node, &link.name, source, &mut warnings).await?;
        warnings.extend(acls.is_none().then(|| "no ACL is copied: the source has no authorizer".to_owned()));
        let changes = acls.map(|acls| acl_changes(&image, mirror, &acls)).unwrap_or_default();
        for acls in changes.chunks(CHANGES_PER_REQUEST) {
            link.node.change(&link.name, MirrorChange::FollowSecurity { acls: acls.to_vec(), quotas: vec![] }).await?;
        }
    }
    if settings.copies_quotas {
        let quotas = source.quotas(&image, &mut warnings).await?;
        for quotas in quota_changes(&image, mirror, quotas, &mut warnings).chunks(CHANGES_PER_REQUEST) {
            link.node
                .change(&link.name, MirrorChange::FollowSecurity { acls: vec![], quotas: quotas.to_vec() })
                .await?;
        }
    }
    Ok(warnings)
}

pub fn quota_name(entity: &QuotaEntity) -> String {
    Vec::from_iter(entity.parts().map(|(_, name)| name.unwrap_or("<default>"))).join("/")
}

/// The ACLs that a mirror, which need not exist yet, gives this cluster. `None` if the source has no authorizer.
pub async fn wanted_acls(
    node: &Node,
    name: &str,
    source: &mut Source,
    warnings: &mut Vec<String>,
) -> Result<Option<BTreeSet<AclBinding>>, Failure> {
    let Some(acls) = source.acls(warnings).await? else { return Ok(None) };
    let theirs = source.metadata(None).await?;
    let image = node.image();
    let settings = Arc::clone(&source.settings);
    let mirror = image.mirrors.by_name.get(name).cloned().unwrap_or_default();
    if node.authorizer.is_none() {
        warnings.push("ACLs are not enforced here until authorizer.class.name is set".to_owned());
    }
    let included = TopicPattern::new(&settings.topics)?;
    let excluded = TopicPattern::new(&settings.exclude)?;
    let is_mirrored = |topic: &str| match image.topic_id(topic).filter(|_| !BROKER_TOPICS.contains(&topic)) {
        Some(id) => {
            mirror.promoted.contains_key(topic) || image.mirrors.topics.get(&id).is_some_and(|it| it.mirror == name)
        }
        None => included.matches(topic) && !excluded.matches(topic),
    };
    let topics = theirs.keys().chain(image.topics.values().map(|topic| &topic.name)).map(String::as_str);
    let topics = topics.filter(|topic| !BROKER_TOPICS.contains(topic)).collect();
    let mut acls = Scope { topics, is_mirrored: &is_mirrored }.apply(&acls, warnings)?;
    let sharing = Sharing {
        is_partial: settings.topics.trim() != TopicPattern::ALL,
        has_own_topics: image
            .topic_ids
            .keys()
            .any(|topic| !BROKER_TOPICS.contains(&topic.as_str()) && !is_mirrored(topic)),
        is_open_without_acls: node.authorizer.as_ref().is_some_and(|it| it.allow_everyone_if_no_acl_found),
    };
    let too_wide = sharing.take_too_wide(&mut acls, warnings);
    let mut names = Names::new();
    if too_wide.iter().any(|acl| acl.resource_type == ResourceType::Group) {
        names.insert(ResourceType::Group, groups::readers(source, &is_mirrored).await?);
    }
    if too_wide.iter().any(|acl| acl.resource_type == ResourceType::TransactionalId) {
        let ids = source.transactional_ids().await?.unwrap_or_default();
        names.insert(ResourceType::TransactionalId, ids.into_iter().collect());
    }
    acls.extend(sharing::narrow(&too_wide, &names, warnings)?);
    warnings.extend(scope::prevent_lockout(&mut acls, &image.acls, &mirror, sharing.is_open_without_acls));
    if sharing.has_own_topics {
        let grants =
            acls.iter().filter(|it| it.resource_type == ResourceType::Cluster && it.permission == Permission::Allow);
        warnings.extend(grants.map(|acl| format!("the ACL {acl} is copied, and applies to this whole cluster")));
    }
    Ok(Some(acls))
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
            warnings.push(format!("the quotas of {} are not copied: it has its own here", quota_name(entity)));
            false
        }
        _ => true,
    });
    source.into_iter().collect()
}
