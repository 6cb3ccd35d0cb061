//! Model-based crash tests for logs, on a disk that loses, tears, reorders and fails writes. Every record that was
//! reported durable must survive, and no batch may be partly present.
//!
//! `run` generates random histories, `model` tracks the expected state, and `check` compares the two. `scripts` has
//! fixed regression histories, and `syncs` verifies that these tests detect a missing sync.

mod check;
mod model;
mod run;
mod scripts;
mod syncs;

use run::{FaultKind, Run};

/// The default seeds. A variable such as `VLTAVA_STORAGE_SEEDS=500..1000` overrides them.
const SEEDS: std::ops::Range<u64> = 0..2_000;

const STEPS: usize = 40;

fn seeds() -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("VLTAVA_STORAGE_SEEDS") else { return SEEDS };
    let (from, to) = range.split_once("..").expect("VLTAVA_STORAGE_SEEDS has the form from..to");
    let number = |text: &str| text.parse().expect("a seed is a number");
    number(from)..number(to)
}

/// Each seed, and whether its history uses the journal.
fn histories() -> impl Iterator<Item = (u64, bool)> {
    seeds().flat_map(|seed| [(seed, false), (seed, true)])
}

/// Runs all seeds and reports every one that fails.
fn check(fault_kind: FaultKind) {
    let mut recoveries = 0;
    let failed: Vec<(u64, bool)> = histories()
        .filter(|(seed, is_journaled)| {
            let outcome = std::panic::catch_unwind(|| {
                let mut run = Run::new(*seed, fault_kind);
                run.is_journaled = *is_journaled;
                run.run(STEPS);
                run.recoveries
            });
            recoveries += outcome.as_ref().copied().unwrap_or_default();
            outcome.is_err()
        })
        .collect();
    println!("{fault_kind:?}: {} seeds, {recoveries} recoveries", seeds().count());
    assert!(failed.is_empty(), "{fault_kind:?}: {} seeds failed: {failed:?}", failed.len());
}

#[test]
fn durable_records_survive_a_crash_at_any_operation() {
    check(FaultKind::Crashes);
}

#[test]
fn durable_records_survive_failed_writes_and_flushes() {
    check(FaultKind::FailingDisk);
}

#[test]
fn durable_records_survive_a_full_disk() {
    check(FaultKind::FullDisk);
}

#[test]
fn bit_rot_is_detected_and_never_served() {
    check(FaultKind::BitRot);
}

/// Tests the checker: a disk that ignores flushes loses records, and most seeds must detect that.
#[test]
fn the_checker_detects_a_disk_that_ignores_flushes() {
    let detected = (0..40).filter(|seed| {
        let outcome = std::panic::catch_unwind(|| Run::new(*seed, FaultKind::LyingDisk).run(STEPS));
        outcome.is_err()
    });
    assert!(detected.count() > 20);
}
