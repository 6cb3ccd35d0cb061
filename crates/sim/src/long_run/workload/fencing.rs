//! An idempotent producer that never retries, and therefore knows which writes were definitely rejected. It bumps its
//! epoch (KIP-360), sends zombie writes with the previous epoch, and resends acknowledged batches.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Client, ClientError};
use vltava_host::random::Generator;
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};

use super::{Context, now};
use crate::long_run::history::{Outcome, PartitionKey, Stage, Write, WriteId};

const PACE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);

/// The number of epochs per producer id.
const EPOCHS: i16 = 8;

/// The maximum number of batches per epoch.
const BATCHES: i32 = 4;

pub async fn run(context: Context) {
    let client = context.client("fencer");
    let random = context.random(7, 0);
    let key = (context.topic_name(0), 0);
    let mut fencer = Fencer { context, client, random, key };
    let mut ids = BTreeSet::new();
    while fencer.pause().await.is_some() {
        let Ok((id, _)) = fencer.client.init_producer_id().await else { continue };
        if !ids.insert(id) {
            fencer.context.history().violate(now(), "producer-id-reused", format!("{id:?} was assigned twice"));
        }
        for epoch in 0..EPOCHS {
            fencer.write_epoch(id, epoch).await;
        }
    }
}

struct Fencer {
    context: Context,
    client: Client,
    random: Generator,
    /// Its topic never removes records, so the partition never forgets a producer.
    key: PartitionKey,
}

impl Fencer {
    /// Stops at the first unacknowledged batch, because the next sequence number is then unknown.
    async fn write_epoch(&mut self, id: ProducerId, epoch: i16) -> Option<()> {
        for sequence in 0..BATCHES {
            self.pause().await?;
            let (number, batch) = self.begin(id, epoch, sequence);
            let sent = self.send(&batch).await;
            let outcome = match sent {
                Ok(offset) => Outcome::Acknowledged { offset: Some(offset.value()), at: now() },
                Err(ClientError::Refused(ErrorCode::NotEnoughReplicas | ErrorCode::InvalidTimestamp)) => {
                    Outcome::Rejected
                }
                Err(_) => Outcome::Unknown,
            };
            self.context.history().end_write(number, outcome, now());
            let offset = sent.ok()?;
            self.pause().await?;
            if epoch > 0 && self.random.below(2) == 0 {
                let (number, zombie) = self.begin(id, epoch - 1, sequence + 1);
                // Rejected regardless of the response: a deposed leader may append it, but it must never commit.
                self.context.history().end_write(number, Outcome::Rejected, now());
                if let Ok(at) = self.send(&zombie).await {
                    let detail = format!("{id:?} wrote {offset} in epoch {epoch}, then {at} in the previous epoch");
                    self.context.history().violate(now(), "zombie-write", detail);
                }
            } else if let Ok(again) = self.send(&batch).await
                && again != offset
            {
                let detail = format!("{number} was acknowledged at {offset}, and at {again} when it was repeated");
                self.context.history().violate(now(), "duplicate", detail);
            }
        }
        Some(())
    }

    /// Returns `None` once producers must stop.
    async fn pause(&mut self) -> Option<()> {
        self.context.pace.pause(&mut self.random, PACE).await;
        (self.context.stage() < Stage::Draining).then_some(())
    }

    fn begin(&self, id: ProducerId, epoch: i16, sequence: i32) -> (WriteId, Bytes) {
        let write = Write {
            // The first index after the plan's producers.
            producer: self.context.plan.producers.len(),
            key: self.key.clone(),
            record_key: "fencer".to_owned(),
            is_tombstone: false,
            acks: -1,
            is_idempotent: true,
            began: now(),
            outcome: Outcome::Pending,
        };
        let number = self.context.history().begin_write(write.clone());
        let builder = BatchBuilder::new().producer(id, ProducerEpoch(epoch), Sequence(sequence));
        (number, write.batch(number, builder))
    }

    async fn send(&mut self, batch: &Bytes) -> Result<Offset, ClientError> {
        Ok(self.client.produce(&self.key.0, self.key.1, batch.clone(), -1, TIMEOUT).await?.base_offset)
    }
}
