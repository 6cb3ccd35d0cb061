//! Adopts a log that has another topic's id, and whose compaction was interrupted.

use vltava_storage::PartitionName;
use vltava_types::{PartitionIndex, TopicId};

use super::*;

#[test]
fn the_advice_for_a_swap_file_keeps_its_records_and_a_failure_keeps_the_topic_id() {
    let name = PartitionName::new("orders", PartitionIndex(0));
    let [written, wanted] = [1, 2].map(|id| TopicId::from_random([id; 16]));
    for removed_sources in 0..=3 {
        let root = tempfile::tempdir().expect("a temporary directory");
        let log_dir = Arc::new(LogDir::open(root.path()).expect("opened"));
        let config = Arc::new(LogConfig { segment_bytes: 10_000, ..config() });
        let mut log = log_dir.create(&name, written, Arc::clone(&config)).expect("created");
        let directory = log.directory().to_owned();
        let file = |offset: i64, suffix: &str| directory.join(format!("{offset:020}.{suffix}"));
        let sources = ["a=1 b=1", "a=2 c=1", "a=3 d=1"].map(|words| {
            let source = file(log.active_base_offset().value(), "log");
            append(&mut log, words);
            roll(&mut log);
            source
        });
        log.flush().expect("flushed");
        let mut pass = begin(&log, None, 1000, NOW);
        let _cleaned = first_replacement(&mut pass);
        let cleaned = fs::read(file(0, "log.cleaned")).expect("readable");
        fs::write_atomically(&file(0, "log.swap"), &cleaned).expect("written");
        sources[..removed_sources].iter().for_each(|source| fs::remove_file(source).expect("removed"));

        let adopt = || log_dir.adopt(&name, wanted, LeaderEpoch(9), Arc::clone(&config));
        assert!(adopt().is_err_and(|error| error.to_string().contains("the only copy")));
        fs::rename(file(0, "log.swap"), file(0, "log")).expect("renamed");

        let obstacle = file(99, "log.cleaned");
        fs::create_dir_all(&obstacle).expect("created");
        assert!(adopt().is_err());
        assert_eq!(log_dir.topic_id_of(&name).expect("readable"), written);
        assert!(log_dir.has_other_topic(&name, wanted).expect("readable"));
        fs::remove_dir_all(&obstacle).expect("removed");

        let adopted = adopt().expect("adopted");
        assert_eq!(show(&adopted.log), "1:b=1 4:c=1 5:~=end 6:a=3 7:d=1 8:~=end", "{removed_sources}");
    }
}
