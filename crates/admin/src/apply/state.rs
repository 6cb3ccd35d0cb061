//! What a cluster has of the things that a file can describe.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use vltava_acl::{AclBinding, AclFilter, Authorizer};
use vltava_admin_messages::passwords::PASSWORDS;
use vltava_client::admin::{ConfigResourceType, QuotaEntity, ScramIterations};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_metadata::configs::{ConfigSource, CopyClass, copy_class};
use vltava_schema::Level;
use vltava_schema_client::{Client, Error, Registered, Version};
use vltava_security::sasl::ScramMechanism;
use vltava_types::ErrorCode;

use super::desired::{Desired, FileError, Resource};
use super::plan::is_internal;
use super::requests::{BATCH, has_denial, may_alter_cluster};
use crate::failures::{cannot, some_of};
use crate::forecast::Levels;
use crate::lookup::topic_name;
use crate::rpc::Failure;
use crate::users::Comparer;

const CONCURRENT_REQUESTS: usize = 8;

#[derive(Default)]
pub struct State {
    /// The number of each partition's replicas, once its reassignment is complete.
    pub topics: BTreeMap<String, Vec<usize>>,
    pub configs: BTreeMap<Resource, Configs>,
    pub users: BTreeMap<String, ScramIterations>,
    /// The stored credentials that do not have the files' passwords.
    pub(super) other_passwords: BTreeSet<(String, ScramMechanism)>,
    /// Some stored passwords could not be compared with the files', and are kept.
    pub has_uncompared_passwords: bool,
    /// `None` without an authorizer.
    pub acls: Option<BTreeSet<AclBinding>>,
    pub quotas: BTreeMap<QuotaEntity, BTreeMap<String, f64>>,
    /// The subjects' own compatibility levels.
    pub levels: BTreeMap<String, Level>,
    /// Only for an export: every version, after those that it refers to.
    pub versions: Vec<Registered>,
    /// What could not be compared with the files.
    pub warnings: Vec<String>,
    /// The `KafkaUser`s with SCRAM that cannot log in. No step changes that, because no file has their passwords.
    pub missing_passwords: Vec<FileError>,
    pub(super) subjects: BTreeSet<String>,
    /// The indexes of the files' schemas that are registered.
    pub(super) registered: BTreeSet<usize>,
    pub(super) authorizer: Authorizer,
    /// The principal that applies the files, if it is known.
    pub(super) caller: Option<String>,
    /// The cluster is known to have only internal topics, so no default of the brokers can cost records.
    pub(super) is_unused: bool,
}

/// The configs of one resource.
#[derive(Default)]
pub struct Configs {
    /// Its overrides. A secret's value is `None`.
    pub own: BTreeMap<String, Option<String>>,
    /// With the values that it inherits, for the configs that decide what topics keep.
    pub(super) levels: Levels,
}

impl State {
    /// Reads only what the files manage, so that the caller needs no other rights.
    pub async fn read(
        admin: &mut Admin,
        registry: Option<&Client>,
        desired: &Desired,
        caller: Option<String>,
    ) -> anyhow::Result<Self> {
        let mut state = Self { caller, ..Self::default() };
        if desired.topics.is_some() {
            state.read_topics(admin).await?;
        }
        let exists =
            |resource: &&Resource| !matches!(resource, Resource::Topic(name) if !state.topics.contains_key(name));
        let resources = Vec::from_iter(desired.configs.keys().filter(exists).cloned());
        for (resource, configs) in read_configs(admin, resources).await? {
            let place = &desired.configs[&resource].place;
            let configs = configs.with_context(|| format!("{place}: cannot read the configs of {resource}"))?;
            state.configs.insert(resource, configs);
        }
        if desired.configs.keys().any(|resource| matches!(resource, Resource::Cluster | Resource::Broker(_))) {
            state.is_unused = is_unused(admin, state.caller.as_deref()).await;
        }
        let has_strimzi_users = !desired.strimzi_users.is_empty();
        if desired.users.is_some() || has_strimzi_users {
            let read = state.read_users(admin).await;
            if read.is_ok() {
                state.missing_passwords = missing_passwords(desired, &state.users);
            }
            state.check_read(read, desired.users.is_some())?;
        }
        if desired.acls.is_some() || has_strimzi_users {
            let read = state.read_acls(admin).await;
            state.check_read(read, desired.acls.is_some())?;
        }
        if desired.users.is_some() || desired.acls.is_some() || has_strimzi_users {
            // The caller may lack the right to know. No principal then counts as a super user.
            state.authorizer = crate::authorizer::read(admin, None).await.unwrap_or_default();
        }
        if desired.quotas.is_some() || has_strimzi_users {
            let read = state.read_quotas(admin).await;
            state.check_read(read, desired.quotas.is_some())?;
        }
        if let Some((registry, schemas)) = registry.zip(desired.schemas.as_ref()) {
            state.subjects = registry.subjects(false).await.context("cannot list subjects")?.into_iter().collect();
            state.levels = read_levels(registry, desired.levels.keys()).await?;
            let lookups = schemas.iter().map(|schema| registry.lookup(&schema.subject, &schema.definition, false));
            let found: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_REQUESTS).collect().await;
            for (index, (schema, found)) in schemas.iter().zip(found).enumerate() {
                match found {
                    Ok(_) => _ = state.registered.insert(index),
                    // It may also refer to a schema that is not registered yet.
                    Err(error) if matches!(error.status(), Some(404 | 422)) => {}
                    Err(error) => return Err(error).context(format!("{}: cannot look up the schema", schema.place)),
                }
            }
        }
        Ok(state)
    }

    /// Leaves the passwords that differ out of the plan, with a warning.
    pub fn keep_passwords(&mut self) {
        let names = BTreeSet::from_iter(std::mem::take(&mut self.other_passwords).into_iter().map(|(name, _)| name));
        self.has_uncompared_passwords |= !names.is_empty();
        for name in names {
            self.warnings.push(format!("the password of {name} differs and is kept; `vltava users set` replaces it"));
        }
    }

    /// Finds the stored passwords that differ from the files'. Those that the cluster does not compare count as
    /// different with `assumes_different`, and are otherwise kept with a warning.
    pub async fn compare_passwords(
        &mut self,
        admin: &mut Admin,
        desired: &Desired,
        assumes_different: bool,
    ) -> anyhow::Result<()> {
        let mut credentials = vec![];
        for (name, user) in desired.users.iter().flatten().filter(|(_, user)| !user.is_hidden) {
            let stored = self.users.get(name).into_iter().flatten();
            credentials.extend(stored.map(|(mechanism, _)| (name, *mechanism, &user.password)));
        }
        if credentials.is_empty() {
            return Ok(());
        }
        admin.restart_time_limit();
        // Asking without the right would fill the audit log with denials.
        let may_compare = may_alter_cluster(admin).await.map_err(cannot("describe the cluster"))?;
        let mut comparer = Comparer::new(admin);
        let mut uncompared = BTreeMap::<String, BTreeSet<&String>>::new();
        for (name, mechanism, password) in credentials {
            let is_stored = match password {
                None => Err(Failure::new("its file or variable cannot be read")),
                Some(_) if !may_compare => Err(Failure::new("that needs ALTER on the cluster")),
                Some(password) => match comparer.is_stored(name, mechanism, password).await {
                    Err(failure) if failure != PASSWORDS.unsupported() => {
                        return Err(failure).context(format!("cannot compare the password of {name}"));
                    }
                    Err(_) if assumes_different => Ok(false),
                    Err(failure) => Err(Failure::new(format!("{failure}; --allow-destructive sets it anyway"))),
                    compared => compared,
                },
            };
            match is_stored {
                Ok(true) => {}
                Ok(false) => _ = self.other_passwords.insert((name.clone(), mechanism)),
                Err(failure) => _ = uncompared.entry(failure.message).or_default().insert(name),
            }
        }
        self.has_uncompared_passwords = !uncompared.is_empty();
        for (cause, names) in uncompared {
            let names = some_of(names);
            self.warnings.push(format!("the password of {names} is neither compared nor changed: {cause}"));
        }
        Ok(())
    }

    /// Reads everything that a file can describe, without internal topics and replication throttles.
    pub async fn read_all(admin: &mut Admin, registry: Option<&Client>) -> anyhow::Result<Self> {
        let mut state = Self::default();
        state.read_topics(admin).await?;
        state.topics.retain(|name, _| !is_internal(name));
        let mut resources = vec![Resource::Cluster];
        let brokers = admin.describe_cluster(false).await.map_err(cannot("list brokers"))?.brokers;
        resources.extend(brokers.iter().map(|broker| Resource::Broker(broker.broker_id)));
        match admin.list_config_resources(ConfigResourceType::Group).await {
            Ok(groups) => resources.extend(groups.into_iter().map(Resource::Group)),
            // Kafka before 4.1 cannot list them.
            Err(error) if error.is_unsupported() => {}
            Err(error) => return Err(cannot("list the groups with configs")(error)),
        }
        resources.extend(state.topics.keys().cloned().map(Resource::Topic));
        for (resource, configs) in read_configs(admin, resources).await? {
            let mut configs = configs.with_context(|| format!("cannot read the configs of {resource}"))?;
            configs.own.retain(|name, _| !is_transient(name));
            state.configs.insert(resource, configs);
        }
        state.read_users(admin).await?;
        state.read_acls(admin).await?;
        state.read_quotas(admin).await?;
        if let Some(registry) = registry {
            let subjects = registry.subjects(false).await.context("cannot list subjects")?;
            state.levels = read_levels(registry, subjects.iter()).await?;
            let reads = subjects.iter().map(|subject| read_versions(registry, subject));
            let histories: Result<Vec<Vec<Registered>>, Error> =
                stream::iter(reads).buffered(CONCURRENT_REQUESTS).try_collect().await;
            state.versions = in_order_of_use(histories.context("cannot read schemas")?);
        }
        Ok(state)
    }

    /// The caller needs no right for a section that only a `KafkaUser`'s omissions concern.
    fn check_read(&mut self, read: anyhow::Result<()>, is_listed: bool) -> anyhow::Result<()> {
        match read {
            Err(error) if !is_listed && has_denial(&error) => {
                self.warnings.push(format!("{error}; each KafkaUser keeps those that it has"));
                Ok(())
            }
            read => read,
        }
    }

    async fn read_topics(&mut self, admin: &mut Admin) -> anyhow::Result<()> {
        admin.restart_time_limit();
        let mut destinations = BTreeMap::new();
        // A caller without rights on the cluster cannot list these, and could not move replicas either.
        for topic in admin.list_reassignments(None).await.unwrap_or_default() {
            for moving in &topic.partitions {
                let count = moving.replicas.len().saturating_sub(moving.removing_replicas.len());
                destinations.insert((topic.name.to_string(), moving.partition_index), count);
            }
        }
        admin.restart_time_limit();
        for topic in admin.topics(None).await.map_err(cannot("list topics"))? {
            let name = topic_name(&topic).to_owned();
            let counts = Vec::from_iter(topic.partitions.iter().map(|partition| {
                let moving = destinations.get(&(name.clone(), partition.partition_index));
                moving.copied().unwrap_or(partition.replica_nodes.len())
            }));
            self.topics.insert(name, counts);
        }
        Ok(())
    }

    async fn read_users(&mut self, admin: &mut Admin) -> anyhow::Result<()> {
        admin.restart_time_limit();
        for (user, credentials) in admin.describe_scram_credentials(&[]).await.map_err(cannot("list users"))? {
            self.users.insert(user, credentials?);
        }
        Ok(())
    }

    async fn read_acls(&mut self, admin: &mut Admin) -> anyhow::Result<()> {
        admin.restart_time_limit();
        self.acls = match admin.describe_acls(&AclFilter::default()).await {
            Err(AdminError::Api(error)) if error.code == ErrorCode::SecurityDisabled => None,
            acls => Some(acls.map_err(cannot("list ACLs"))?.into_iter().collect()),
        };
        Ok(())
    }

    async fn read_quotas(&mut self, admin: &mut Admin) -> anyhow::Result<()> {
        admin.restart_time_limit();
        self.quotas = admin.describe_client_quotas(&[], false).await.map_err(cannot("list quotas"))?;
        Ok(())
    }
}

fn missing_passwords(desired: &Desired, stored: &BTreeMap<String, ScramIterations>) -> Vec<FileError> {
    let mut missing = vec![];
    for (name, place) in desired.strimzi_users.iter().filter(|(name, _)| desired.foreign_users.contains(*name)) {
        let is_listed = desired.users.as_ref().is_some_and(|users| users.contains_key(name));
        let is_stored = stored.get(name).is_some_and(|stored| stored.contains_key(&ScramMechanism::Sha512));
        if !is_listed && !is_stored {
            let problem = format!("{name:?} has no SCRAM-SHA-512 password, and none is generated");
            missing.push(place.error(format!("{problem}; give it under \"users\"")));
        }
    }
    missing
}

async fn is_unused(admin: &mut Admin, caller: Option<&str>) -> bool {
    admin.restart_time_limit();
    admin.topics(None).await.is_ok_and(|topics| topics.iter().all(|topic| is_internal(topic_name(topic))))
        && crate::authorizer::shows_all_topics(admin, caller).await
}

/// Whether a move of replicas sets the config, and removes it afterwards.
pub(super) fn is_transient(name: &str) -> bool {
    copy_class(name) == CopyClass::Placement
        || name.contains(".replication.throttled.")
        || name == "replica.alter.log.dirs.io.max.bytes.per.second"
}

impl Resource {
    /// Its type and name in requests.
    pub(super) fn on_wire(&self) -> (ConfigResourceType, String) {
        match self {
            Self::Cluster => (ConfigResourceType::Broker, String::new()),
            Self::Broker(id) => (ConfigResourceType::Broker, id.to_string()),
            Self::Group(name) => (ConfigResourceType::Group, name.clone()),
            Self::Topic(name) => (ConfigResourceType::Topic, name.clone()),
        }
    }

    /// The only broker that answers for it.
    pub(super) const fn broker(&self) -> Option<i32> {
        if let Self::Broker(id) = self { Some(*id) } else { None }
    }

    pub(super) const fn source(&self) -> i8 {
        match self {
            Self::Cluster => ConfigSource::DynamicDefaultBroker.code(),
            Self::Broker(_) => ConfigSource::DynamicBroker.code(),
            Self::Group(_) => ConfigSource::Group.code(),
            Self::Topic(_) => ConfigSource::DynamicTopic.code(),
        }
    }
}

async fn read_configs(
    admin: &mut Admin,
    resources: Vec<Resource>,
) -> anyhow::Result<Vec<(Resource, Result<Configs, ApiError>)>> {
    let mut all = vec![];
    let alike = resources.chunk_by(|one, other| one.broker() == other.broker());
    for batch in alike.flat_map(|alike| alike.chunks(BATCH)) {
        admin.restart_time_limit();
        let asked = Vec::from_iter(batch.iter().map(Resource::on_wire));
        let results = admin.describe_configs(batch[0].broker(), &asked).await;
        let results = results.map_err(cannot(format!("read the configs of {}", batch[0])))?;
        for (resource, (kind, name)) in batch.iter().zip(&asked) {
            let mut results = results.iter();
            let result =
                results.find(|result| result.resource_type == *kind as i8 && result.resource_name.as_str() == name);
            let result = result.with_context(|| format!("the broker did not describe the configs of {resource}"))?;
            let outcome = ApiError::check(result.error_code, result.error_message.as_ref());
            let own = result.configs.iter().filter(|entry| entry.config_source == resource.source());
            let own = own.map(|entry| (entry.name.to_string(), entry.value.as_deref().map(str::to_owned))).collect();
            let levels = match resource {
                Resource::Cluster => levels_of_cluster(admin).await?,
                _ => Levels::of(&result.configs),
            };
            all.push((resource.clone(), outcome.map(|()| Configs { own, levels })));
        }
    }
    Ok(all)
}

/// Only a broker knows its properties file, so the first one stands for all.
async fn levels_of_cluster(admin: &mut Admin) -> anyhow::Result<Levels> {
    let brokers = admin.describe_cluster(false).await.map_err(cannot("list brokers"))?.brokers;
    let broker = Resource::Broker(brokers.first().context("the cluster has no broker")?.broker_id);
    let results = admin.describe_configs(broker.broker(), &[broker.on_wire()]).await;
    let results = results.map_err(cannot(format!("read the configs of {broker}")))?;
    Ok(results.first().map(|result| Levels::of(&result.configs).for_all_brokers()).unwrap_or_default())
}

async fn read_levels<'a>(
    registry: &Client,
    subjects: impl Iterator<Item = &'a String>,
) -> anyhow::Result<BTreeMap<String, Level>> {
    let reads = subjects.map(|subject| async move { (subject, registry.config(subject).await) });
    let configs: Vec<_> = stream::iter(reads).buffered(CONCURRENT_REQUESTS).collect().await;
    let mut levels = BTreeMap::new();
    for (subject, config) in configs {
        let config = config.with_context(|| format!("cannot read the compatibility of {subject}"))?;
        if let Some(level) = config["compatibilityLevel"].as_str().and_then(|name| name.parse::<Level>().ok()) {
            levels.insert(subject.clone(), level);
        }
    }
    Ok(levels)
}

async fn read_versions(registry: &Client, subject: &str) -> Result<Vec<Registered>, Error> {
    let mut versions = vec![];
    for number in registry.versions(subject, false).await? {
        versions.push(registry.version(subject, Version::Number(number)).await?);
    }
    Ok(versions)
}

/// Keeps each subject's order, and puts a version after those that it refers to.
fn in_order_of_use(histories: Vec<Vec<Registered>>) -> Vec<Registered> {
    let mut waiting = Vec::from_iter(histories.into_iter().flatten());
    let mut unlisted = BTreeSet::from_iter(waiting.iter().map(|found| (found.subject.clone(), found.version)));
    let mut ordered = vec![];
    loop {
        let before = waiting.len();
        let mut later = Vec::<Registered>::new();
        for found in waiting {
            let mut references = found.definition.references.iter();
            if later.last().is_some_and(|earlier| earlier.subject == found.subject)
                || references.any(|used| unlisted.contains(&(used.subject.clone(), used.version)))
            {
                later.push(found);
            } else {
                unlisted.remove(&(found.subject.clone(), found.version));
                ordered.push(found);
            }
        }
        if later.len() == before {
            ordered.append(&mut later);
            return ordered;
        }
        waiting = later;
    }
}
