//! The data that a broker has set aside.

use std::fmt;

use vltava_broker::replica_manager::SetAsideUsage;

use super::out::Out;

pub(super) fn encode(out: &mut Out<'_, '_>, usage: &[SetAsideUsage]) -> fmt::Result {
    let mut gauge = |name, help, value: fn(&SetAsideUsage) -> u64| {
        out.family(name, help, usage, |usage| {
            let labels = [("log_dir", usage.directory.display().to_string()), ("reason", usage.reason.to_string())];
            (labels, i64::try_from(value(usage)).unwrap_or(i64::MAX))
        })
    };
    gauge("vltava_set_aside_items", "Directories of set-aside data", |usage| usage.items)?;
    gauge("vltava_set_aside_bytes", "Bytes of set-aside data", |usage| usage.bytes)?;
    gauge("vltava_set_aside_last_copies", "Set-aside items that may be the last copy", |usage| usage.last_copies)
}
