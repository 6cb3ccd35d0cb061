//! What a leader does without the source: records its partitions' flags, trims their remote logs, and
//! aborts transactions and skips schema ids in a forced promotion.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use vltava_admin_messages::inventory::{SCHEMAS_TOPIC, skipped_schema_ids};
use vltava_host::task;
use vltava_metadata::controller::ControllerRequest;
use vltava_metadata::controller::mirrors::MirrorChange;
use vltava_metadata::controller::remote::RemoteChange;
use vltava_metadata::mirrors::{PartitionFlag, Phase};
use vltava_protocol::batch::stamp;

use crate::batches::abort_marker;
use crate::link::Link;
use crate::partition::LedPartition;

const INTERVAL: Duration = Duration::from_millis(250);
const MAX_FLAGS_PER_ROUND: usize = 2000;
const CONCURRENT_TRIMS: usize = 8;

/// What fails is tried again in the next round.
pub async fn run(link: Arc<Link>) {
    loop {
        let mut flags = vec![];
        for partition in link.partitions() {
            let id = partition.replica.id();
            let Some(position) = partition.position() else { continue };
            let changed = {
                let state = partition.state.lock();
                Some(state.wanted_flag(position.offsets.high_watermark)).filter(|wanted| *wanted != state.flag)
            };
            if let Some(Some(PartitionFlag::Stopped { reason, .. })) = &changed {
                tracing::error!(
                    name: "has-own-check",
                    mirror = link.name, partition = %partition.replica.name(), "stopped mirroring: {reason}"
                );
            }
            flags.extend(changed.map(|flag| (id, partition.leader_epoch, flag)));
            if position.phase == Phase::Aborting {
                task::blocking(move || {
                    abort_transactions(&partition);
                    skip_schema_ids(&partition);
                })
                .await;
            }
        }
        flags.truncate(MAX_FLAGS_PER_ROUND);
        if !flags.is_empty()
            && let Err(failure) = link.node.change(&link.name, MirrorChange::Flag(flags)).await
        {
            tracing::warn!(name: "every-30-seconds", mirror = link.name, "cannot record the state of mirrored partitions: {failure}");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Lets tiered partitions follow the source's log start offset. Their local logs follow the remote ones.
pub async fn trim_remote_logs(link: Arc<Link>) {
    loop {
        let trims = link.partitions().into_iter().filter_map(|partition| {
            let start_offset = std::mem::take(&mut partition.state.lock().trim_to);
            (start_offset.0 > 0).then_some(())?;
            let leader = partition.replica.tier_position(Some(partition.leader_epoch)).ok()??.leader;
            Some(ControllerRequest::ChangeRemote(RemoteChange::Trim { leader, start_offset }))
        });
        let trims: Vec<_> = trims.collect();
        for trims in trims.chunks(CONCURRENT_TRIMS) {
            // The next fetch asks again for one that fails.
            let asked: Vec<_> = trims.iter().map(|trim| link.node.ask(trim.clone())).collect();
            join_all(asked).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn abort_transactions(partition: &LedPartition) {
    let Some(position) = partition.position().filter(|position| position.phase == Phase::Aborting) else { return };
    for open in position.open_transactions {
        let marker = abort_marker(&open);
        let name = partition.replica.name();
        let first_offset = open.current_txn_first_offset.map(|offset| offset.0);
        match partition.replica.append_marker(&marker, partition.leader_epoch) {
            Ok(_) => tracing::warn!(partition = %name, first_offset, "a forced promotion aborted a transaction"),
            Err(error) => {
                tracing::warn!(name: "every-30-seconds", partition = %name, first_offset, %error, "cannot abort a mirrored transaction")
            }
        }
    }
}

/// Precedes the registry's first write here. Each leader of the phase does it once, which only skips more ids.
fn skip_schema_ids(partition: &LedPartition) {
    if partition.topic_name() != SCHEMAS_TOPIC || partition.state.lock().skipped_ids_at.is_some() {
        return;
    }
    let Some(end) = partition.position().map(|position| position.offsets.log_end_offset) else { return };
    let mut batch = skipped_schema_ids(partition.replica.clock().read().now);
    stamp::set_base_offset(&mut batch, end);
    stamp::set_partition_leader_epoch(&mut batch, partition.leader_epoch);
    match partition.replica.append_in_phase(Phase::Aborting, partition.leader_epoch, end, &batch.freeze()) {
        Ok(appended) => partition.state.lock().skipped_ids_at = appended.map(|_| end),
        Err(error) => {
            tracing::warn!(name: "every-30-seconds", %error, "cannot skip the schema ids that the source may have given out")
        }
    }
}
