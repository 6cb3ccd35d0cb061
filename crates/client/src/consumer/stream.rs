//! A consumer's records one at a time, and as a [`Stream`].

use std::borrow::BorrowMut;
use std::sync::atomic::Ordering;

use futures::Stream;

use super::{ConsumeError, Consumer, ConsumerEvent, ConsumerRecord};

impl Consumer {
    /// Waits for the next record. The position advances by this record only, so a commit never includes a record that
    /// the application has not received. Like [`Consumer::poll`], it hides rebalances and is safe to cancel.
    pub async fn recv(&mut self) -> Result<ConsumerRecord, ConsumeError> {
        // A poll visits every partition, which is too much work for each record. One poll per millisecond is enough.
        if self.last_poll.load(Ordering::Relaxed) == self.millis_since_start()
            && self.event.is_none()
            && self.membership.revoking.is_empty()
            && let Some(record) = self.take_up_to(1).pop()
        {
            return Ok(record);
        }
        loop {
            if let ConsumerEvent::Records(mut records) = self.poll_up_to(1, self.config.heartbeat_interval).await?
                && let Some(record) = records.pop()
            {
                return Ok(record);
            }
        }
    }

    /// The results of [`Consumer::recv`]. The stream never ends, and dropping it loses no record.
    pub fn stream(&mut self) -> impl Stream<Item = Result<ConsumerRecord, ConsumeError>> + Send + Unpin {
        records(self)
    }

    /// As [`Consumer::stream`], for a consumer that commits automatically or not at all. Dropping the stream drops the
    /// consumer, without the last commit of [`Consumer::close`].
    pub fn into_stream(self) -> impl Stream<Item = Result<ConsumerRecord, ConsumeError>> + Send + Unpin {
        records(self)
    }
}

fn records<C: BorrowMut<Consumer> + Send>(
    consumer: C,
) -> impl Stream<Item = Result<ConsumerRecord, ConsumeError>> + Send + Unpin {
    Box::pin(futures::stream::unfold(consumer, |mut consumer| async move {
        let record = consumer.borrow_mut().recv().await;
        Some((record, consumer))
    }))
}
