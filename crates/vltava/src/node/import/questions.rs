//! A voter's questions, which wait until their brokers fetch and answer them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use vltava_host::random;
use vltava_peer::import::{Answer, Question};
use vltava_types::BrokerId;

const MAX_POLL_WAIT: Duration = Duration::from_secs(5);

/// A question stays first in its queue until it is answered, so a broker that restarts gets it again.
#[derive(Default)]
pub(super) struct Questions(watch::Sender<BTreeMap<BrokerId, Queue>>);

type Queue = VecDeque<(Question, oneshot::Sender<Answer>)>;

impl Questions {
    pub async fn ask(&self, broker: BrokerId, question: Question) -> anyhow::Result<Answer> {
        let (question, (sender, receiver)) = (Question { id: random::u64(), ..question }, oneshot::channel());
        self.0.send_modify(|queues| queues.entry(broker).or_default().push_back((question, sender)));
        match receiver.await.context("the question was dropped")? {
            Answer { error: Some(error), .. } => bail!("broker {broker} cannot read a log: {error}"),
            answer => Ok(answer),
        }
    }

    /// Takes the broker's answer, and returns its next question.
    pub async fn poll(&self, broker: BrokerId, answer: Option<Answer>) -> Option<Question> {
        self.0.send_if_modified(|queues| {
            if let Some((queue, answer)) = queues.get_mut(&broker).zip(answer)
                && let Some((_, sender)) = queue.pop_front_if(|(question, _)| question.id == answer.question_id)
            {
                drop(sender.send(answer));
            }
            false
        });
        let mut queues = self.0.subscribe();
        let asked = queues.wait_for(|queues| queues.get(&broker).is_some_and(|queue| !queue.is_empty()));
        Some(timeout(MAX_POLL_WAIT, asked).await.ok()?.ok()?[&broker].front()?.0.clone())
    }

    pub fn unanswered_by(&self) -> Vec<BrokerId> {
        self.0.borrow().iter().filter(|(_, queue)| !queue.is_empty()).map(|(broker, _)| *broker).collect()
    }
}
