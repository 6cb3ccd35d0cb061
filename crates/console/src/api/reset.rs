//! Resetting a group's offsets: a preview, and then a commit of exactly the offsets that the preview showed.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use serde::Deserialize;
use serde_json::json;
use vltava_client::admin::{EARLIEST, LATEST};

use super::{Long, Reply, done};
use crate::Error;
use crate::cluster::lookup;
use crate::sessions::User;

#[derive(Deserialize)]
pub struct Wanted {
    name: String,
    /// All topics that the group has offsets for, if absent.
    topic: Option<String>,
    #[serde(flatten)]
    target: Target,
}

#[derive(Deserialize)]
pub struct Confirmed {
    name: String,
    offsets: Vec<(String, i32, Long)>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(tag = "to", content = "value", rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Offset(Long),
    Time(Long),
    Shift(Long),
}

pub async fn preview(User { cluster, .. }: User, Json(wanted): Json<Wanted>) -> Reply {
    let committed = cluster.admin().await?.committed_offsets(&wanted.name).await?;
    let topics: BTreeSet<String> = match wanted.topic {
        Some(topic) => [topic].into(),
        None => committed.keys().map(|(topic, _)| topic.clone()).collect(),
    };
    if topics.is_empty() {
        return Err(Error::invalid("the group has no offsets to reset"));
    }
    let layout = cluster.layout(Some(topics.into_iter().collect())).await?;
    let starts = cluster.offsets(&layout, EARLIEST, false).await;
    let ends = cluster.offsets(&layout, LATEST, false).await;
    let by_time = match wanted.target {
        Target::Time(Long(time)) => cluster.offsets(&layout, time.max(0), false).await,
        _ => ends.clone(),
    };
    let mut rows = Vec::new();
    for (name, topic) in &layout.topics {
        Error::check(topic.error_code)?;
        for partition in topic.partitions.iter().map(|partition| partition.partition_index) {
            let offset = |offsets| {
                let missing = || Error::unavailable(format!("the leader of {name}-{partition} does not answer"));
                lookup(offsets, name, partition).ok_or_else(missing)
            };
            let (start, end) = (offset(&starts)?, offset(&ends)?);
            let old = committed.get(&(name.clone(), partition)).map(|committed| committed.offset);
            let Some(new) = wanted.target.resolve(old, start, end, offset(&by_time)?) else { continue };
            rows.push(json!({
                "topic": name,
                "partition": partition,
                "old": old.map(Long),
                "new": Long(new),
                "end": Long(end),
            }));
        }
    }
    Ok(Json(json!({ "partitions": rows })))
}

pub async fn apply(User { cluster, .. }: User, Json(confirmed): Json<Confirmed>) -> Reply {
    let offsets = confirmed.offsets.into_iter().map(|(topic, partition, Long(offset))| ((topic, partition), offset));
    let offsets: BTreeMap<_, _> = offsets.collect();
    cluster.admin().await?.commit_offsets(&confirmed.name, &offsets).await?;
    done()
}

impl Target {
    /// The new offset within the log. `by_time` is -1 if no record is that late. `None` if there is nothing to shift.
    fn resolve(self, old: Option<i64>, start: i64, end: i64, by_time: i64) -> Option<i64> {
        let offset = match self {
            Self::Earliest => start,
            Self::Time(_) if by_time >= 0 => by_time,
            Self::Latest | Self::Time(_) => end,
            Self::Offset(Long(offset)) => offset,
            Self::Shift(Long(by)) => old?.saturating_add(by),
        };
        Some(offset.clamp(start, end.max(start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_offset_lies_within_the_log() {
        let resolve = |target: Target, by_time| target.resolve(Some(15), 10, 20, by_time);
        assert_eq!(resolve(Target::Offset(Long(3)), -1), Some(10));
        assert_eq!(resolve(Target::Shift(Long(-2)), -1), Some(13));
        assert_eq!(resolve(Target::Shift(Long(i64::MAX)), -1), Some(20));
        assert_eq!(resolve(Target::Time(Long(5)), 12), Some(12));
        assert_eq!(resolve(Target::Time(Long(5)), -1), Some(20));
        assert_eq!(Target::Shift(Long(1)).resolve(None, 10, 20, -1), None);
    }
}
