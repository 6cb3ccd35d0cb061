//! Deprecated values of `--without`, which named rules by their number in `docs/internals/replication-rules.md`.

const RENAMED_RULES: &[(&str, &str)] = &[
    ("trap-1", "no-truncation-to-high-watermark"),
    ("trap-3", "follower-epoch-check"),
    ("trap-4", "divergence-check"),
    ("trap-5", "monotonic-offsets"),
    ("trap-6", "maximal-isr"),
    ("trap-6-strict", "strict-min-isr"),
    ("trap-7", "pending-shrink"),
    ("trap-8", "isr-join"),
    ("trap-13", "raft-flush"),
    ("trap-15", "leader-lease"),
    ("trap-16", "acks-all"),
    ("trap-19", "follower-log-start"),
    ("trap-20", "producer-state"),
    ("trap-21", "producer-epoch"),
    ("trap-23", "txn-verification"),
    ("trap-24", "replicated-offset-commit"),
    ("trap-26", "batch-crc"),
    ("trap-27", "failed-flush"),
    ("trap-28", "recovery-crc"),
    ("trap-31", "topic-id"),
    ("trap-32", "clean-election"),
];

pub fn current_rule_name(name: &str) -> &str {
    RENAMED_RULES.iter().find(|(old, _)| *old == name).map_or(name, |(_, new)| new)
}
