//! Reads the group's progress for the barriers. The requests run in the background, so processing does not wait.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use vltava_client::admin::LATEST;
use vltava_client::{Consumer, TopicPartition};
use vltava_host::task::{self, JoinHandle};

use super::barriers::{Observation, Offsets};
use crate::Result;
use crate::config::Config;

const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// Also the pause after a failure.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Observer {
    requests: mpsc::Sender<()>,
    observations: mpsc::Receiver<Result<Observation>>,
    is_busy: bool,
    task: JoinHandle<()>,
}

impl Observer {
    /// `None` if there is nothing to watch.
    pub(super) fn start(config: &Config, watched: BTreeSet<TopicPartition>) -> Option<Self> {
        if watched.is_empty() {
            return None;
        }
        let mut consumer = config.observing_consumer();
        let interval = config.commit_interval.clamp(MIN_INTERVAL, MAX_INTERVAL);
        let (requests, mut requested) = mpsc::channel(1);
        let (report, observations) = mpsc::channel(1);
        let task = task::spawn(async move {
            let watched = Vec::from_iter(watched);
            while requested.recv().await.is_some() {
                let _ = report.send(observe_with_retries(&mut consumer, &watched).await).await;
                sleep(interval).await;
            }
        });
        Some(Self { requests, observations, is_busy: false, task })
    }

    /// Whether an observation was requested and has not been taken.
    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    pub(super) fn request(&mut self) {
        self.is_busy = true;
        self.requests.try_send(()).expect("the task has taken the previous request");
    }

    pub(super) fn take(&mut self) -> Result<Option<Observation>> {
        let Ok(observation) = self.observations.try_recv() else { return Ok(None) };
        self.is_busy = false;
        observation.map(Some)
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn observe_with_retries(consumer: &mut Consumer, watched: &[TopicPartition]) -> Result<Observation> {
    loop {
        match observe(consumer, watched).await {
            Err(error) if error.is_retriable() => {
                tracing::warn!(%error, "cannot read the progress of the group, so windows stay open");
                sleep(MAX_INTERVAL).await;
            }
            outcome => return outcome,
        }
    }
}

async fn observe(consumer: &mut Consumer, watched: &[TopicPartition]) -> Result<Observation> {
    let commits = consumer.committed(watched).await?;
    let mut ends = Offsets::new();
    for first in watched.iter().filter(|watched| watched.partition == 0) {
        ends.extend(consumer.offsets(&first.topic, LATEST).await?);
    }
    Ok(Observation { commits, ends })
}
