//! The Kafka clients of one connector.

use std::time::Duration;

use anyhow::Context as _;
use vltava_client::admin::ConfigResourceType;
use vltava_client::consumer::IsolationLevel;
use vltava_client::{
    Admin, AdminError, Consumer, ConsumerConfig, GroupProtocol, Producer, ProducerConfig, Security, SettingError,
    Settings, TransactionConfig, TransactionalProducer,
};
use vltava_connect_api::{Config, ConfigError, KeyCheck, Properties};
use vltava_protocol::make;
use vltava_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use vltava_types::ErrorCode;

use crate::Origin;
use crate::transform::routing::Routes;

pub(super) const OVERRIDE_PREFIXES: [&str; 3] = ["producer.override.", "consumer.override.", "admin.override."];

pub(super) const POLICY: &str = "connector.client.config.override.policy";
pub(super) const ALLOWLIST: &str = "connector.client.config.override.allowlist";

/// Larger batches and smaller buffers than Kafka's defaults.
const PRODUCER_DEFAULTS: &[(&str, &str)] = &[("batch.size", "262144"), ("buffer.memory", "4194304")];

const CONSUMER_DEFAULTS: &[(&str, &str)] = &[
    ("auto.offset.reset", "earliest"),
    ("isolation.level", "read_committed"),
    ("max.poll.records", "2000"),
    ("fetch.max.bytes", "2097152"),
    // A sink does not poll while it removes the rows of a truncated table.
    ("max.poll.interval.ms", "86400000"),
];

/// A worker that was killed waits this long for its old member to leave the group.
const SESSION_TIMEOUT_MS: &str = "10000";

/// Each client has the worker's shared settings, then those with its prefix, then the connector's overrides.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) producer: ProducerConfig,
    pub(super) transaction_timeout: Duration,
    pub(super) consumer: ConsumerConfig,
    protocol: GroupProtocol,
    /// `client.rack` of a sink's consumer; empty if there is none.
    rack: String,
    pub(super) producer_security: Security,
    pub(super) consumer_security: Security,
    admin: Settings,
    /// The settings that no client knows.
    pub(super) unused: Vec<String>,
}

/// Of a compacted topic.
#[derive(Clone, Copy)]
pub(super) struct Compaction {
    /// A reader that is less far behind misses no delete.
    pub(super) keeps_changes_ms: i64,
}

impl Compaction {
    /// Seven days, which is how long a topic keeps its records by default.
    pub(super) const OF_CAPTURE: Self = Self { keeps_changes_ms: 7 * 24 * 3_600_000 };

    const LAGS: [&str; 2] = ["min.compaction.lag.ms", "delete.retention.ms"];

    /// `None` if the topic is not compacted.
    pub(super) async fn of(mut admin: Admin, topic: &str) -> anyhow::Result<Option<Self>> {
        admin.reach(|_| ()).await?;
        let results = admin.describe_configs(None, &[(ConfigResourceType::Topic, topic.to_owned())]).await?;
        let value = |name: &str| {
            let config = results.iter().flat_map(|result| &result.configs).find(|config| config.name.as_str() == name);
            config.and_then(|config| config.value.as_deref()).with_context(|| format!("cannot read {name} of {topic}"))
        };
        if !value("cleanup.policy")?.contains("compact") {
            return Ok(None);
        }
        let [lag_ms, retention_ms] = Self::LAGS.map(|name| anyhow::Ok(value(name)?.parse::<i64>()?));
        Ok(Some(Self { keeps_changes_ms: lag_ms?.max(retention_ms?) }))
    }

    pub(super) fn configs(self) -> Properties {
        let lags = Self::LAGS.map(|name| (name.to_owned(), self.keeps_changes_ms.to_string()));
        lags.into_iter().chain([("cleanup.policy".to_owned(), "compact".to_owned())]).collect()
    }
}

/// Whether a top-level setting of the worker applies to all clients.
pub(super) fn is_shared(name: &str) -> bool {
    matches!(name, "bootstrap.servers" | "security.protocol") || name.starts_with("ssl.") || name.starts_with("sasl.")
}

impl Clients {
    pub(super) fn new(worker: &Config, connector: &Config, name: &str, origin: Origin) -> Result<Self, ConfigError> {
        check_overrides(worker, connector, origin)?;
        let settings = |role: &str, defaults: &[(&str, &str)]| {
            let mut values: Properties =
                defaults.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            values.insert("client.id".to_owned(), format!("connector-{role}-{name}-0"));
            values.extend(worker.values().clone().into_iter().filter(|(name, _)| is_shared(name)));
            values.extend(worker.section(&format!("{role}.")).values().clone());
            values.extend(connector.section(&format!("{role}.override.")).values().clone());
            values.into_iter().collect::<Settings>()
        };
        let invalid = |role: &'static str| {
            move |error: SettingError| ConfigError::new(format!("{role}.override"), format!("{role}: {error}"))
        };
        let mut producer = settings("producer", PRODUCER_DEFAULTS);
        let mut consumer = settings("consumer", CONSUMER_DEFAULTS);
        let mut admin = settings("admin", &[]);
        consumer.set_default("group.id", format!("connect-{name}"));
        if consumer.flag("enable.auto.commit", false).map_err(invalid("consumer"))? {
            return Err(invalid("consumer")(SettingError::Conflict(
                "enable.auto.commit=true would lose records".to_owned(),
            )));
        }
        consumer.set("enable.auto.commit", "false");
        let protocol = GroupProtocol::from_settings(&mut consumer).map_err(invalid("consumer"))?;
        if protocol == GroupProtocol::Classic {
            consumer.set_default("session.timeout.ms", SESSION_TIMEOUT_MS);
        }
        let mut clients = Self {
            producer_security: Security::from_settings(&mut producer).map_err(invalid("producer"))?,
            consumer_security: Security::from_settings(&mut consumer).map_err(invalid("consumer"))?,
            transaction_timeout: producer.millis("transaction.timeout.ms", 60_000).map_err(invalid("producer"))?,
            producer: ProducerConfig::from_settings(&mut producer).map_err(invalid("producer"))?,
            consumer: ConsumerConfig::from_settings(&mut consumer).map_err(invalid("consumer"))?,
            protocol,
            rack: consumer.take("client.rack").unwrap_or_default(),
            admin: admin.clone(),
            unused: Vec::new(),
        };
        Admin::from_settings(&mut admin).map_err(invalid("admin"))?;
        clients.producer.buffer_memory = clients.producer.buffer_memory.max(clients.producer.max_request_size);
        for (role, rest) in [("producer", producer), ("consumer", consumer), ("admin", admin)] {
            clients.unused.extend(rest.names().map(|name| format!("{role}.{name}")));
        }
        Ok(clients)
    }

    /// With the producer's brokers and credentials.
    pub(super) fn producers_admin(&self) -> Admin {
        let ProducerConfig { bootstrap_servers, connection, max_block, .. } = &self.producer;
        Admin::with_security(bootstrap_servers, connection.clone(), self.producer_security.clone(), *max_block)
    }

    /// With the consumer's brokers and credentials.
    pub(super) fn consumers_admin(&self) -> Admin {
        let ConsumerConfig { bootstrap_servers, connection, .. } = &self.consumer;
        Admin::with_security(
            bootstrap_servers,
            connection.clone(),
            self.consumer_security.clone(),
            self.producer.max_block,
        )
    }

    /// In doubt, its answer is yes.
    pub(super) fn key_check(&self, changes_bytes: bool, routes: Routes) -> KeyCheck {
        let clients = self.clone();
        Box::new(move |topic| {
            let admin = clients.producers_admin();
            let topic = topic.and_then(|topic| routes.clone().destination(&topic));
            Box::pin(async move { changes_bytes && depends_on_key_bytes(admin, topic).await.unwrap_or(true) })
        })
    }

    pub(super) async fn transactional_producer(&self, id: String) -> anyhow::Result<TransactionalProducer> {
        let mut transaction = TransactionConfig::new(id);
        transaction.timeout = self.transaction_timeout;
        Ok(TransactionalProducer::init_with_security(
            self.producer.clone(),
            transaction,
            self.producer_security.clone(),
        )
        .await?)
    }

    pub(super) fn producer(&self) -> Producer {
        Producer::with_security(self.producer.clone(), self.producer_security.clone()).discard_on_drop()
    }

    /// A consumer without a group.
    pub(super) fn reader(&self, isolation_level: IsolationLevel) -> Consumer {
        let config = ConsumerConfig { group_id: None, isolation_level, ..self.consumer.clone() };
        Consumer::with_security(config, GroupProtocol::Classic, self.consumer_security.clone())
    }

    pub(super) fn group_consumer(&self) -> Consumer {
        Consumer::with_security(self.consumer.clone(), self.protocol.clone(), self.consumer_security.clone())
            .with_rack(&self.rack)
    }

    /// A client whose requests share one time limit.
    pub(super) async fn admin(&self) -> anyhow::Result<Admin> {
        let servers = self.admin.get("bootstrap.servers").unwrap_or_default();
        let mut admin = Admin::from_settings(&mut self.admin.clone())?;
        let reached = admin.reach(|error| tracing::warn!("waiting for a broker at {servers}: {error}")).await;
        reached.with_context(|| format!("cannot connect to a broker at {servers}"))?;
        Ok(admin)
    }

    /// As [`Clients::admin`], but it also asks the next broker while one is silent, and does not wait for one to start.
    pub(super) async fn any_admin(&self) -> anyhow::Result<Admin> {
        let mut admin = Admin::from_settings(&mut self.admin.clone())?;
        admin.reach_any(Duration::ZERO).await.context("cannot connect to a broker")?;
        Ok(admin)
    }

    /// Creates a topic unless it exists, so an existing one needs no right to create. -1 is the broker's default.
    pub(super) async fn ensure_topic(
        &self,
        name: &str,
        num_partitions: i32,
        replication_factor: i16,
        configs: &Properties,
    ) -> anyhow::Result<()> {
        Self::ensure_topic_with(self.admin().await?, name, num_partitions, replication_factor, configs).await
    }

    pub(super) async fn ensure_topic_with(
        mut admin: Admin,
        name: &str,
        num_partitions: i32,
        replication_factor: i16,
        configs: &Properties,
    ) -> anyhow::Result<()> {
        if admin.topics(Some(&[name.to_owned()])).await?.iter().any(|topic| topic.error_code == 0) {
            return Ok(());
        }
        let config = |(name, value): (&String, &String)| {
            make!(CreatableTopicConfig { name: name.as_str().into(), value: Some(value.trim().into()) })
        };
        let configs = configs.iter().map(config).collect();
        match admin
            .create_topic(make!(CreatableTopic { name: name.into(), num_partitions, replication_factor, configs }))
            .await
        {
            Err(AdminError::Api(error)) if error.code == ErrorCode::TopicAlreadyExists => Ok(()),
            outcome => outcome.with_context(|| format!("cannot create topic {name}")),
        }
    }
}

/// A key's bytes choose its partition, and the records that compaction removes.
async fn depends_on_key_bytes(mut admin: Admin, topic: Option<String>) -> Option<bool> {
    let described = admin.topics(Some(&[topic.clone()?])).await.ok()?.pop()?;
    if described.partitions.len() != 1 {
        return Some(described.error_code != ErrorCode::UnknownTopicOrPartition.code());
    }
    Some(Compaction::of(admin, &topic?).await.ok()?.is_some())
}

fn check_overrides(worker: &Config, connector: &Config, origin: Origin) -> Result<(), ConfigError> {
    const PRINCIPAL: [&str; 3] = ["security.protocol", "sasl.mechanism", "sasl.jaas.config"];
    let policy = worker.text(POLICY)?.trim_start_matches("org.apache.kafka.connect.connector.policy.");
    let allowed = match policy.trim_end_matches("ConnectorClientConfigOverridePolicy").to_ascii_lowercase().as_str() {
        "all" => None,
        "principal" => Some(PRINCIPAL.map(str::to_owned).to_vec()),
        "allowlist" => Some(worker.list(ALLOWLIST)),
        "none" => Some(Vec::new()),
        _ => return Err(worker.invalid(POLICY, "must be one of: All, Principal, Allowlist, None")),
    };
    for overrides in OVERRIDE_PREFIXES.map(|prefix| connector.section(prefix)) {
        for name in overrides.values().keys() {
            if allowed.as_ref().is_some_and(|allowed| !allowed.contains(name)) {
                return Err(overrides.invalid(name, format!("the worker's {POLICY} does not allow it")));
            }
            if origin == Origin::Rest && (name == "bootstrap.servers" || name.ends_with(".url")) {
                return Err(
                    overrides.invalid(name, "a request may not send the worker's credentials to another server")
                );
            }
            if name.ends_with(".location") || name.ends_with(".file") {
                overrides.path(name)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clients(policy: &str, connector: &str, origin: Origin) -> Result<Clients, ConfigError> {
        let worker = format!(
            "bootstrap.servers=a:1 producer.linger.ms=7 producer.batch.size=8 connector.client.config.override.policy={policy}"
        );
        Clients::new(&Config::parse(&worker), &Config::parse(connector), "c", origin)
    }

    #[test]
    fn overrides_win_where_the_policy_allows_them() {
        let Clients { producer, consumer, .. } =
            clients("All", "producer.override.batch.size=9", Origin::Rest).unwrap();
        assert_eq!((producer.linger.as_millis(), producer.batch_size), (7, 9));
        assert_eq!((consumer.bootstrap_servers.as_str(), consumer.group_id.as_deref()), ("a:1", Some("connect-c")));
        assert!(clients("Principal", "producer.override.batch.size=9", Origin::File).is_err());
        let listed = "AllowlistConnectorClientConfigOverridePolicy connector.client.config.override.allowlist=acks";
        assert!(clients(listed, "producer.override.acks=all", Origin::Rest).is_ok());
        assert!(clients(listed, "producer.override.batch.size=9", Origin::Rest).is_err());
        assert!(clients("All", "producer.override.bootstrap.servers=b:1", Origin::File).is_ok());
        assert!(clients("All", "producer.override.bootstrap.servers=b:1", Origin::Rest).is_err());
        assert!(clients("All", "consumer.override.enable.auto.commit=true", Origin::File).is_err());
    }
}
