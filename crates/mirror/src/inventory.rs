//! Finds the state that a mirror's source has and this cluster lacks, for each kind of the inventory.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use vltava_acl::{AclBinding, AclSet, Authorizer, Decision, Operation, Requester, Resource, ResourceType};
use vltava_admin_messages::inventory::{Kind, REDRIVE_SUFFIX, SCHEMAS_TOPIC};
use vltava_admin_messages::mirrors::Failure;
use vltava_admin_messages::mirrors::messages::Survey;
use vltava_admin_messages::mirrors::omissions::Omission;
use vltava_client::admin::ConfigResourceType;
use vltava_metadata::ClusterImage;
use vltava_metadata::configs::ConfigSource;

use crate::link::Link;
use crate::node::Node;
use crate::schemas::hidden::{self, Presence};
use crate::security::{quota_name, wanted_acls};
use crate::source::{Source, check};
use crate::topics::{BROKER_TOPICS, Selection, some};

struct Inventory<'a> {
    node: &'a Node,
    image: &'a ClusterImage,
    name: &'a str,
    source: &'a mut Source,
    selection: &'a Selection,
    survey: &'a Survey,
}

/// For the topics of `survey`. A kind that cannot be read is named with the reason.
pub async fn take(link: &Link, source: &mut Source, selection: &Selection, survey: &Survey) -> BTreeSet<Omission> {
    let image = link.node.image();
    let mut omissions = BTreeSet::new();
    let mut inventory = Inventory { node: &link.node, image: &image, name: &link.name, source, selection, survey };
    for &kind in Kind::ALL {
        let found = match kind {
            Kind::Topics => Ok(inventory.topics()),
            Kind::Schemas => inventory.schemas().await,
            Kind::RedrivePositions => Ok(inventory.redrive_positions()),
            Kind::ClusterConfigs => inventory.cluster_configs().await,
            Kind::Acls => inventory.acls().await,
            Kind::Quotas => inventory.quotas().await,
            Kind::Users => inventory.users().await,
            // Each coordinator reports these for its own groups.
            Kind::Offsets | Kind::Queues | Kind::GroupConfigs => continue,
            // Applications do not depend on the source's.
            Kind::Mirrors | Kind::BrokerConfigs | Kind::Members | Kind::Producers | Kind::Topology => continue,
        };
        omissions
            .extend(found.unwrap_or_else(|failure| vec![Omission::named(kind, format!("not checked: {failure}"))]));
    }
    omissions
}

impl Inventory<'_> {
    fn topics(&self) -> Vec<Omission> {
        let absent = self.selection.metadata.iter().filter(|(name, topic)| {
            let is_plain = Kind::of_topic(name) == Kind::Topics && !BROKER_TOPICS.contains(&name.as_str());
            is_plain && !topic.is_internal && self.image.topic_id(name).is_none()
        });
        named(Kind::Topics, absent.map(|(name, _)| name.clone()))
    }

    async fn schemas(&mut self) -> Result<Vec<Omission>, Failure> {
        let copied = self.selection.unsafe_schemas.iter().filter(|(topic, _)| self.survey.topics.contains_key(*topic));
        let mut found =
            Vec::from_iter(copied.map(|(topic, why)| Omission::noticed(Kind::Schemas, format!("{topic}: {why}"))));
        if self.selection.metadata.contains_key(SCHEMAS_TOPIC) && self.image.topic_id(SCHEMAS_TOPIC).is_none() {
            found.push(Omission::named(Kind::Schemas, SCHEMAS_TOPIC));
        }
        if !self.selection.metadata.contains_key(SCHEMAS_TOPIC) {
            let topics = Vec::from_iter(self.survey.topics.keys().filter_map(|it| self.selection.metadata.get(it)));
            let users = hidden::users(self.node, self.source, &topics, &[Presence::Present, Presence::Unknown]).await?;
            found.extend(users.iter().map(|(topic, why)| Omission::noticed(Kind::Schemas, format!("{topic}: {why}"))));
        }
        Ok(found)
    }

    /// Without its positions, a redrive sends all of a topic's dead letters again.
    fn redrive_positions(&self) -> Vec<Omission> {
        let absent = self.selection.metadata.keys().filter(|topic| self.image.topic_id(topic).is_none());
        let needed = absent
            .filter(|topic| topic.strip_suffix(REDRIVE_SUFFIX).is_some_and(|it| self.survey.topics.contains_key(it)));
        needed.map(|topic| Omission::noticed(Kind::RedrivePositions, format!("{topic} is not mirrored"))).collect()
    }

    async fn cluster_configs(&mut self) -> Result<Vec<Omission>, Failure> {
        let described = self.source.configs(None, ConfigResourceType::Broker, &[""]).await?.pop().unwrap_or_default();
        check(described.error_code, "DescribeConfigs on the cluster")?;
        let here = self.node.configs(self.image);
        let different = described.configs.iter().filter(|entry| {
            let is_dynamic = entry.config_source == ConfigSource::DynamicDefaultBroker.code();
            is_dynamic && here.broker_value(&entry.name).value.as_deref() != entry.value.as_deref()
        });
        Ok(named(Kind::ClusterConfigs, different.map(|entry| entry.name.to_string())))
    }

    async fn acls(&mut self) -> Result<Vec<Omission>, Failure> {
        let mut wanted = wanted_acls(self.node, self.name, self.source, &mut vec![]).await?.unwrap_or_default();
        let is_elsewhere =
            |topic: &str| self.selection.metadata.contains_key(topic) && !self.survey.topics.contains_key(topic);
        wanted.retain(|acl| acl.resource_type != ResourceType::Topic || !is_elsewhere(&acl.resource_name));
        let ours = &self.node.image().acls;
        let theirs = AclSet::from_iter(wanted.iter().cloned());
        let missing = wanted.iter().filter(|acl| !ours.contains(acl));
        let (noticed, others): (Vec<_>, Vec<_>) = missing.partition(|acl| {
            self.node.authorizer.as_ref().is_some_and(|here| changes_rights(acl, &theirs, here, ours))
        });
        let item = |acls: Vec<&AclBinding>| {
            (!acls.is_empty()).then(|| some(&Vec::from_iter(acls.iter().map(|acl| acl.to_string()))))
        };
        let noticed = item(noticed).map(|item| Omission::noticed(Kind::Acls, item));
        Ok(noticed.into_iter().chain(item(others).map(|item| Omission::named(Kind::Acls, item))).collect())
    }

    async fn quotas(&mut self) -> Result<Vec<Omission>, Failure> {
        let image = self.node.image();
        let quotas = self.source.quotas(&image, &mut vec![]).await?;
        let different = quotas.iter().filter(|(entity, values)| image.client_quotas.get(entity) != Some(values));
        // A mirror that copies quotas warns of those that it does not replace.
        let is_own = |entity| self.source.settings.copies_quotas && image.client_quotas.get(entity).is_some();
        Ok(named(Kind::Quotas, different.filter(|(entity, _)| !is_own(*entity)).map(|(entity, _)| quota_name(entity))))
    }

    async fn users(&mut self) -> Result<Vec<Omission>, Failure> {
        let users = self.source.users().await?.into_iter();
        Ok(named(Kind::Users, users.filter(|user| self.image.scram_credentials.of_user(user).next().is_none())))
    }
}

/// One omission for all names, or none.
fn named(kind: Kind, names: impl Iterator<Item = String>) -> Vec<Omission> {
    let names = Vec::from_iter(names);
    Vec::from_iter((!names.is_empty()).then(|| Omission::named(kind, some(&names))))
}

/// Whether an application is refused here what the source's ACLs allow it, or allowed what they deny. Other ACLs than
/// the source's can give the same rights.
fn changes_rights(acl: &AclBinding, theirs: &AclSet, here: &Authorizer, ours: &AclSet) -> bool {
    let address = acl.host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let requester = Requester { principal: &acl.principal, address };
    let resource = Resource { resource_type: acl.resource_type, name: &acl.resource_name };
    let is_application =
        matches!(acl.resource_type, ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId);
    let operations = acl.resource_type.operations().iter().copied();
    let mut operations = operations.filter(|it| is_application && [*it, Operation::All].contains(&acl.operation));
    operations.any(|operation| {
        let is_allowed = here.decide(ours, requester, operation, resource).is_allowed();
        match Authorizer::default().decide(theirs, requester, operation, resource) {
            Decision::AllowedBy(_) => !is_allowed,
            Decision::DeniedBy(_) => is_allowed,
            Decision::SuperUser | Decision::NoMatchingAcl | Decision::NoAclFound { .. } => false,
        }
    })
}
