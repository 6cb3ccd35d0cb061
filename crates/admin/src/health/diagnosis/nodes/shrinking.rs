//! Chooses the topic config that frees a disk, and says what it deletes.
//!
//! The advice uses only Kafka's configs, so that it also holds for older brokers. Those free the space minutes later.

use indicatif::HumanBytes;

use crate::health::facts::{Check, Directory, Facts, TopicConfig};
use crate::health::finding::Finding;

const RETENTION_BYTES: &str = "retention.bytes";
const MAX_LAG: &str = "max.compaction.lag.ms";

/// Shorter than the cleaner's default backoff, so that its next round compacts the topic.
const SHORT_LAG_MS: i64 = 10_000;

pub struct Shrinking {
    /// Continues the sentence "Or ...", and introduces the command.
    pub effect: String,
    /// Of `vltava configs set topic`.
    pub operands: [String; 2],
    /// The command refuses without `--allow-destructive`.
    pub is_destructive: bool,
}

/// Shrinks the topic that takes most of the directory, among those that can be shrunk and have `min_bytes` there.
pub fn best(directory: &Directory, min_bytes: i64, is_full: bool, facts: &Facts) -> Option<Shrinking> {
    // A mirrored topic has no retention of its own.
    let is_mirrored = |topic: &str| facts.mirrors.iter().any(|mirror| mirror.topics.contains_key(topic));
    let large = directory.topic_bytes.iter().filter(|(_, bytes)| **bytes >= min_bytes);
    // Earlier advice has yet to take effect. More would delete a second topic, or name the zero as the value to restore.
    if large.clone().filter_map(|(topic, _)| facts.topics.get(topic)).any(is_being_emptied) {
        return None;
    }
    let options = large.filter_map(|(topic, bytes)| {
        let config = facts.topics.get(topic).filter(|config| config.is_tiered || !is_mirrored(topic))?;
        let shrinking = halve(topic, *directory.largest_replicas.get(topic)?, config)
            .or_else(|| compact(topic, config))
            .or_else(|| empty(topic, *bytes, config).filter(|_| is_full))?;
        Some((*bytes, shrinking))
    });
    options.max_by_key(|(bytes, _)| *bytes).map(|(_, shrinking)| shrinking)
}

pub fn still_emptied(facts: &Facts) -> Vec<Finding> {
    let emptied = facts.topics.iter().filter(|(_, it)| is_being_emptied(it) && it.deletable_segment_bytes.is_some());
    let finding = |(topic, _): (&String, _)| {
        let problem =
            format!("topic {topic} has {RETENTION_BYTES}=0, which deletes its new records, and no disk is full");
        let finding = Finding::warning(Check::Disks, problem, "Set the limit that the topic had before, or remove it:");
        finding.with_command(["configs", "unset", "topic"]).with_operands([topic.as_str(), RETENTION_BYTES])
    };
    emptied.map(finding).collect()
}

fn is_being_emptied(config: &TopicConfig) -> bool {
    config.overrides.get(RETENTION_BYTES).is_some_and(|bytes| bytes == "0")
}

/// Retention deletes whole segments, so a limit frees nothing in a replica that has too few of them.
fn halve(topic: &str, largest_replica_bytes: i64, config: &TopicConfig) -> Option<Shrinking> {
    let limit = largest_replica_bytes / 2;
    config.deletable_segment_bytes.filter(|segment_bytes| *segment_bytes <= limit)?;
    let kept = HumanBytes(limit.unsigned_abs());
    // `retention.bytes` would also delete a tiered topic's history in the object store.
    let (setting, effect) = if config.is_tiered {
        ("local.retention.bytes", format!("shrink {topic}, which removes only uploaded records from the disks"))
    } else {
        let effect = format!(
            "shrink {topic}, which DELETES all but the newest {kept} of each of its partitions, in whole segments, on all \
             brokers, now and from now on"
        );
        (RETENTION_BYTES, effect)
    };
    Some(Shrinking {
        effect,
        operands: [topic.to_owned(), format!("{setting}={limit}")],
        is_destructive: !config.is_tiered,
    })
}

fn compact(topic: &str, config: &TopicConfig) -> Option<Shrinking> {
    config.compaction_lags_ms.filter(|(min, max)| *min <= SHORT_LAG_MS && SHORT_LAG_MS < *max)?;
    let effect = format!(
        "compact {topic} now, which deletes the records that a later one with the same key has replaced, and keeps each \
         key's current value. It needs free space for a copy of those values, so run the doctor again after a minute. \
         Then run `{}` with the same connection options. To compact it",
        undo(topic, MAX_LAG, config)?
    );
    Some(Shrinking { effect, operands: [topic.to_owned(), format!("{MAX_LAG}={SHORT_LAG_MS}")], is_destructive: false })
}

/// Only a limit of zero deletes a partition's last segment. By convention, a topic whose name begins with an underscore
/// holds the state of a service.
fn empty(topic: &str, bytes: i64, config: &TopicConfig) -> Option<Shrinking> {
    let is_only_deleted = config.deletable_segment_bytes.is_some() && config.compaction_lags_ms.is_none();
    if !is_only_deleted || config.is_tiered || topic.starts_with('_') {
        return None;
    }
    let effect = format!(
        "empty {topic}, which frees {} here. That DELETES ALL records in all of its partitions, on all brokers, and also \
         NEW records until you run `{}` with the same connection options. Do that as soon as the disk has space. \
         Records that other brokers still serve afterwards are deleted when this broker becomes their leader. To empty it",
        HumanBytes(bytes.unsigned_abs()),
        undo(topic, RETENTION_BYTES, config)?
    );
    Some(Shrinking { effect, operands: [topic.to_owned(), format!("{RETENTION_BYTES}=0")], is_destructive: true })
}

/// The command that gives the topic its present setting back.
fn undo(topic: &str, setting: &str, config: &TopicConfig) -> Option<String> {
    let (verb, operand) = match config.overrides.get(setting) {
        Some(value) => ("set", format!("{setting}={value}")),
        None => ("unset", setting.to_owned()),
    };
    let finding = Finding::warning(Check::Disks, "", "").with_command(["configs", verb, "topic"]);
    finding.with_operands([topic, &operand]).command_line(&[])
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::{Directory, Facts, TopicConfig, best, still_emptied};
    use crate::mirrors::status::MirrorStatus;

    const GIB: i64 = 1 << 30;

    fn deleted() -> TopicConfig {
        TopicConfig { deletable_segment_bytes: Some(GIB), ..TopicConfig::default() }
    }

    fn compacted(min_lag_ms: i64, max_lag_ms: i64) -> TopicConfig {
        TopicConfig { compaction_lags_ms: Some((min_lag_ms, max_lag_ms)), ..TopicConfig::default() }
    }

    /// Each topic has its number of partitions, and the size of each in GiB. `copy` is mirrored.
    fn check(topics: &[(&str, i64, i64, TopicConfig)], is_full: bool, expected: Expect) {
        let mirror = MirrorStatus { topics: [("copy".to_owned(), 1)].into(), ..MirrorStatus::default() };
        let mut directory = Directory::default();
        let mut facts = Facts { mirrors: vec![mirror], ..Facts::default() };
        for (topic, partitions, size, config) in topics {
            directory.largest_replicas.insert((*topic).to_owned(), size * GIB);
            directory.topic_bytes.insert((*topic).to_owned(), partitions * size * GIB);
            facts.topics.insert((*topic).to_owned(), config.clone());
        }
        let advice = best(&directory, 2 * GIB, is_full, &facts);
        expected.assert_eq(&advice.map(|it| format!("{}: {}", it.effect, it.operands.join(" "))).unwrap_or_default());
    }

    #[test]
    fn the_topic_that_takes_most_of_the_disk_is_halved_in_every_partition() {
        check(
            &[("deep", 1, 10, deleted()), ("wide", 9, 4, deleted())],
            true,
            expect![
                "shrink wide, which DELETES all but the newest 2.00 GiB of each of its partitions, in whole segments, on all brokers, now and from now on: wide retention.bytes=2147483648"
            ],
        );
    }

    #[test]
    fn partitions_of_one_segment_are_emptied_only_on_a_full_disk() {
        let limited = TopicConfig { overrides: [("retention.bytes".to_owned(), "77".to_owned())].into(), ..deleted() };
        check(&[("-t", 9, 1, limited.clone())], false, expect![""]);
        check(
            &[("-t", 9, 1, limited)],
            true,
            expect![
                "empty -t, which frees 9.00 GiB here. That DELETES ALL records in all of its partitions, on all brokers, and also NEW records until you run `vltava configs set topic -- -t retention.bytes=77` with the same connection options. Do that as soon as the disk has space. Records that other brokers still serve afterwards are deleted when this broker becomes their leader. To empty it: -t retention.bytes=0"
            ],
        );
    }

    #[test]
    fn nothing_more_is_advised_while_a_topic_is_being_emptied() {
        let emptied = TopicConfig { overrides: [("retention.bytes".to_owned(), "0".to_owned())].into(), ..deleted() };
        check(&[("first", 9, 1, emptied), ("second", 8, 1, deleted())], true, expect![""]);
    }

    #[test]
    fn a_limit_of_zero_that_was_left_behind_is_reported() {
        let limited = |bytes: &str| TopicConfig {
            overrides: [("retention.bytes".to_owned(), bytes.to_owned())].into(),
            ..deleted()
        };
        let topics = [("a".to_owned(), limited("0")), ("b".to_owned(), limited("10"))].into();
        let findings = still_emptied(&Facts { topics, ..Facts::default() });
        let commands = Vec::from_iter(findings.iter().filter_map(|finding| finding.command_line(&[])));
        assert_eq!(commands, ["vltava configs unset topic a retention.bytes"]);
    }

    #[test]
    fn a_compacted_topic_keeps_its_current_values() {
        check(
            &[("state", 9, 1, compacted(0, i64::MAX))],
            true,
            expect![
                "compact state now, which deletes the records that a later one with the same key has replaced, and keeps each key's current value. It needs free space for a copy of those values, so run the doctor again after a minute. Then run `vltava configs unset topic state max.compaction.lag.ms` with the same connection options. To compact it: state max.compaction.lag.ms=10000"
            ],
        );
    }

    #[test]
    fn nothing_is_advised_that_frees_too_little_or_deletes_state() {
        let topics = [
            ("small", 1, 1, deleted()),
            ("copy", 9, 9, deleted()),
            ("_schemas", 9, 1, deleted()),
            ("tiered", 9, 1, TopicConfig { is_tiered: true, ..deleted() }),
            ("delayed", 9, 1, compacted(60_000, i64::MAX)),
            ("prompt", 9, 1, TopicConfig { deletable_segment_bytes: Some(GIB), ..compacted(0, 10_000) }),
        ];
        check(&topics, true, expect![""]);
    }
}
