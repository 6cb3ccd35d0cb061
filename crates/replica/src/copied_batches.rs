//! Turns the batches of another cluster, the source of a mirror or a restore, into the ones that are stored here. Their
//! records are not decoded.

use bytes::{Bytes, BytesMut};
use vltava_protocol::batch::{
    BatchBuilder, BatchError, BatchHeader, LOG_OVERHEAD, batches, empty_batch, legacy, stamp,
};
use vltava_replication::ActiveProducer;
use vltava_types::{EndTxnMarker, LeaderEpoch, Offset, ProducerId, ProducerIdAndEpoch, mutation};

use crate::partition::marker_batch;

/// Added to every producer id. No cluster allocates this many ids, so a producer here never shares one with a copied
/// batch. Each mirror in a chain adds it again, which keeps the ids of all its clusters apart.
const PRODUCER_ID_SHIFT: i64 = 1 << 48;

/// Leaves room for arithmetic on offsets that come from another cluster.
pub const MAX_OFFSET: Offset = Offset(1 << 62);

/// A whole batch of format 2 with a valid CRC.
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

/// The batches of a fetch response, up to a partial or corrupt one. Fails if the first is corrupt.
pub fn split(mut records: Bytes) -> Result<Vec<Batch>, String> {
    let mut whole: Vec<Batch> = vec![];
    while let Some(&[.., a, b, c, d]) = records.first_chunk::<LOG_OVERHEAD>()
        && let size = LOG_OVERHEAD + usize::try_from(i32::from_be_bytes([a, b, c, d])).unwrap_or(0)
        && size <= records.len()
    {
        let next_offset = whole.last().map_or(Offset(0), |last| last.header.next_offset());
        match Batch::read(records.split_to(size)) {
            Ok(batch) if (next_offset..MAX_OFFSET).contains(&batch.header.base_offset) => whole.push(batch),
            _ if !whole.is_empty() => break,
            Ok(batch) => return Err(format!("offset {} is invalid", batch.header.base_offset)),
            Err(cause) => return Err(cause),
        }
    }
    Ok(whole)
}

/// The batches as they are appended: with this cluster's leader epoch and shifted producer ids.
pub fn translate(source: &[Batch], leader_epoch: LeaderEpoch) -> Bytes {
    let mut out = BytesMut::with_capacity(source.iter().map(|batch| batch.bytes.len()).sum());
    for Batch { header, bytes } in source {
        let start = out.len();
        if header.record_count == 0 {
            // Compaction kept it for its producer, who never writes here. An empty marker would end a transaction
            // without saying whether it was aborted.
            out.extend_from_slice(&placeholder(header.base_offset, header.last_offset_delta).bytes);
        } else {
            out.extend_from_slice(bytes);
            if header.has_producer_id() && !mutation::is_off("mirror-producer-ids") {
                let id = header.producer_id.0.checked_add(PRODUCER_ID_SHIFT).map_or(header.producer_id, ProducerId);
                stamp::set_producer(&mut out[start..], id, header.producer_epoch, header.base_sequence);
            }
        }
        stamp::set_partition_leader_epoch(&mut out[start..], leader_epoch);
    }
    out.freeze()
}

/// The id that a copied producer has on the source.
pub const fn source_producer_id(id: ProducerId) -> i64 {
    id.0 - PRODUCER_ID_SHIFT
}

/// A batch without records that takes these offsets.
pub fn placeholder(base_offset: Offset, last_offset_delta: i32) -> Batch {
    let plain = BatchHeader::parse(&BatchBuilder::new().build()).expect("a built batch is valid");
    let header = BatchHeader { base_offset, last_offset_delta, partition_leader_epoch: LeaderEpoch::NONE, ..plain };
    Batch { bytes: empty_batch(&header), header }
}

pub fn abort_marker(open: &ActiveProducer) -> EndTxnMarker {
    EndTxnMarker {
        producer: ProducerIdAndEpoch { id: open.producer_id, epoch: open.producer_epoch },
        is_commit: false,
        bumps_epoch: false,
        coordinator_epoch: open.coordinator_epoch.max(0),
        serial: None,
    }
}

/// The source's form of a batch at this offset that aborts a copied transaction.
pub fn abort(open: &ActiveProducer, offset: Offset) -> Batch {
    let mut marker = abort_marker(open);
    marker.producer.id = ProducerId(source_producer_id(open.producer_id));
    let mut bytes = BytesMut::from(marker_batch(&marker, open.last_timestamp));
    stamp::set_base_offset(&mut bytes, offset);
    stamp::set_partition_leader_epoch(&mut bytes, LeaderEpoch::NONE);
    Batch::read(bytes.freeze()).expect("a built batch is valid")
}

impl Batch {
    fn read(mut bytes: Bytes) -> Result<Self, String> {
        if let Err(BatchError::UnsupportedMagic { magic: magic @ (0 | 1) }) = BatchHeader::parse(&bytes) {
            bytes = legacy::to_batch(bytes).ok_or_else(|| format!("a message of format {magic} is malformed"))?;
        }
        let view = batches(&bytes).next().expect("the bytes are not empty");
        let header =
            view.and_then(|view| view.verify_crc().map(|()| view.header)).map_err(|error| error.to_string())?;
        Ok(Self { header, bytes })
    }
}
