//! Writes the transactions of a redrive.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio::time::timeout;
use vltava_client::{
    ProduceError, ProducerConfig, ProducerRecord, TransactionConfig, TransactionError, TransactionFailure,
    TransactionalProducer,
};
use vltava_types::ErrorCode;

use super::clients::Clients;

/// The time that a run which has failed spends to abort its transaction.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

/// The default `socket.request.max.bytes`. The source topic decides how large a record may be.
const MAX_RECORD_BYTES: usize = 100 << 20;

const RERUN: &str = "cannot send dead letters; run the command again to continue";

const DECOMPRESSED_LIMIT: &str =
    " (if it exceeds the topic's max.decompressed.message.bytes, set compression.type=none for this command)";

pub struct Sender {
    producer: TransactionalProducer,
    limit: Duration,
}

impl Sender {
    /// Fences earlier runs, and ends their open transaction.
    pub async fn open(clients: &Clients, name: &str) -> anyhow::Result<Self> {
        let mut settings = clients.settings.clone();
        settings.set_default("max.request.size", MAX_RECORD_BYTES.to_string());
        settings.set_default("buffer.memory", MAX_RECORD_BYTES.to_string());
        // A record may fit its topic only if it is compressed, and every client can read gzip.
        settings.set_default("compression.type", "gzip");
        let security = clients.security.clone();
        let config = ProducerConfig::from_settings(&mut settings)?;
        let transaction = TransactionConfig::new(format!("vltava-redrive-{name}"));
        let init = timeout(clients.limit, TransactionalProducer::init_with_security(config, transaction, security));
        let producer =
            init.await.ok().context("the transaction coordinator does not answer; see `vltava doctor`")??;
        Ok(Self { producer, limit: clients.limit })
    }

    /// Commits the records, each named by its dead letter, together with the position.
    pub async fn commit(
        &mut self,
        records: &[(String, ProducerRecord)],
        position: Vec<ProducerRecord>,
    ) -> anyhow::Result<()> {
        let all = records.iter().map(|(_, record)| record.clone()).collect();
        match self.write(all).await? {
            // A refusal applies to a whole batch. Single records either fit, or show which one is at fault.
            Err(error) if invalid_record(&error).is_some() => self.write_singly(records).await?,
            outcome => outcome.context(RERUN)?,
        }
        self.write(position).await?.context(RERUN)?;
        timeout(self.limit, self.producer.commit()).await.context(RERUN)?.context(RERUN)
    }

    /// An open transaction would hold back the readers of its partitions until its timeout.
    pub async fn close(mut self) {
        let _ = timeout(CLOSE_LIMIT, async {
            // A commit that was cancelled cannot be aborted.
            if let Err(TransactionError::Misuse(_)) = self.producer.abort().await {
                let _ = self.producer.commit().await;
            }
        })
        .await;
    }

    async fn write_singly(&mut self, records: &[(String, ProducerRecord)]) -> anyhow::Result<()> {
        timeout(self.limit, self.producer.abort()).await.context(RERUN)?.context(RERUN)?;
        for (name, record) in records {
            let outcome = self.write(vec![record.clone()]).await?;
            if let Some(cause) = outcome.as_ref().err().and_then(invalid_record) {
                let hint = match cause {
                    ProduceError::Refused(ErrorCode::InvalidRecord) => DECOMPRESSED_LIMIT,
                    _ => "",
                };
                bail!(
                    "cannot send dead letter {name} to {}: {cause}{hint}; fix that, or add --skip {name}",
                    record.topic
                );
            }
            outcome.context(RERUN)?;
        }
        Ok(())
    }

    /// The outer error is a timeout.
    async fn write(&mut self, records: Vec<ProducerRecord>) -> anyhow::Result<Result<(), TransactionError>> {
        let written = timeout(self.limit, async {
            for record in records {
                self.producer.send(record).await?;
            }
            self.producer.flush().await
        });
        written.await.context(RERUN)
    }
}

fn invalid_record(error: &TransactionError) -> Option<&ProduceError> {
    use ErrorCode::{InvalidRecord, MessageTooLarge, RecordListTooLarge};
    let TransactionError::Abortable(TransactionFailure::Record(cause)) = error else { return None };
    matches!(
        cause,
        ProduceError::TooLarge { .. } | ProduceError::Refused(InvalidRecord | MessageTooLarge | RecordListTooLarge)
    )
    .then_some(cause)
}
