//! `max.compaction.lag.ms` in a log that gets no more appends.

use super::*;

#[test]
fn an_overdue_active_segment_rolls_once_and_is_compacted() {
    let Fixture { directory: _directory, mut log } = fixture();
    append(&mut log, "a=1");
    append(&mut log, "a=2 b=1 b=2");
    assert!(!log.roll_for_compaction(NOW).expect("the disk works"), "by default there is no limit");
    log.set_config(Arc::new(LogConfig { max_compaction_lag_ms: 500, is_compacted: false, ..config() }));
    assert!(!log.roll_for_compaction(NOW).expect("the disk works"), "the log is not compacted");
    log.set_config(Arc::new(LogConfig { max_compaction_lag_ms: 500, ..config() }));
    let rolls = [1500, 1501, NOW.value()].map(|now| log.roll_for_compaction(TimestampMs(now)).expect("the disk works"));
    assert_eq!(rolls, [false, true, false]);

    compact(&mut log, None, NOW);
    let mut log = open(log.directory(), log.log_end_offset());
    append(&mut log, "c=1");
    assert_eq!(show(&log), "1:a=2 3:b=2 4:c=1");
}
