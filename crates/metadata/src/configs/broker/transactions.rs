//! The broker configs of the transaction coordinator.

use crate::configs::define::Importance::{High, Low};
use crate::configs::define::{ConfigDef, boolean, int, short};

pub(super) const TABLE: &[ConfigDef] = &[
    int("add.partitions.to.txn.retry.backoff.max.ms", "100", High).at_least(0),
    int("add.partitions.to.txn.retry.backoff.ms", "20", High).at_least(1),
    int("transaction.abort.timed.out.transaction.cleanup.interval.ms", "10000", Low).at_least(1),
    int("transaction.max.timeout.ms", "900000", High).at_least(1),
    boolean("transaction.partition.verification.enable", "true", Low).cluster_wide(),
    int("transaction.remove.expired.transaction.cleanup.interval.ms", "3600000", Low).at_least(1),
    int("transaction.state.log.load.buffer.size", "5242880", High).at_least(1),
    int("transaction.state.log.min.isr", "2", High).at_least(1),
    int("transaction.state.log.num.partitions", "50", High).at_least(1),
    short("transaction.state.log.replication.factor", "3", High).at_least(1),
    int("transaction.state.log.segment.bytes", "104857600", High).at_least(1),
    boolean("transaction.two.phase.commit.enable", "false", Low),
    int("transactional.id.expiration.ms", "604800000", High).at_least(1),
];
