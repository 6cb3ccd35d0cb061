//! Reads a file's text into [`Desired`]. The caller reads the files and variables that it refers to.

mod json;
mod strimzi;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::{AclBinding, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD};
use vltava_client::admin::QuotaEntity;
use vltava_schema::{Format, Level, Reference};
use vltava_schema_client::Definition;
use vltava_security::sasl::ScramMechanism;

use super::desired::{
    DEFAULT_ENTITY, Desired, FileError, HIDDEN, Place, Quota, Resource, Schema, Setting, Settings, Topic, User,
};
use crate::acl_names;
use crate::units;
use yaml::{Node, Value};

const SECTIONS: [&str; 6] = ["topics", "configs", "users", "acls", "quotas", "schemas"];

/// The keys that name an ACL's resource.
pub const ACL_RESOURCES: [(&str, ResourceType); 6] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("cluster", ResourceType::Cluster),
    ("transactionalId", ResourceType::TransactionalId),
    ("delegationToken", ResourceType::DelegationToken),
    ("user", ResourceType::User),
];

/// The keys that name a quota's entity, with Kafka's entity types.
pub const QUOTA_ENTITIES: [(&str, &str); 3] = [("user", "user"), ("clientId", "client-id"), ("ip", "ip")];

const QUOTAS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

const PERMISSIONS: [(&str, Permission); 2] = [("allow", Permission::Allow), ("deny", Permission::Deny)];

/// Where a value is that the file does not hold itself.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    File(&'a str),
    Variable(&'a str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Password,
    Config,
    Schema,
}

/// Reads a source. `None` leaves a secret as it is stored.
pub type Sources<'a> = &'a dyn Fn(Source<'_>, Purpose) -> Result<Option<String>, String>;

type Outcome = Result<(), FileError>;

impl Desired {
    /// Adds what a file says. `file` is its name in messages.
    pub fn read(&mut self, file: &str, text: &str, sources: Sources<'_>) -> Result<(), FileError> {
        let documents = match vltava_json::from_str(text) {
            Ok(root) => vec![json::read(file, text, root)?],
            Err(_) => yaml::parse(file, text)?,
        };
        if documents.is_empty() {
            return Err(Place { file: file.into(), line: 1 }.error("the file is empty"));
        }
        for document in &documents {
            if document.get("kind").is_some() {
                strimzi::read(self, document)?;
            } else {
                self.read_sections(document, sources)?;
            }
        }
        Ok(())
    }

    fn read_sections(&mut self, document: &Node, sources: Sources<'_>) -> Outcome {
        for (key, node) in document.map()?.iter().filter(|(key, _)| !key.starts_with("x-")) {
            node.check_key(key, &SECTIONS)?;
        }
        if let Some(topics) = document.get("topics") {
            self.topics.get_or_insert_default();
            topics.list()?.iter().try_for_each(|topic| self.read_topic(topic, sources))?;
        }
        if let Some(configs) = document.get("configs") {
            self.read_configs(configs, sources)?;
        }
        if let Some(users) = document.get("users") {
            self.users.get_or_insert_default();
            users.list()?.iter().try_for_each(|user| self.read_user(user, sources))?;
        }
        if let Some(acls) = document.get("acls") {
            self.acls.get_or_insert_default();
            acls.list()?.iter().try_for_each(|acl| self.read_acl(acl))?;
        }
        if let Some(quotas) = document.get("quotas") {
            self.quotas.get_or_insert_default();
            quotas.list()?.iter().try_for_each(|quota| self.read_quota(quota))?;
        }
        if let Some(schemas) = document.get("schemas") {
            self.schemas.get_or_insert_default();
            schemas.list()?.iter().try_for_each(|schema| self.read_schema(schema, sources))?;
        }
        Ok(())
    }

    fn read_topic(&mut self, node: &Node, sources: Sources<'_>) -> Outcome {
        node.check_keys(&["name", "partitions", "replicationFactor", "config"])?;
        let name = node.require("name")?;
        self.add_topic(name, node.get("partitions"), node.get("replicationFactor"))?;
        match node.get("config") {
            Some(config) => self.add_settings(Resource::Topic(name.name()?.to_owned()), config, sources),
            None => Ok(()),
        }
    }

    fn add_topic(&mut self, name: &Node, partitions: Option<&Node>, replication_factor: Option<&Node>) -> Outcome {
        let topic = Topic {
            place: name.place.clone(),
            partitions: partitions.map(Node::positive).transpose()?,
            replication_factor: replication_factor.map(Node::positive).transpose()?,
        };
        let first = self.topics.get_or_insert_default().insert(name.name()?.to_owned(), topic);
        once(first.map(|first| first.place), &name.place, "this topic")
    }

    fn read_configs(&mut self, node: &Node, sources: Sources<'_>) -> Outcome {
        node.check_keys(&["cluster", "brokers", "groups"])?;
        if let Some(cluster) = node.get("cluster") {
            self.add_settings(Resource::Cluster, cluster, sources)?;
        }
        for (id, broker) in node.get("brokers").map(Node::map).transpose()?.into_iter().flatten() {
            let id = id.parse::<i32>().map_err(|_| broker.place.error(format!("{id:?} is not a broker id")))?;
            self.add_settings(Resource::Broker(id), broker, sources)?;
        }
        for (id, group) in node.get("groups").map(Node::map).transpose()?.into_iter().flatten() {
            self.add_settings(Resource::Group(id.clone()), group, sources)?;
        }
        Ok(())
    }

    fn add_settings(&mut self, resource: Resource, node: &Node, sources: Sources<'_>) -> Outcome {
        let mut values = BTreeMap::new();
        for (name, node) in node.map()? {
            let (value, is_secret) = match &node.value {
                Value::Map(_) => (resolve(node, Purpose::Config, sources)?, true),
                Value::List(items) => {
                    (Some(items.iter().map(Node::text).collect::<Result<Vec<_>, _>>()?.join(",")), false)
                }
                _ => (Some(node.text()?).filter(|text| *text != HIDDEN).map(str::to_owned), false),
            };
            let value = match value.as_deref().map(|text| units::config_value(name, text)) {
                Some(Ok(number)) => Some(number),
                // The message would quote a secret.
                Some(Err(error)) if !is_secret => return Err(node.place.error(error)),
                _ => value,
            };
            values.insert(name.clone(), Setting { place: node.place.clone(), value, is_secret });
        }
        let first = self.configs.insert(resource, Settings { place: node.place.clone(), values });
        once(first.map(|first| first.place), &node.place, "this set of configs")
    }

    fn read_user(&mut self, node: &Node, sources: Sources<'_>) -> Outcome {
        node.check_keys(&["name", "password", "mechanisms"])?;
        let password = node.require("password")?;
        let is_hidden = matches!(&password.value, Value::Text(text) if text == HIDDEN);
        let password = match &password.value {
            _ if is_hidden => None,
            Value::Map(_) => resolve(password, Purpose::Password, sources)?,
            _ => return Err(password.place.error("write a password as {file: PATH} or {env: NAME}")),
        };
        let choices = ScramMechanism::ALL.map(|mechanism| (mechanism.name(), mechanism));
        let mechanisms = node.get("mechanisms").map(|names| {
            names.one_or_many().iter().map(|name| name.choice(&choices)).collect::<Result<BTreeSet<_>, _>>()
        });
        let user = User { place: node.place.clone(), password, is_hidden, mechanisms: mechanisms.transpose()? };
        let first = self.users.get_or_insert_default().insert(node.require("name")?.name()?.to_owned(), user);
        once(first.map(|first| first.place), &node.place, "this user")
    }

    fn read_acl(&mut self, node: &Node) -> Outcome {
        let keys = ["principal", "permission", "operations", "prefix", "host"];
        node.check_keys(&[&keys[..], &ACL_RESOURCES.map(|(key, _)| key)[..]].concat())?;
        let named = Vec::from_iter(ACL_RESOURCES.iter().filter_map(|(key, kind)| Some((*kind, node.get(key)?))));
        let (resource_type, name) = match named[..] {
            [(ResourceType::Cluster, flag)] if flag.boolean()? => (ResourceType::Cluster, CLUSTER_NAME),
            [(kind, name)] if kind != ResourceType::Cluster => (kind, name.name()?),
            _ => return Err(node.place.error("an ACL needs one topic, group or transactionalId, or cluster: true")),
        };
        let written = node.require("principal")?.name()?;
        let principal = acl_names::principal(written).unwrap_or_else(|_| written.to_owned());
        let is_prefix = node.get("prefix").map(Node::boolean).transpose()?.unwrap_or(false);
        let rule = Rule { principal: &principal, resource_type, name, is_prefix };
        self.add_acls(&rule, node.require("operations")?.one_or_many(), node.get("permission"), node)
    }

    /// An ACL that has no effect is only a warning here, because a cluster may hold it and an export then has it. The plan
    /// refuses to add such a denial.
    fn add_acls(&mut self, rule: &Rule<'_>, operations: &[Node], permission: Option<&Node>, node: &Node) -> Outcome {
        let host = node.get("host").map(Node::name).transpose()?.unwrap_or(WILDCARD);
        let permission = permission.map(|node| node.choice(&PERMISSIONS)).transpose()?.unwrap_or(Permission::Allow);
        let mut problems = BTreeSet::new();
        for operation in operations {
            let operation =
                acl_names::operation(operation.text()?).map_err(|problem| operation.place.error(problem))?;
            problems.extend(acl_names::check_operation(operation, rule.resource_type).err());
            let acl = AclBinding {
                resource_type: rule.resource_type,
                pattern_type: if rule.is_prefix { PatternType::Prefixed } else { PatternType::Literal },
                resource_name: rule.name.to_owned(),
                principal: rule.principal.to_owned(),
                host: host.to_owned(),
                operation,
                permission,
            };
            acl.validate().map_err(|problem| node.place.error(problem))?;
            problems.extend(acl_names::check_matches(&acl).err());
            self.acls.get_or_insert_default().insert(acl, node.place.clone());
        }
        self.warnings
            .extend(problems.iter().map(|problem| node.place.error(format!("an ACL has no effect: {problem}"))));
        self.principals.entry(rule.principal.to_owned()).or_insert_with(|| node.place.clone());
        Ok(())
    }

    fn read_quota(&mut self, node: &Node) -> Outcome {
        node.check_keys(&["user", "clientId", "ip", "limits"])?;
        let mut entity = QuotaEntity::new();
        for (key, entity_type) in QUOTA_ENTITIES {
            if let Some(name) = node.get(key).map(Node::text).transpose()? {
                entity.insert(entity_type.to_owned(), (name != DEFAULT_ENTITY).then(|| name.to_owned()));
            }
        }
        if entity.is_empty() {
            return Err(node.place.error("a quota needs a user, a clientId or an ip"));
        }
        let limits = node.require("limits")?;
        limits.check_keys(&QUOTAS)?;
        self.add_quota(entity, limits.map()?.iter().map(|(key, limit)| (key.as_str(), limit)), &node.place)
    }

    fn add_quota<'a>(
        &mut self,
        entity: QuotaEntity,
        nodes: impl Iterator<Item = (&'a str, &'a Node)>,
        place: &Place,
    ) -> Outcome {
        let mut limits = BTreeMap::new();
        for (key, node) in nodes {
            let limit: f64 = match units::config_value(key, node.text()?).map(|number| number.parse()) {
                Ok(Ok(limit)) => limit,
                Ok(Err(_)) => node.parse("a number")?,
                Err(error) => return Err(node.place.error(error)),
            };
            if !limit.is_finite() {
                return Err(node.place.error("a limit must be finite"));
            }
            limits.insert(key.to_owned(), limit);
        }
        let first = self.quotas.get_or_insert_default().insert(entity, Quota { place: place.clone(), limits });
        once(first.map(|first| first.place), place, "this quota's entity")
    }

    fn read_schema(&mut self, node: &Node, sources: Sources<'_>) -> Outcome {
        node.check_keys(&["subject", "type", "schema", "references", "compatibility"])?;
        let subject = node.require("subject")?.name()?.to_owned();
        if let Some(written) = node.get("compatibility") {
            let level: Level = written.parse("NONE, or BACKWARD, FORWARD or FULL with an optional _TRANSITIVE")?;
            let first = self.levels.insert(subject.clone(), (level, written.place.clone()));
            let other = first.filter(|(other, _)| *other != level).map(|(_, place)| place);
            once(other, &written.place, "this subject's compatibility")?;
        }
        let formats = [("avro", Format::Avro), ("protobuf", Format::Protobuf), ("json", Format::Json)];
        let format = node.get("type").map(|name| name.choice(&formats)).transpose()?.unwrap_or_default();
        let schema = node.require("schema")?;
        let text = match &schema.value {
            Value::Text(text) => text.clone(),
            _ if schema.get("file").is_some() => resolve(schema, Purpose::Schema, sources)?.unwrap_or_default(),
            _ => return Err(schema.place.error("write a schema in quotes, after \"|\", or as {file: PATH}")),
        };
        let mut references = vec![];
        for reference in node.get("references").map(Node::list).transpose()?.unwrap_or_default() {
            reference.check_keys(&["name", "subject", "version"])?;
            references.push(Reference {
                name: reference.require("name")?.name()?.to_owned(),
                subject: reference.require("subject")?.name()?.to_owned(),
                version: reference.require("version")?.positive()?,
            });
        }
        let definition = Definition { format, text, references };
        self.schemas.get_or_insert_default().push(Schema { place: node.place.clone(), subject, definition });
        Ok(())
    }
}

/// Whom an entry's ACLs concern, and on what.
struct Rule<'a> {
    principal: &'a str,
    resource_type: ResourceType,
    name: &'a str,
    is_prefix: bool,
}

fn once(first: Option<Place>, place: &Place, what: &str) -> Outcome {
    first.map_or(Ok(()), |first| Err(place.error(format!("{what} is already at {first}"))))
}

fn resolve(node: &Node, purpose: Purpose, sources: Sources<'_>) -> Result<Option<String>, FileError> {
    node.check_keys(&["file", "env"])?;
    let source = match (node.get("file"), node.get("env")) {
        (Some(path), None) => Source::File(path.name()?),
        (None, Some(name)) => Source::Variable(name.name()?),
        _ => return Err(node.place.error("write either {file: PATH} or {env: NAME}")),
    };
    sources(source, purpose).map_err(|problem| node.place.error(problem))
}
