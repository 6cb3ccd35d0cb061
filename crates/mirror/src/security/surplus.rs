//! The ACLs and quotas of this cluster that differ from the source's, and that the mirror did not create. In a failback,
//! the source has revoked or changed them.

use vltava_acl::{AclBinding, ResourceType};
use vltava_admin_messages::mirrors::{Failure, TopicPattern};
use vltava_metadata::controller::security::{MAX_FILTERS_PER_REQUEST, QuotaAlteration};
use vltava_metadata::controller::{ControllerRequest, ControllerResponse};
use vltava_metadata::mirrors::Owned;
use vltava_metadata::quotas::{QuotaEntity, QuotaValues};

use super::{CHANGES_PER_REQUEST, follow, quota_name, scope, wanted_acls};
use crate::link::Link;
use crate::node::{refused, unanswered};
use crate::source::Source;
use crate::topics::{BROKER_TOPICS, some};

#[derive(Default)]
pub struct Surplus {
    acls: Vec<AclBinding>,
    quotas: Vec<(QuotaEntity, QuotaValues)>,
    /// These differ too, but may serve this cluster's administrators or its own topics.
    shared: Vec<String>,
}

impl Surplus {
    pub async fn find(link: &Link, source: &mut Source) -> Result<Self, Failure> {
        let image = link.node.image();
        let settings = source.settings.clone();
        let mut found = Self::default();
        let Some(mirror) = image.mirrors.by_name.get(&link.name) else { return Ok(found) };
        let topics = image.topics.values().filter(|topic| !BROKER_TOPICS.contains(&topic.name.as_str()));
        let (copies, own): (Vec<_>, Vec<_>) = topics
            .partition(|topic| image.mirrors.topics.get(&topic.topic_id).is_some_and(|it| it.mirror == link.name));
        let is_whole = settings.topics.trim() == TopicPattern::ALL;
        if settings.copies_acls
            && let Some(theirs) = source.acls(&mut vec![]).await?
            && let Some(wanted) = wanted_acls(&link.node, &link.name, source, &mut vec![]).await?
        {
            for acl in image.acls.iter().filter(|acl| !theirs.contains(acl) && !wanted.contains(acl)) {
                let [on_copy, on_own] = [&copies, &own].map(|topics| topics.iter().any(|it| covers(acl, &it.name)));
                if mirror.owned.contains_key(&Owned::Acl(acl.clone())) || !(is_whole || on_copy) {
                    continue;
                }
                if acl.resource_type != ResourceType::Cluster && !on_own && (on_copy || own.is_empty()) {
                    found.acls.push(acl.clone());
                } else {
                    found.shared.push(format!("ACL {acl}"));
                }
            }
        }
        if settings.copies_quotas && is_whole {
            let theirs = source.quotas(&image, &mut vec![]).await?;
            for (entity, values) in image.client_quotas.iter() {
                if theirs.get(entity) == Some(values) || mirror.owned.contains_key(&Owned::Quota(entity.clone())) {
                    continue;
                }
                if own.is_empty() {
                    found.quotas.push((entity.clone(), values.clone()));
                } else {
                    found.shared.push(format!("quotas of {}", quota_name(entity)));
                }
            }
        }
        Ok(found)
    }

    /// Each with whether [`Surplus::replace`] changes it.
    pub fn list(&self) -> Vec<(String, bool)> {
        let kept = self.shared.iter().map(|name| (name.clone(), false));
        self.names().into_iter().map(|name| (name, true)).chain(kept).collect()
    }

    fn names(&self) -> Vec<String> {
        let quotas = self.quotas.iter().map(|(entity, _)| format!("quotas of {}", quota_name(entity)));
        self.acls.iter().map(|acl| format!("ACL {acl}")).chain(quotas).collect()
    }

    pub fn warnings(&self, mirror: &str) -> Vec<String> {
        let command = format!("in a failback, run `vltava mirror replace-rights {mirror}`");
        let lists = [(self.names(), command.as_str()), (self.shared.clone(), "delete those that it has revoked")];
        let lists = lists.into_iter().filter(|(names, _)| !names.is_empty());
        lists
            .map(|(names, advice)| {
                format!("rights that the source lacks stay in effect here; {advice}: {}", some(&names))
            })
            .collect()
    }

    /// Deletes them, and then copies the source's.
    pub async fn replace(self, link: &Link, source: &mut Source) -> Result<(), Failure> {
        let removal = |(entity, values): &(QuotaEntity, QuotaValues)| QuotaAlteration {
            entity: entity.clone(),
            changes: values.keys().map(|key| (*key, None)).collect(),
        };
        let mut requests = Vec::from_iter(self.quotas.chunks(CHANGES_PER_REQUEST).map(|quotas| {
            ControllerRequest::AlterClientQuotas {
                alterations: quotas.iter().map(removal).collect(),
                validate_only: false,
            }
        }));
        // Grants go before denials, so that no state in between allows more than both ends.
        let mut acls = self.acls;
        acls.sort_by_key(|acl| acl.permission == vltava_acl::Permission::Deny);
        for acls in acls.chunks(MAX_FILTERS_PER_REQUEST) {
            requests.push(ControllerRequest::DeleteAcls(acls.iter().cloned().map(Into::into).collect()));
        }
        for request in requests {
            let decided = match link.node.ask(request).await {
                Some(ControllerResponse::DeleteAcls(decided)) => decided.map(|(offset, _)| offset),
                Some(ControllerResponse::AlterClientQuotas(decided)) => decided
                    .and_then(|(offset, results)| results.into_iter().collect::<Result<(), _>>().map(|()| offset)),
                _ => return Err(unanswered()),
            };
            link.node.wait_for_image(decided.map_err(refused)?).await;
        }
        follow(link, source).await.map(drop)
    }
}

fn covers(acl: &AclBinding, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic
        && scope::prefix(acl).map_or(acl.resource_name == topic, |prefix| topic.starts_with(prefix))
}
