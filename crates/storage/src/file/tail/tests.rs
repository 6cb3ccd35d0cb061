use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_types::Offset;

use super::{Budget, Chunk, LARGE_CHUNK_BYTES, Tail};
use crate::file::lazy_file::LazyFile;

fn budget() -> Arc<Budget> {
    Arc::new(Budget::new(Path::new("unused")))
}

/// A leader's tail with one unwritten record for each size. Each is filled with its offset.
fn tail_of(sizes: &[usize], budget: &Arc<Budget>) -> Tail {
    let mut tail = Tail::default();
    let mut position = 0;
    for (offset, size) in (0..).zip(sizes) {
        let chunk =
            Chunk { position, offsets: Offset(offset)..Offset(offset + 1), bytes: vec![offset as u8; *size].into() };
        position = chunk.end();
        tail.push_unwritten(chunk, true, budget);
    }
    tail
}

fn read(tail: &Tail, offset: i64, end_offset: i64, max_bytes: usize) -> Option<(i64, Vec<u8>)> {
    let recent = tail.read(Offset(offset), Offset(end_offset), max_bytes)?;
    Some((recent.next_offset().value(), recent.into_bytes().to_vec()))
}

#[test]
fn a_read_returns_whole_consecutive_appends_within_its_limits_whether_written_or_not() {
    for written in [0, 2, 3, 6] {
        let mut tail = tail_of(&[2, 1, 3], &budget());
        tail.on_written(written);
        assert_eq!(read(&tail, 0, 3, 6), Some((3, vec![0, 0, 1, 2, 2, 2])));
        assert_eq!(read(&tail, 0, 3, 5), Some((2, vec![0, 0, 1])));
        assert_eq!(read(&tail, 1, 2, 9), Some((2, vec![1])));
        assert_eq!(read(&tail, 2, 3, 0), Some((3, vec![2, 2, 2])));
        assert_eq!([read(&tail, 3, 9, 9), read(&tail, 1, 1, 9)], [None, None]);
    }
}

#[test]
fn a_large_append_is_read_alone_and_dropped_once_committed_and_written() {
    let mut tail = tail_of(&[LARGE_CHUNK_BYTES, 1], &budget());
    tail.on_high_watermark(Offset(2));
    assert_eq!(read(&tail, 0, 2, usize::MAX), Some((1, vec![0; LARGE_CHUNK_BYTES])));
    tail.on_written(u64::MAX);
    assert_eq!([read(&tail, 0, 2, usize::MAX), read(&tail, 1, 2, 1)], [None, Some((2, vec![1]))]);
}

#[test]
fn only_written_appends_expire() {
    let mut tail = tail_of(&[1, 1], &budget());
    tail.on_written(1);
    tail.expire();
    assert_eq!(read(&tail, 0, 2, 9), Some((2, vec![0, 1])));
    tail.expire();
    assert_eq!([read(&tail, 0, 2, 9), read(&tail, 1, 2, 9)], [None, Some((2, vec![1]))]);
}

#[test]
fn tails_share_their_directory_s_limits() {
    let directory = tempfile::tempdir().unwrap();
    let budget = Arc::new(Budget::new(directory.path()));
    budget.create_reserve(1 << 20);
    assert!(!budget.admits(1), "there is too little space for the reserve");
    budget.create_reserve(u64::MAX);
    let mut tails = [(); 2].map(|()| tail_of(&[5 << 20; 2], &budget));
    assert!(!budget.admits(1));
    tails.iter_mut().for_each(|tail| tail.on_written(u64::MAX));
    assert_eq!(tails.each_ref().map(|tail| tail.cached.len()), [2, 1]);
    drop(tail_of(&[1], &budget));
    assert!(budget.admits(16 << 20));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_file_with_a_tail_behaves_like_a_vector(
        is_index: bool,
        steps in prop::collection::vec((0..6, 0..64_usize, 0..64_usize), 1..40),
    ) {
        const WIDTH: usize = 3;
        let directory = tempfile::tempdir().unwrap();
        let budget = budget();
        let (file, _) = LazyFile::create_or_open(directory.path().join("file")).unwrap();
        let mut model: Vec<u8> = vec![];
        for (number, (operation, start, length)) in (0..).step_by(WIDTH).zip(steps) {
            let position = model.len() as u64;
            let bytes = vec![number, number + 1, number + 2];
            match operation {
                0 => file.write_tail().unwrap(),
                1 => {
                    model.truncate(model.len().saturating_sub(length % 4 * WIDTH));
                    file.truncate(model.len() as u64).unwrap();
                }
                _ if is_index => file.tail().push_entry(position, &bytes),
                _ => {
                    let chunk = Chunk { position, offsets: Offset(0)..Offset(0), bytes: bytes.clone().into() };
                    file.tail().push_unwritten(chunk, true, &budget);
                }
            }
            model.extend(bytes.iter().filter(|_| operation > 1));
            let start = start % (model.len() + 1);
            let mut buffer = vec![0; length % (model.len() + 1)];
            let found = file.reader().read_exact_at(&mut buffer, start as u64).ok().map(|()| &buffer[..]);
            prop_assert_eq!(found, model.get(start..start + buffer.len()));
        }
        file.write_tail().unwrap();
        prop_assert_eq!(vltava_host::fs::read(file.path()).unwrap(), model);
    }
}
