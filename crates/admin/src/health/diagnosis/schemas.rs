//! The topic of a schema registry, whether the brokers or another server run it.

use crate::health::facts::{Check, Facts};
use crate::health::finding::Finding;
use crate::schemas::TOPIC;

pub fn topic(facts: &Facts) -> Vec<Finding> {
    let mut findings = vec![];
    if facts.topics.get(TOPIC).is_some_and(|config| config.deletable_segment_bytes.is_some()) {
        let finding = Finding::critical(
            Check::Partitions,
            "retention deletes the schemas in _schemas",
            "Compact the topic instead:",
        );
        findings.push(finding.with_command([
            "kafka-configs",
            "--alter",
            "--topic",
            TOPIC,
            "--add-config",
            "cleanup.policy=compact",
        ]));
    }
    if facts.partitions.contains_key(&(TOPIC.to_owned(), 1)) {
        let fix = "Save its records, create it again with one partition, and copy them back.";
        findings.push(Finding::critical(
            Check::Partitions,
            "_schemas has several partitions, so a schema registry cannot use it",
            fix,
        ));
    }
    if facts.lost_schema_records > 0 {
        findings.push(Finding::warning(
            Check::Partitions,
            format!("_schemas has lost its first {} records", facts.lost_schema_records),
            "Import the missing schemas with their ids. This warning stays until the topic is restored from a copy.",
        ));
    }
    findings
}
