//! The task of a hosted share partition. It loads the state, then stores its changes, expires its locks and writes its dead
//! letters. An idle partition has no timer.

use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use vltava_coordinator::share::{SharePartition, Snapshot};
use vltava_metadata::ConfigResource;
use vltava_metadata::configs::ShareOffsetReset;
use vltava_types::share::StateWrite;
use vltava_types::{ErrorCode, Offset, TimestampMs, mutation};

use super::delivery::isolation;
use super::hosted::HostedPartition;
use super::job::{Job, UNLOADED, upgrade};
use super::{dead_letters, state_writer};
use crate::Broker;
use crate::partition::Isolation;
use crate::peer_calls::BACKOFF;

/// How soon delayed records notice that their back-off was lowered.
const BACKOFF_CHECK_INTERVAL_MS: u64 = 1_000;

pub(super) async fn run(broker: Weak<Broker>, hosted: Arc<HostedPartition>) {
    let serve = async {
        hosted.on_loaded(Box::pin(load(&broker, &hosted)).await?);
        tokio::select! {
            biased;
            end = expire(&broker, &hosted) => end,
            end = store(&broker, &hosted) => end,
            end = dead_letters::run(&broker, &hosted) => end,
        }
    };
    let Err(cause) = tokio::select! {
        biased;
        () = hosted.ended() => return,
        end = follow_log(&hosted) => end,
        end = serve => end,
    };
    // A session that has attached since the decision to unload sees the end, and loads the state again.
    if let Some(broker) = broker.upgrade() {
        broker.shares.hosted.lock().remove(&hosted.key());
    }
    hosted.end(cause);
}

async fn follow_log(hosted: &HostedPartition) -> Job {
    let changed = Arc::new(Notify::new());
    let _subscription = hosted.log.subscribe(&changed);
    while hosted.log.leader_epoch() == Some(hosted.leader_epoch) && hosted.log.is_online() {
        hosted.wake_sessions();
        changed.notified().await;
    }
    Err(UNLOADED)
}

async fn load(broker: &Weak<Broker>, hosted: &HostedPartition) -> Result<SharePartition, ErrorCode> {
    let mut backoff = BACKOFF;
    let mut initial = None;
    loop {
        match try_load(&upgrade(broker)?, hosted, &mut initial).await {
            Ok(machine) => return Ok(machine),
            Err(error) if is_final(error) => return Err(error),
            Err(_) if !hosted.has_sessions() => return Err(UNLOADED),
            Err(_) => {}
        }
        tokio::time::sleep(backoff.on_failure()).await;
    }
}

/// `initial` is kept between attempts, so that a group at `latest` skips nothing while its coordinator is unavailable.
async fn try_load(
    broker: &Arc<Broker>,
    hosted: &HostedPartition,
    initial: &mut Option<Offset>,
) -> Result<SharePartition, ErrorCode> {
    let log = &hosted.log;
    let epoch = Some(hosted.leader_epoch);
    let initial = match *initial {
        Some(offset) => offset,
        None => *initial.insert(initial_offset(broker, hosted).await?),
    };
    // A delivery writes nothing, so fencing would not stop that leader from delivering records that are accepted here.
    let image = broker.image();
    if log.may_former_leader_serve(|id| image.is_live(id)) && !mutation::is_off("share-former-leader") {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let stored = write(broker, hosted, 0, Snapshot::starting_at(initial, hosted.leader_epoch).encode()).await?;
    let snapshot = Snapshot::decode(&stored).map_err(|_| ErrorCode::CorruptMessage)?;
    // This fails until the high watermark covers all that an earlier leader may have delivered (KIP-207).
    let (high_watermark, _) = log.latest_offset(Isolation::ReadUncommitted, epoch)?;
    let epoch_end = log.end_offset_for_epoch(snapshot.leader_epoch, epoch)?;
    let valid_end = epoch_end.map_or(high_watermark, |end| end.end_offset.min(high_watermark));
    Ok(SharePartition::restore(snapshot, valid_end, &broker.groups.share_config(&hosted.group_id), hosted.now()))
}

/// Where `share.auto.offset.reset` puts a group that has no state.
async fn initial_offset(broker: &Broker, hosted: &HostedPartition) -> Result<Offset, ErrorCode> {
    let image = broker.image();
    let configs = image.configs.get(&ConfigResource::Group(hosted.group_id.to_string()));
    let reset = configs.and_then(|configs| ShareOffsetReset::parse(configs.get("share.auto.offset.reset")?));
    let log = Arc::clone(&hosted.log);
    let epoch = Some(hosted.leader_epoch);
    let isolation = isolation(&broker.groups.share_config(&hosted.group_id));
    let (latest, _) = log.latest_offset(isolation, epoch)?;
    match reset {
        None | Some(ShareOffsetReset::Latest) => Ok(latest),
        Some(ShareOffsetReset::Earliest) => Ok(log.earliest_offset(epoch)?.0),
        Some(ShareOffsetReset::ByDuration(ms)) => {
            let since = TimestampMs(hosted.log.clock().read().now.value().saturating_sub(ms).max(0));
            let found = Box::pin(broker.remote.offset_for_timestamp(&log, since, isolation, epoch)).await?;
            Ok(found.map_or(latest, |found| found.offset))
        }
    }
}

/// One write is in flight at a time, and the next one has all changes since. A change is never undone: a failed write is
/// repeated until it succeeds or is fenced.
async fn store(broker: &Weak<Broker>, hosted: &HostedPartition) -> Job {
    loop {
        let changed = hosted.wait_for(|machine| match hosted.has_unstored_changes(machine) {
            true => Some(Ok(())),
            false => hosted.is_unused(machine).then_some(Err(UNLOADED)),
        });
        changed.await?;
        let broker = upgrade(broker)?;
        let config = broker.groups.share_config(&hosted.group_id);
        let begun = hosted.update_quietly(|machine, _| {
            (machine.version(), machine.begin_write(hosted.leader_epoch, &config, hosted.now()))
        });
        let (version, (sequence, state)) = begun.ok_or(UNLOADED)?;
        match write(&broker, hosted, sequence, state).await {
            Ok(_) => hosted.on_stored(version),
            Err(ErrorCode::OutOfOrderSequenceNumber) => _ = hosted.update_quietly(|machine, _| machine.on_base_lost()),
            Err(error) if is_final(error) => return Err(error),
            Err(_) => hosted.on_write_failed(),
        }
    }
}

async fn write(
    broker: &Arc<Broker>,
    hosted: &HostedPartition,
    sequence: u64,
    state: Vec<u8>,
) -> Result<Vec<u8>, ErrorCode> {
    let partition = hosted.log.id();
    let leader_epoch = hosted.leader_epoch;
    let owner = hosted.owner;
    let write = StateWrite { partition, leader_epoch, owner, sequence, state };
    state_writer::write(broker, &hosted.group_id, write).await
}

const fn is_final(error: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(error, FencedStateEpoch | FencedLeaderEpoch | UnknownTopicOrPartition | CorruptMessage | InvalidRequest)
}

async fn expire(broker: &Weak<Broker>, hosted: &HostedPartition) -> Job {
    loop {
        hosted.wait_for(SharePartition::next_deadline_ms).await;
        let check_ms = hosted.now().monotonic_ms + BACKOFF_CHECK_INTERVAL_MS;
        let wake_ms = |machine: &SharePartition| {
            machine
                .next_deadline_ms()
                .map(|next_ms| if machine.delayed() > 0 { next_ms.min(check_ms) } else { next_ms })
        };
        let Some(deadline_ms) = hosted.read(wake_ms).flatten() else { continue };
        let earlier = hosted.wait_for(|machine| wake_ms(machine).filter(|next_ms| *next_ms < deadline_ms));
        if tokio::time::timeout_at(hosted.instant(deadline_ms), earlier).await.is_ok() {
            continue;
        }
        let config = upgrade(broker)?.groups.share_config(&hosted.group_id);
        let has_work = |machine: &SharePartition| {
            machine.has_other_backoff(&config) || machine.next_deadline_ms().is_some_and(|next| next <= deadline_ms)
        };
        if hosted.read(has_work) == Some(true) {
            hosted.update(|machine, now_ms| machine.expire(&config, now_ms));
        }
    }
}
