//! Fuzzes the import's readers of Apache Kafka's metadata log, snapshots and coordinator records.

use bytes::Bytes;
use vltava_kraft::{Converted, InternalLog, LogEnd, Options, Refusal, Replay};
use vltava_metadata::codec::{decode_records, encode_records};
use vltava_metadata::recovery::Recovery;
use vltava_protocol::batch::BatchBuilder;
use vltava_types::{LeaderEpoch, TimestampMs};

/// The first byte selects the reader. The input of the first four is a series of values, each after its length in two
/// bytes, which get a valid batch.
pub fn run(data: &[u8]) {
    let Some((kind, bytes)) = data.split_first() else { return };
    let replay = match kind % 6 {
        0 => segment(&batch(bytes, false)),
        kind @ 1..=3 => {
            let topic = ["__consumer_offsets", "__transaction_state", "__share_group_state"][usize::from(kind) - 1];
            let mut log = InternalLog::of(topic).expect("a coordinator's topic");
            log.segment(&batch(bytes, true));
            return log.finish(topic, &Options::default(), &mut Converted::default());
        }
        4 => segment(&Bytes::copy_from_slice(bytes)),
        _ => Replay::from_snapshot(LogEnd { epoch: 1, offset: 1 }, &Bytes::copy_from_slice(bytes)),
    };
    let Ok(replay) = replay else { return };
    let converted = replay.finish().convert(&Options { cluster_id: "c".to_owned(), ..Options::default() });
    if converted.refusals.is_empty()
        && let Ok(image) = Recovery::default().image(&converted.image)
    {
        decode_records(&encode_records(&image.to_records())).expect("an accepted image can be stored and read");
    }
}

fn segment(bytes: &Bytes) -> Result<Replay, Refusal> {
    let mut replay = Replay::default();
    replay.segment(0, bytes, true).map(|()| replay)
}

fn batch(mut bytes: &[u8], has_keys: bool) -> Bytes {
    let mut next = || {
        let (length, rest) = bytes.split_first_chunk()?;
        let value;
        (value, bytes) = rest.split_at(rest.len().min(u16::from_be_bytes(*length).into()));
        Some(value)
    };
    let mut batch = BatchBuilder::new().leader_epoch(LeaderEpoch(0));
    while let Some(first) = next() {
        let (key, value) = if has_keys { (Some(first), next()) } else { (None, Some(first)) };
        batch.append(TimestampMs(0), key, value, &[]);
    }
    if batch.is_empty() { Bytes::new() } else { batch.build() }
}
