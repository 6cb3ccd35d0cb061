//! Consumer groups. Members join, read, commit and leave, while an admin client checks the committed offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{Admin, Consumer, ConsumerConfig};

use super::readers::{key_of, seen};
use super::{Context, now};
use crate::long_run::history::{PartitionKey, Stage};

pub fn group_id(group: usize) -> String {
    format!("group-{group}")
}

pub async fn run_member(context: Context, group: usize, member: usize) {
    let plan = context.plan.groups[group].clone();
    let mut random = context.random(2, group * 16 + member);
    let mut incarnation = 0;
    while context.stage() < Stage::Auditing {
        let lifetime_ms = plan.lifetime.as_millis() as u64;
        let until = now() + Duration::from_millis(lifetime_ms / 2 + random.below(lifetime_ms));
        let mut settings = context.settings(&format!("member-{group}-{member}"));
        settings.set("group.id", group_id(group));
        settings.set("enable.auto.commit", "false");
        settings.set("auto.offset.reset", "earliest");
        settings.set("session.timeout.ms", "6000");
        settings.set("heartbeat.interval.ms", "1500");
        settings.set("max.poll.interval.ms", "20000");
        settings.set("partition.assignment.strategy", plan.assignor);
        let config = ConsumerConfig::from_settings(&mut settings).expect("valid settings");
        incarnation += 1;
        let mut consumer = Consumer::new(config);
        let topics = plan.topics.iter().map(|topic| context.topic_name(*topic));
        consumer.subscribe(topics).expect("the group has an id");
        while now() < until && context.stage() < Stage::Auditing {
            if !poll_and_commit(&context, group, &mut consumer, random.below(4) == 0).await {
                break;
            }
            if let Some(generation) = consumer.generation_id() {
                let owned = consumer.assignment().map(|owned| (owned.topic.clone(), owned.partition));
                context.history().assign(group, generation, (member, incarnation), owned, now());
            }
        }
        // A third of the members disappear without leaving the group.
        if random.below(3) > 0 {
            let _ = tokio::time::timeout(Duration::from_secs(5), consumer.close()).await;
        }
        tokio::time::sleep(Duration::from_millis(200 + random.below(2_000))).await;
    }
}

/// Returns whether the member can continue.
async fn poll_and_commit(context: &Context, group: usize, consumer: &mut Consumer, commits: bool) -> bool {
    let records = match consumer.poll(Duration::from_millis(500)).await {
        Ok(records) => records,
        Err(error) => {
            context.history().note(now(), format!("a member of group {group}: {error}"));
            tokio::time::sleep(Duration::from_millis(300)).await;
            return false;
        }
    };
    for record in &records {
        context.history().read_in_group(group, &key_of(record), &seen(record), now());
    }
    let is_draining = context.stage() >= Stage::Draining;
    if !commits && !is_draining {
        return true;
    }
    let began = now();
    let positions: BTreeMap<PartitionKey, i64> =
        consumer.positions().into_iter().map(|(p, offset)| ((p.topic, p.partition), offset.value())).collect();
    let generation = consumer.generation_id();
    let (floors, newest): (BTreeMap<PartitionKey, Option<i64>>, _) = {
        let history = context.history();
        let floors =
            positions.keys().map(|key| (key.clone(), history.committed.get(&(group, key.clone())).copied())).collect();
        (floors, history.newest_generation(group))
    };
    // Repeated commits would keep the offsets topic growing, and the balancer moving after it.
    if is_draining && positions.iter().all(|(key, offset)| floors[key] == Some(*offset)) {
        return true;
    }
    match consumer.commit().await {
        Ok(()) => {
            let mut history = context.history();
            if !positions.is_empty() {
                history.operation("OffsetCommit", began, true);
                history.committed_in(group, generation, newest, now());
            }
            for (key, offset) in positions {
                history.commit(group, &key, offset, floors[&key], now());
            }
        }
        // The group has rebalanced, or the coordinator is unavailable.
        Err(error) => {
            let mut history = context.history();
            history.operation("OffsetCommit", began, false);
            history.note(now(), format!("a member of group {group}: commit: {error}"));
        }
    }
    true
}

/// Periodically fetches the group's committed offsets and checks that none was lost.
pub async fn watch_commits(context: Context, group: usize) {
    let mut random = context.random(3, group);
    while context.stage() < Stage::Auditing {
        context.pace.pause(&mut random, Duration::from_millis(1_500)).await;
        let began = now();
        let floors: BTreeMap<PartitionKey, i64> = {
            let history = context.history();
            let mine = history.committed.iter().filter(|((committed_by, _), _)| *committed_by == group);
            mine.map(|((_, key), offset)| (key.clone(), *offset)).collect()
        };
        let mut admin = Admin::new(&context.bootstrap, context.options("watcher"), Duration::from_secs(8));
        if let Err(error) = admin.reach(|_| ()).await {
            context.history().note(now(), format!("cannot reach a broker for the offsets of group {group}: {error}"));
            continue;
        }
        match admin.committed_offsets(&group_id(group)).await {
            Ok(response) => {
                let mut history = context.history();
                history.operation("OffsetFetch", began, true);
                for (key, floor) in floors {
                    let offset = response.get(&key).map(|committed| committed.offset);
                    history.fetched_commit(group, &key, offset, floor, now());
                }
            }
            Err(error) => {
                let mut history = context.history();
                history.operation("OffsetFetch", began, false);
                history.note(now(), format!("cannot fetch the offsets of group {group}: {error}"));
            }
        }
    }
}
