//! What the examples share: temporary topics, sample input, and waiting for results.
//!
//! Arguments are client settings as `name=value`. The default is `bootstrap.servers=localhost:9092`.

#![allow(dead_code, reason = "each example uses a part")]

use std::time::Duration;

use anyhow::{Context as _, Result};
use vltava_client::{Admin, Consumer, Producer, ProducerRecord, Start, TopicPartition};
use vltava_protocol::make;
use vltava_protocol::messages::create_topics_request::CreatableTopic;
use vltava_streams::{Application, Bytes, Codec, Settings, settings_from_args};
use vltava_types::TimestampMs;

const PARTITIONS: i32 = 3;
const TIMEOUT: Duration = Duration::from_secs(120);

/// One run of an example. Its topics and groups begin with its id.
pub struct Demo {
    pub id: String,
    /// The sample times count from this full hour, in milliseconds since the epoch.
    pub start: i64,
    producer: Producer,
}

impl Demo {
    pub fn new(name: &str) -> Result<Self> {
        let now = vltava_host::clock::now().0;
        let producer = Producer::from_settings(&mut settings_from_args(name))?;
        Ok(Self { id: format!("{name}-{now}"), start: (now / 3_600_000 - 1) * 3_600_000, producer })
    }

    pub fn settings(&self) -> Settings {
        let mut settings = settings_from_args(&self.id);
        settings.set("state.dir", self.state_directory().to_string_lossy());
        settings.set_default("commit.interval.ms", "100");
        settings
    }

    pub fn state_directory(&self) -> std::path::PathBuf {
        std::env::temp_dir().join(format!("vltava-{}", self.id))
    }

    /// Creates topics and returns their full names.
    pub async fn topics<const N: usize>(&self, names: [&str; N]) -> Result<[String; N]> {
        let names = names.map(|name| format!("{}-{name}", self.id));
        let mut admin = self.admin().await?;
        for name in &names {
            let topic = make!(CreatableTopic {
                name: name.as_str().into(),
                num_partitions: PARTITIONS,
                replication_factor: -1
            });
            admin.create_topic(topic).await?;
        }
        Ok(names)
    }

    /// Creates a topic with one partition, at whose beginning the share group [`Demo::id`] starts. Returns its full name.
    pub async fn queue(&self, name: &str) -> Result<String> {
        let name = format!("{}-{name}", self.id);
        let mut admin = self.admin().await?;
        let topic = make!(CreatableTopic { name: name.as_str().into(), num_partitions: 1, replication_factor: -1 });
        admin.create_topic(topic).await?;
        let start = [((name.clone(), 0), 0)].into();
        // The group's coordinator may not know the topic yet. The admin client's time limit ends the loop.
        while admin.alter_share_offsets(&self.id, &start).await?.values().any(Result::is_err) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(name)
    }

    /// Writes a record whose timestamp is `seconds` after [`Demo::start`].
    pub async fn send(&self, topic: &str, key: &str, value: impl Codec, seconds: i64) -> Result<()> {
        let mut bytes = Vec::new();
        value.encode(&mut bytes).map_err(anyhow::Error::from_boxed)?;
        let record = ProducerRecord {
            topic: topic.to_owned(),
            timestamp: Some(TimestampMs(self.start + seconds * 1000)),
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            value: Some(bytes.into()),
            ..ProducerRecord::default()
        };
        self.producer.send(record).await?.await?;
        Ok(())
    }

    /// Waits for `count` committed records of a topic, and returns them sorted by key.
    pub async fn read<K: Codec + Ord, V: Codec>(
        &self,
        app: &Application,
        topic: &str,
        count: usize,
    ) -> Result<Vec<(K, V)>> {
        let mut settings = self.settings();
        settings.set("isolation.level", "read_committed");
        let mut consumer = Consumer::from_settings(&mut settings)?;
        consumer.assign((0..PARTITIONS).map(|index| (TopicPartition::new(topic, index), Start::Earliest)));
        let mut pairs: Vec<(K, V)> = Vec::new();
        while pairs.len() < count {
            let records = tokio::select! {
                records = consumer.poll(TIMEOUT) => records?,
                outcome = app.wait() => anyhow::bail!(outcome.err().context("the application stopped")?),
            };
            anyhow::ensure!(!records.is_empty(), "no results in {topic} after {TIMEOUT:?}");
            for record in records {
                let key = K::decode(&record.key.unwrap_or_default()).map_err(anyhow::Error::from_boxed)?;
                pairs.push((key, V::decode(&record.value.unwrap_or_default()).map_err(anyhow::Error::from_boxed)?));
            }
        }
        pairs.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(pairs)
    }

    /// Deletes the topics, groups and local state of this run.
    pub async fn clean_up(self) -> Result<()> {
        let mut admin = self.admin().await?;
        for group in admin.list_groups(&[], &[]).await? {
            if group.group_id.starts_with(&self.id) {
                admin.delete_group(&group.group_id).await?;
            }
        }
        let names = admin.topics(None).await?.into_iter().filter_map(|topic| Some(topic.name?.to_string()));
        admin.delete_topics(&names.filter(|name| name.starts_with(&self.id)).collect::<Vec<_>>()).await?;
        if self.state_directory().exists() {
            std::fs::remove_dir_all(self.state_directory())?;
        }
        Ok(())
    }

    async fn admin(&self) -> Result<Admin> {
        let mut admin = Admin::from_settings(&mut self.settings())?;
        let reached = admin.reach_within(Duration::from_secs(10)).await;
        reached.with_context(|| {
            let address = self.settings().take("bootstrap.servers").unwrap_or_default();
            format!(
                "no broker answered at {address}; if your cluster is running, name another of its brokers with \
                 bootstrap.servers=HOST:PORT (`vltava cluster` has broker 2 at localhost:9093); if not, start it"
            )
        })?;
        Ok(admin)
    }
}
