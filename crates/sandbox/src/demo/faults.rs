//! Kills and restarts a demo's brokers, waits for the effects, and prints each step.

use std::time::Duration;

use anyhow::Context as _;
use vltava_client::{Admin, Options};

use super::timeline::Timeline;
use super::{BROKERS, STEP_TIMEOUT};
use crate::cluster::Broker;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Faults<'a> {
    pub brokers: &'a mut [Broker],
    pub bootstrap: &'a str,
    pub timeline: Timeline,
}

impl Faults<'_> {
    pub async fn kill(&mut self, id: i32, role: &str) -> anyhow::Result<()> {
        self.broker(id)?.kill().await?;
        self.note(format!("killed broker {id} ({role}) with SIGKILL"));
        Ok(())
    }

    pub async fn restart(&mut self, id: i32) -> anyhow::Result<()> {
        self.broker(id)?.restart().await?;
        self.wait_until("all replicas to be in sync", async |admin| {
            let topics = admin.topics(None).await?;
            Ok(topics.iter().flat_map(|topic| &topic.partitions).all(|p| p.isr_nodes.len() == usize::from(BROKERS)))
        })
        .await?;
        self.note(format!("broker {id} has restarted and is in sync"));
        Ok(())
    }

    pub async fn wait_until(
        &self,
        what: &str,
        condition: impl AsyncFn(&mut Admin) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        within_limit(what, async {
            let mut admin = self.admin().await?;
            while !condition(&mut admin).await? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
        .await
    }

    pub async fn admin(&self) -> anyhow::Result<Admin> {
        let mut admin = Admin::new(self.bootstrap, Options::default(), STEP_TIMEOUT);
        admin.reach(|_| ()).await?;
        Ok(admin)
    }

    pub fn note(&mut self, event: impl Into<String>) {
        self.timeline.print(event);
    }

    fn broker(&mut self, id: i32) -> anyhow::Result<&mut Broker> {
        self.brokers.iter_mut().find(|broker| i32::from(broker.node_id()) == id).context("unknown broker")
    }
}

pub async fn within_limit<T>(what: &str, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(STEP_TIMEOUT, work)
        .await
        .with_context(|| format!("waited {} s for {what}", STEP_TIMEOUT.as_secs()))?
}
