//! Passes that have little free space.

use super::*;

/// Runs a pass whose unfinished segment may have `limit` bytes. Fails with the size of the segment that does not fit.
fn compact_within(log: &mut Log, limit: u64) -> Result<(), u64> {
    let mut pass = begin(log, None, 1000, NOW);
    loop {
        let needed = pass.output_bytes() + pass.free_space_needed();
        if needed > limit {
            if pass.reduce_space_needed().expect("the disk works") {
                continue;
            }
            pass.abandon().expect("removed");
            return Err(needed);
        }
        match pass.step().expect("cleaned") {
            CleaningStep::Worked { .. } => assert!(pass.output_bytes() <= limit),
            CleaningStep::Replace(cleaned) => assert!(log.replace_segments(&cleaned, NOW).expect("replaced")),
            CleaningStep::Done(_) => return Ok(()),
        }
    }
}

/// A log with one segment for each of `batches`, which are small enough to be cleaned as one group.
fn one_group(batches: &[&str]) -> Fixture {
    let mut fixture = fixture();
    fixture.log.set_config(Arc::new(LogConfig { segment_bytes: 1, ..config() }));
    batches.iter().for_each(|words| append(&mut fixture.log, words));
    roll(&mut fixture.log);
    fixture.log.set_config(Arc::new(LogConfig { segment_bytes: 1 << 20, ..config() }));
    fixture
}

#[test]
fn a_pass_needs_exactly_the_size_of_its_output() {
    let batches = ["a=1 a=2 a=3 a=4 b=1 b=2"];
    let Fixture { directory: _directory, log: mut reference } = one_group(&batches);
    compact(&mut reference, None, NOW);
    let output_bytes = reference.segments()[0].size_bytes;

    let Fixture { directory: _directory, mut log } = one_group(&batches);
    let files = list(log.directory());
    assert_eq!(compact_within(&mut log, output_bytes - 1), Err(output_bytes));
    assert_eq!(list(log.directory()), files);
    assert_eq!(compact_within(&mut log, output_bytes), Ok(()));
    assert_eq!(show(&log), "3:a=4 5:b=2 6:~=end");
}

#[test]
fn a_group_that_does_not_fit_is_split_and_an_unchanged_segment_needs_no_space() {
    let Fixture { directory: _directory, mut log } = one_group(&["p=1 q=1 r=1 s=1", "a=1 a=2", "b=1 b=2"]);
    assert_eq!(compact_within(&mut log, 90), Ok(()));
    assert_eq!(show(&log), "0:p=1 1:q=1 2:r=1 3:s=1 5:a=2 7:b=2 8:~=end");
    assert_eq!(log.segments().len(), 4);
}

#[test]
fn a_group_that_starts_again_at_any_step_gives_the_same_log() {
    let cleaned = |restart_at: Option<usize>| {
        let Fixture { directory: _directory, mut log } = fixture();
        for round in 0..9 {
            append_with(&mut log, &format!("a={round} k{round}=1"), |batch| {
                batch.producer(ProducerId(7), ProducerEpoch(0), Sequence(0)).transactional()
            });
            append(&mut log, if round == 4 { "k0=" } else { "b=1" });
            append_marker(&mut log, 7, if round % 2 == 0 { ControlKind::Commit } else { ControlKind::Abort });
        }
        roll(&mut log);
        let mut pass = begin(&log, None, 1000, NOW);
        let mut has_restarted = false;
        for step in 0.. {
            if restart_at == Some(step) {
                has_restarted = pass.reduce_space_needed().expect("the disk works");
            }
            match pass.step().expect("cleaned") {
                CleaningStep::Worked { .. } => {}
                CleaningStep::Replace(cleaned) => assert!(log.replace_segments(&cleaned, NOW).expect("replaced")),
                CleaningStep::Done(_) => break,
            }
        }
        let aborted = log.reader().aborted_transactions(Offset(0)..log.log_end_offset()).expect("not truncated");
        (has_restarted, (read_all(&log.reader(), Offset(0)), aborted))
    };
    let (_, expected) = cleaned(None);
    let restarted = Vec::from_iter((0..25).map(Some).map(cleaned).filter(|(has_restarted, _)| *has_restarted));
    assert!(restarted.len() > 5);
    restarted.iter().for_each(|(_, found)| assert_eq!(*found, expected));
}
