//! A voter's questions, which wait until their brokers fetch and answer them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use vltava_host::random;
use vltava_peer::import::{Answer, Question};
use vltava_types::BrokerId;

const MAX_POLL_WAIT: Duration = Duration::from_secs(5);

/// A question stays until it is answered, so a broker that restarts gets it again.
#[derive(Default)]
pub(crate) struct Questions(watch::Sender<BTreeMap<BrokerId, Queue>>);

/// By id.
type Queue = BTreeMap<u64, (Question, oneshot::Sender<Answer>)>;

impl Questions {
    /// Asks about a log, and fails if the broker cannot read it.
    pub async fn ask(&self, broker: BrokerId, question: Question) -> anyhow::Result<Answer> {
        match self.send(broker, question).await? {
            Answer { error: Some(error), .. } => bail!("broker {broker} cannot read its log: {error}"),
            answer => Ok(answer),
        }
    }

    pub async fn send(&self, broker: BrokerId, question: Question) -> anyhow::Result<Answer> {
        let question = Question { id: random::u64(), ..question };
        let (sender, receiver) = oneshot::channel();
        self.0.send_modify(|queues| _ = queues.entry(broker).or_default().insert(question.id, (question, sender)));
        receiver.await.context("the question was dropped")
    }

    /// Takes the broker's answers, and returns all its other questions.
    pub async fn poll(&self, broker: BrokerId, answers: Vec<Answer>) -> Vec<Question> {
        self.0.send_if_modified(|queues| {
            for answer in answers {
                if let Some((_, sender)) = queues.get_mut(&broker).and_then(|it| it.remove(&answer.question_id)) {
                    drop(sender.send(answer));
                }
            }
            false
        });
        let mut queues = self.0.subscribe();
        let asked = queues.wait_for(|queues| queues.get(&broker).is_some_and(|queue| !queue.is_empty()));
        let Ok(Ok(queues)) = timeout(MAX_POLL_WAIT, asked).await else { return vec![] };
        queues[&broker].values().map(|(question, _)| question.clone()).collect()
    }

    pub fn unanswered_by(&self) -> Vec<BrokerId> {
        self.0.borrow().iter().filter(|(_, queue)| !queue.is_empty()).map(|(broker, _)| *broker).collect()
    }
}
