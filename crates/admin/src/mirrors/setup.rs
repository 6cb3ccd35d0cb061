//! Assesses, creates and changes a mirror, and waits for its first copy.

use std::time::Duration;

use anyhow::Context as _;
use indicatif::HumanBytes;
use tokio::time::{Instant, sleep};
use vltava_client::Admin;

use super::messages::{Finding, Settings};
use super::status::{MirrorStatus, PartitionStatus, State, Summary};
use super::{MirrorAdmin, TopicPattern, omissions};
use crate::Notices;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A copy of a source that receives writes is never exactly level. [`caught_up`] ends within this lag.
const CLOSE_ENOUGH_MS: i64 = 2000;

/// What a mirror with these settings would and would not carry over. Changes nothing.
pub async fn assess(admin: &mut MirrorAdmin, settings: Settings) -> anyhow::Result<Vec<Finding>> {
    let mut assessment = admin.assess(settings).await?;
    if let Some(needed) = assessment.needed_bytes.map(i64::unsigned_abs) {
        let free = free_bytes(&mut admin.channel.admin).await.context("cannot read the free space here")?;
        let detail =
            format!("{} for all replicas; the log directories here have {} free", HumanBytes(needed), HumanBytes(free));
        assessment.findings.push(Finding {
            kind: "space".into(),
            name: String::new(),
            is_carried_over: needed < free,
            detail,
        });
    }
    Ok(assessment.findings)
}

pub async fn create(admin: &mut MirrorAdmin, settings: Settings, notices: &mut dyn Notices) -> anyhow::Result<()> {
    admin.create(settings).await?;
    match admin.inventory(TopicPattern::ALL).await {
        Ok(survey) => {
            let skipped =
                survey.skipped.iter().map(|(topic, reason)| format!("topic {topic} is not followed: {reason}"));
            warn(skipped.chain(survey.warnings).chain(omissions::describe(&survey.omissions)), notices);
        }
        Err(failure) => warn([failure.message], notices),
    }
    Ok(())
}

pub async fn update(admin: &mut MirrorAdmin, settings: Settings, notices: &mut dyn Notices) -> anyhow::Result<()> {
    admin.update(settings).await?;
    let status = admin.status().await?;
    let included = TopicPattern::new(&status.pattern)?;
    let excluded = TopicPattern::new(&status.exclude)?;
    let left_out = status.topics.keys().filter(|topic| !included.matches(topic) || excluded.matches(topic));
    warn(left_out.map(|topic| format!("topic {topic} is still copied until you delete or promote it here")), notices);
    Ok(())
}

/// Waits until the mirror has caught up, and calls `on_lag` with the records that are left.
/// Also returns if the mirror is paused, or has had problems and no progress for `limit`.
pub async fn caught_up(
    admin: &mut MirrorAdmin,
    limit: Duration,
    mut on_lag: impl FnMut(u64) -> anyhow::Result<()>,
) -> anyhow::Result<MirrorStatus> {
    let mut least_lag = i64::MAX;
    let mut progress_at = Instant::now();
    let mut close_since = None;
    loop {
        // A leader learns of a write that precedes this call only with its next fetch.
        sleep(POLL_INTERVAL).await;
        let status = admin.status().await?;
        let is_healthy = Summary::of(&status.partitions).state <= State::Starting && status.all_problems().is_empty();
        let lag: i64 = status.partitions.iter().filter_map(PartitionStatus::lag_records).sum();
        on_lag(lag.unsigned_abs())?;
        if is_healthy || lag < least_lag {
            (least_lag, progress_at) = (lag, Instant::now());
        }
        let is_close = |it: &PartitionStatus| it.has_caught_up && it.lag_ms.is_some_and(|ms| ms < CLOSE_ENOUGH_MS);
        let is_done = is_healthy && status.partitions.iter().all(is_close) && {
            // Offsets that were read earlier may be capped.
            let close_for = close_since.get_or_insert_with(Instant::now).elapsed();
            status.offsets_age_ms.is_some_and(|age| Duration::from_millis(age) <= close_for)
        };
        if is_done || status.is_finished || status.is_paused || progress_at.elapsed() > limit {
            return Ok(status);
        }
    }
}

/// The change is already made, so a warning that cannot be shown does not fail it.
fn warn(warnings: impl IntoIterator<Item = String>, notices: &mut dyn Notices) {
    let _ = warnings.into_iter().try_for_each(|warning| notices.notice(format!("warning: {warning}")));
}

async fn free_bytes(admin: &mut Admin) -> anyhow::Result<u64> {
    admin.restart_time_limit();
    let mut free = 0;
    for broker in admin.describe_cluster(false).await?.brokers {
        let directories = admin.describe_log_dirs(broker.broker_id).await?;
        free += directories.iter().filter_map(|directory| u64::try_from(directory.usable_bytes).ok()).sum::<u64>();
    }
    Ok(free)
}
