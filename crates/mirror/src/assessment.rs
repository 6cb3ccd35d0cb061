//! The dry run: what a mirror would and would not carry over. It changes nothing on either side.

use std::collections::{BTreeMap, BTreeSet};

use vltava_admin_messages::inventory::Kind;
use vltava_admin_messages::mirrors::messages::{Assessment, Finding};
use vltava_admin_messages::mirrors::{Failure, TopicPattern};
use vltava_client::admin::ConfigResourceType;
use vltava_metadata::configs::{ConfigSource, broker_config};
use vltava_metadata::features::STREAMS_VERSION;
use vltava_metadata::replica_defaults::FULL_REPLICATION_FACTOR;
use vltava_protocol::make;
use vltava_protocol::messages::{DescribeDelegationTokenRequest, DescribeLogDirsRequest};
use vltava_protocol::versions::ApiKey;

use crate::node::Node;
use crate::security::wanted_acls;
use crate::source::{Source, check};
use crate::topics::{self, Selection, some};

/// The beginnings of the broker settings that say where a broker is, and so differ in any two clusters.
const PLACEMENT: [&str; 13] = [
    "advertised.",
    "broker.id",
    "broker.rack",
    "controller.",
    "inter.broker.",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "metadata.log.dir",
    "node.id",
    "process.roles",
    "vltava.http.",
    "zookeeper.",
];

struct Assessor<'a> {
    node: &'a Node,
    source: &'a mut Source,
    assessment: Assessment,
}

pub async fn assess(
    node: &Node,
    name: &str,
    source: &mut Source,
    leaves_behind: &BTreeSet<Kind>,
) -> Result<Assessment, Failure> {
    let selection = topics::select(node, name, source, leaves_behind).await?;
    let mut assessor = Assessor { node, source, assessment: Assessment::default() };
    assessor.topics(&selection)?;
    let outcomes = [
        ("groups", assessor.groups().await),
        ("transactional ids", assessor.transactions().await),
        ("ACLs", assessor.acls(name).await),
        ("quotas", assessor.quotas().await),
        ("passwords", assessor.passwords().await),
        ("delegation tokens", assessor.delegation_tokens().await),
        ("broker settings", assessor.broker_settings().await),
        ("space", assessor.space(&selection).await),
    ];
    for (subject, outcome) in outcomes {
        if let Err(failure) = outcome {
            assessor.add(false, "not checked", subject, failure);
        }
    }
    Ok(assessor.assessment)
}

impl Assessor<'_> {
    fn add(&mut self, is_carried_over: bool, kind: &str, name: &str, detail: impl ToString) {
        let kind = kind.to_owned();
        let name = name.to_owned();
        let detail = detail.to_string();
        self.assessment.findings.push(Finding { kind, name, is_carried_over, detail });
    }

    fn topics(&mut self, selection: &Selection) -> Result<(), Failure> {
        for topic in &selection.topics {
            let here = self.replicas(topic.replication_factor);
            let there = topic.replication_factor;
            let fewer = if here < there.into() { format!(" instead of {there}") } else { String::new() };
            self.add(
                true,
                "topic",
                &topic.name,
                format!("{} partition(s), {here} replica(s){fewer}", topic.partition_count),
            );
        }
        selection.skipped.iter().for_each(|(topic, reason)| self.add(false, "topic", topic, reason));
        let names = selection.topics.iter().map(|topic| &topic.name).chain(selection.skipped.keys());
        if let Some(unmatched) = TopicPattern::new(&self.source.settings.topics)?.unmatched(names) {
            self.add(false, "topic", unmatched, "matches no topic that the mirror's user may describe on the source");
        }
        for ((config, reason), topics) in &selection.dropped_configs {
            self.add(false, "topic config", config, format!("of {}: {reason}", some(topics)));
        }
        Ok(())
    }

    /// As the controller decides it.
    fn replicas(&self, source_factor: i16) -> i64 {
        let brokers = self.node.image().brokers.values().filter(|broker| broker.is_broker).count();
        let default = self.node.config.topics.default_replication_factor.unwrap_or(FULL_REPLICATION_FACTOR);
        i64::from(source_factor.max(default)).min(brokers as i64)
    }

    async fn groups(&mut self) -> Result<(), Failure> {
        let mut consumers = vec![];
        for broker in self.source.broker_ids() {
            for group in self.source.groups(broker).await? {
                let name = group.group_id.as_str();
                match group.protocol_type.as_str() {
                    "share" => {
                        self.add(true, "share group", name, "its start offsets and configs, but no delivery counts")
                    }
                    "streams" if STREAMS_VERSION.level(&self.node.image()) < 1 => self.add(
                        false,
                        "API",
                        name,
                        "run `vltava features upgrade` for streams groups; its offsets are copied",
                    ),
                    _ => consumers.push(name.to_owned()),
                }
            }
        }
        if let Some(warning) = self.source.hidden_groups().await? {
            self.add(false, "groups", "", warning);
        }
        consumers.sort();
        let detail = format!("the offsets of the {} group(s) that the mirror's user may describe", consumers.len());
        self.add(true, "groups", &some(&consumers), detail);
        Ok(())
    }

    async fn transactions(&mut self) -> Result<(), Failure> {
        let ids = self.source.transactional_ids().await?.ok_or_else(|| Failure::new("Kafka lists them from 3.0 on"))?;
        if !ids.is_empty() {
            self.add(
                false,
                "transactional ids",
                &some(&ids),
                "their producers must end their transactions and restart",
            );
        }
        Ok(())
    }

    async fn acls(&mut self, name: &str) -> Result<(), Failure> {
        let mut warnings = vec![];
        let Some(acls) = wanted_acls(self.node, name, self.source, &mut warnings).await? else { return Ok(()) };
        self.optional("ACLs", "--acls", self.source.settings.copies_acls, acls.len(), warnings);
        Ok(())
    }

    async fn quotas(&mut self) -> Result<(), Failure> {
        let mut warnings = vec![];
        let quotas = self.source.quotas(&self.node.image(), &mut warnings).await?;
        self.optional("quotas", "--quotas", self.source.settings.copies_quotas, quotas.len(), warnings);
        Ok(())
    }

    fn optional(&mut self, kind: &str, flag: &str, is_copied: bool, count: usize, warnings: Vec<String>) {
        if count > 0 {
            self.add(is_copied, kind, "", format!("{count}, copied with {flag}"));
        }
        warnings.into_iter().for_each(|warning| self.add(false, kind, "", warning));
    }

    async fn passwords(&mut self) -> Result<(), Failure> {
        let users = self.source.users().await?;
        let image = self.node.image();
        for user in &users {
            let exists = image.scram_credentials.of_user(user).next().is_some();
            let advice = if exists { "a user of this name exists here" } else { "set it with `vltava users create`" };
            self.add(false, "password", user, format!("a SCRAM password cannot be read; {advice}"));
        }
        Ok(())
    }

    /// A source without the API or without a secret key has no tokens.
    async fn delegation_tokens(&mut self) -> Result<(), Failure> {
        if self.source.supports(None, ApiKey::DescribeDelegationToken, 1).await? {
            let tokens =
                self.source.call(None, 3, &make!(DescribeDelegationTokenRequest { owners: None })).await?.tokens;
            if !tokens.is_empty() {
                self.add(false, "API", "delegation tokens", format!("{} in use; Vltava has none", tokens.len()));
            }
        }
        Ok(())
    }

    async fn broker_settings(&mut self) -> Result<(), Failure> {
        let broker = self.source.broker_ids().first().copied();
        let image = self.node.image();
        let name = broker.unwrap_or_default().to_string();
        let mut described =
            self.source.configs(broker, ConfigResourceType::Broker, &[&name]).await?.pop().unwrap_or_default();
        check(described.error_code, "DescribeConfigs on the cluster")?;
        described.configs.sort_by(|one, other| one.name.cmp(&other.name));
        for entry in described.configs.iter().filter(|entry| entry.config_source != ConfigSource::Default.code()) {
            let name = entry.name.as_str();
            let config = broker_config(name);
            let here = self.node.configs(&image).broker_value(name).value;
            let detail = match (config, entry.value.as_deref()) {
                _ if PLACEMENT.iter().any(|start| name.starts_with(start)) => continue,
                (Some(config), _) if config.is_sensitive() => "a secret, which cannot be read".to_owned(),
                (Some(config), Some(value)) if config.is_honoured => match here {
                    Some(here) if config.parse(&here) == config.parse(value) => continue,
                    here => format!(
                        "{value} on the source, {} here",
                        here.filter(|it| !it.is_empty()).as_deref().unwrap_or("unset")
                    ),
                },
                _ => "has no effect in Vltava".to_owned(),
            };
            self.add(false, "broker setting", name, detail);
        }
        Ok(())
    }

    async fn space(&mut self, selection: &Selection) -> Result<(), Failure> {
        let mut sizes: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
        for broker in self.source.broker_ids() {
            let response = self.source.call(Some(broker), 4, &make!(DescribeLogDirsRequest { topics: None })).await?;
            if response.results.is_empty() {
                return Err(Failure::new("the mirror's user on the source needs Describe on the cluster"));
            }
            for topic in response.results.iter().flat_map(|directory| &directory.topics) {
                for replica in &topic.partitions {
                    let size =
                        sizes.entry(topic.name.to_string()).or_default().entry(replica.partition_index).or_default();
                    *size = replica.partition_size.max(*size);
                }
            }
        }
        let needed = selection.topics.iter().flat_map(|topic| {
            let replicas = self.replicas(topic.replication_factor);
            sizes.get(&topic.name).into_iter().flatten().map(move |(_, size)| size.saturating_mul(replicas))
        });
        self.assessment.needed_bytes = Some(needed.fold(0, i64::saturating_add));
        if selection.dropped_configs.keys().any(|(config, _)| config == "remote.storage.enable") {
            return Err(Failure::new("records in the source's remote storage are copied too, and are not counted"));
        }
        Ok(())
    }
}
