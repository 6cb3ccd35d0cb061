//! Lists the earliest and latest offsets of random partitions. Neither may ever decrease.

use std::time::Duration;

use super::{Context, now};
use crate::long_run::history::{PartitionKey, Stage};

pub async fn run(context: Context) {
    let mut random = context.random(4, 0);
    let mut client = context.client("surveyor");
    while context.stage() < Stage::Auditing {
        context.pace.pause(&mut random, Duration::from_millis(250)).await;
        let topic = &context.plan.topics[random.below(context.plan.topics.len() as u64) as usize].name;
        let partitions = context.history().partitions.get(topic).copied().unwrap_or(1);
        let key: PartitionKey = (topic.clone(), random.below(partitions as u64) as i32);
        let is_latest = random.below(2) == 0;
        let began = now();
        let floor = {
            let history = context.history();
            if is_latest { history.latest_floor(&key) } else { history.earliest.get(&key).copied().unwrap_or(0) }
        };
        let listed = client.list_offset(&key.0, key.1, if is_latest { -1 } else { -2 }).await;
        let mut history = context.history();
        history.operation("ListOffsets", began, listed.is_ok());
        match listed {
            Ok(offset) if is_latest => history.listed_latest(&key, offset.value(), floor, now()),
            Ok(offset) => history.listed_earliest(&key, offset.value(), floor, now()),
            Err(_) => {}
        }
    }
}
