//! A copy of a running log that is updated later without deleting any file.

use super::*;

#[test]
fn leftovers_of_earlier_copies_change_no_record() {
    for (keys, clean_shutdown, has_swap) in
        (1..12).flat_map(|keys| [(keys, true, false), (keys, false, false), (keys, true, true)])
    {
        let root = tempfile::tempdir().expect("a temporary directory");
        let [original, copy] = ["orders-0", "orders-1"].map(|name| root.path().join(name));
        let mut log = create(&original, config());
        for round in 0..4 {
            (0..7).for_each(|index| append(&mut log, &format!("k{}={round}", index % keys)));
            copy_directory(&original, &copy);
            (0..keys).for_each(|index| append(&mut log, &format!("u{}={round}", index * round)));
            roll(&mut log);
            (0..2).for_each(|_| _ = compact(&mut log, None, NOW));
            if has_swap && round == 0 {
                let cleaned = fs::read(original.join(format!("{:020}.log", 0))).expect("readable");
                fs::write(copy.join(format!("{:020}.log.swap", 0)), cleaned).expect("written");
            }
        }
        if keys % 3 == 0 {
            log.advance_log_start_offset(log.segments()[1].base_offset).expect("within the log");
            log.delete_old_segments(NOW, log.log_end_offset()).expect("deleted");
        }
        log.close().expect("closed");
        copy_directory(&original, &copy);

        let log_start_offset = log.log_start_offset();
        let recovery_point = log.log_end_offset();
        let options = LogOptions { log_start_offset, recovery_point, clean_shutdown, ..LogOptions::default() };
        let (copied, report) = Log::open(&copy, Arc::new(config()), options).expect("opened");
        assert_eq!((report.hole_from, report.bytes_cut), (None, 0), "{keys} {clean_shutdown} {has_swap}");
        assert_eq!(show(&copied), show(&log));
    }
}
