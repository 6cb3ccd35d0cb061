//! The broker configs of the transaction coordinator.

use crate::configs::define::Importance::{High, Low};
use crate::configs::define::{ConfigDef, boolean, int, short};

pub(super) const TABLE: &[ConfigDef] = &[
    int("add.partitions.to.txn.retry.backoff.max.ms", "100", High).at_least(0),
    int("add.partitions.to.txn.retry.backoff.ms", "20", High).at_least(1),
    int("transaction.abort.timed.out.transaction.cleanup.interval.ms", "10000", Low).at_least(1),
    int("transaction.max.timeout.ms", "900000", High)
        .at_least(1)
        .honoured()
        .doc("The longest transaction timeout that a producer may ask for."),
    boolean("transaction.partition.verification.enable", "true", Low).cluster_wide(),
    int("transaction.remove.expired.transaction.cleanup.interval.ms", "3600000", Low)
        .at_least(1)
        .honoured()
        .doc("How often expired transactional ids are removed. The first check is within 30 seconds of a start, unless the interval exceeds a day."),
    int("transaction.state.log.load.buffer.size", "5242880", High)
        .at_least(1)
        .honoured()
        .doc("Bytes read at a time while a transaction coordinator loads."),
    int("transaction.state.log.min.isr", "2", High)
        .at_least(1)
        .honoured()
        .doc("min.insync.replicas of __transaction_state, at most its number of replicas."),
    int("transaction.state.log.num.partitions", "50", High)
        .at_least(1)
        .honoured()
        .doc("Partitions of __transaction_state."),
    short("transaction.state.log.replication.factor", "3", High)
        .at_least(1)
        .honoured()
        .doc("Replicas of __transaction_state. With fewer brokers it starts smaller and grows."),
    int("transaction.state.log.segment.bytes", "104857600", High)
        .at_least(1)
        .honoured()
        .doc("segment.bytes of __transaction_state."),
    boolean("transaction.two.phase.commit.enable", "false", Low),
    int("transactional.id.expiration.ms", "604800000", High)
        .at_least(1)
        .honoured()
        .doc("How long an idle transactional id is remembered."),
];
