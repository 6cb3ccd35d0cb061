//! An idempotent producer that sends each request once, and so knows what was refused for certain. It goes from epoch to epoch
//! (KIP-360), and now and then plays its own zombie, or repeats what was acknowledged.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Client, ClientError};
use vltava_host::random::Generator;
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};

use super::{Context, now};
use crate::long_run::ledger::{Key, Number, Outcome, Stage, Write};

const PACE: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Epochs under one producer id.
const EPOCHS: i16 = 8;

/// Batches in one epoch, at most.
const BATCHES: i32 = 4;

pub async fn run(context: Context) {
    let (client, random, key) = (context.client("fencer"), context.random(7, 0), (context.topic_name(0), 0));
    let mut fencer = Fencer { context, client, random, key };
    let mut ids = BTreeSet::new();
    while fencer.pause().await.is_some() {
        let Ok((id, _)) = fencer.client.init_producer_id().await else { continue };
        if !ids.insert(id) {
            fencer.context.ledger().violate(now(), "producer-id-reused", format!("{id:?} was given twice"));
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
    /// Of a topic that keeps everything, and so forgets no producer.
    key: Key,
}

impl Fencer {
    /// Ends early with the first batch that is not acknowledged: which sequence would come next is not known then.
    async fn write_epoch(&mut self, id: ProducerId, epoch: i16) -> Option<()> {
        for sequence in 0..BATCHES {
            self.pause().await?;
            let (number, batch) = self.begin(id, epoch, sequence);
            let sent = self.send(&batch).await;
            let outcome = match sent {
                Ok(offset) => Outcome::Acknowledged { offset: Some(offset.value()), at: now() },
                Err(ClientError::Refused(ErrorCode::NotEnoughReplicas | ErrorCode::InvalidTimestamp)) => {
                    Outcome::Refused
                }
                Err(_) => Outcome::Unknown,
            };
            self.context.ledger().end_write(number, outcome, now());
            let offset = sent.ok()?;
            self.pause().await?;
            if epoch > 0 && self.random.below(2) == 0 {
                let (number, zombie) = self.begin(id, epoch - 1, sequence + 1);
                // Whatever the answer: a replaced leader may append it, but nobody commits it.
                self.context.ledger().end_write(number, Outcome::Refused, now());
                if let Ok(at) = self.send(&zombie).await {
                    let detail = format!("{id:?} wrote {offset} in epoch {epoch}, and {at} in the one before");
                    self.context.ledger().violate(now(), "zombie-write", detail);
                }
            } else if let Ok(again) = self.send(&batch).await
                && again != offset
            {
                let detail = format!("{number} was acknowledged at {offset}, and at {again} when it was repeated");
                self.context.ledger().violate(now(), "duplicate", detail);
            }
        }
        Some(())
    }

    /// `None` when nothing is to be written any more.
    async fn pause(&mut self) -> Option<()> {
        self.context.pace.pause(&mut self.random, PACE).await;
        (self.context.stage() < Stage::Draining).then_some(())
    }

    fn begin(&self, id: ProducerId, epoch: i16, sequence: i32) -> (Number, Bytes) {
        let write = Write {
            // It comes after those of the plan.
            producer: self.context.plan.producers.len(),
            key: self.key.clone(),
            record_key: "fencer".to_owned(),
            is_tombstone: false,
            acks: -1,
            is_idempotent: true,
            began: now(),
            outcome: Outcome::Pending,
        };
        let number = self.context.ledger().begin_write(write.clone());
        let mut builder = BatchBuilder::new().producer(id, ProducerEpoch(epoch), Sequence(sequence));
        let (key, value) = (write.record_key.as_bytes(), write.value(number));
        let headers = write.headers(number);
        let headers: Vec<_> = headers.iter().map(|header| (&header.key[..], header.value.as_deref())).collect();
        builder.append(vltava_host::clock::now(), Some(key), value.as_deref(), &headers);
        (number, builder.build())
    }

    async fn send(&mut self, batch: &Bytes) -> Result<Offset, ClientError> {
        Ok(self.client.produce(&self.key.0, self.key.1, batch.clone(), -1, TIMEOUT).await?.base_offset)
    }
}
