//! Crash tests for Raft's log, vote and snapshots. Raft must persist each change before it acknowledges it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use vltava_host::disk::{Faults, SimDisk, SyncSite};
use vltava_host::random::Generator;
use vltava_quorum::power_loss::{RaftState, RaftStorage};

const MOUNT: &str = "/raft";

const SEEDS: u64 = 1000;

const STEPS: usize = 25;

/// Runs `work` on a simulated host, because Raft's storage reads the clock.
fn simulate(work: impl Future<Output = turmoil::Result> + 'static) {
    let mut sim = turmoil::Builder::new().simulation_duration(Duration::from_secs(3600)).build();
    sim.client("raft", work);
    sim.run().expect("the run ends");
}

/// Applies a random change. Returns the expected state after it, and the storage's result.
async fn step(random: &mut Generator, storage: &mut RaftStorage, before: &RaftState) -> (RaftState, io::Result<()>) {
    let mut after = before.clone();
    let last = before.entries.last().copied().or(before.snapshot);
    let term = last.map_or(1, |(term, _)| term);
    let next = last.map_or(0, |(_, index)| index + 1);
    let result = match random.below(10) {
        // Raft stores its vote for a term before it appends entries of that term.
        choice if choice < 3 || before.vote.is_none() => {
            let term = before.vote.map_or(1, |(term, _)| term + 1);
            let candidate = 1 + random.below(3);
            after.vote = Some((term, candidate));
            storage.vote(term, candidate).await
        }
        3..8 => {
            let voted = before.vote.map_or(term, |(term, _)| term);
            let term = (term + random.below(2)).min(voted);
            let end = next + 1 + random.below(4);
            after.entries.extend((next..end).map(|index| (term, index)));
            storage.append(term, next..end).await
        }
        8 if !before.entries.is_empty() => {
            let kept = random.below(before.entries.len() as u64) as usize;
            after.entries.truncate(kept);
            storage.truncate_after(after.entries.last().copied().or(before.snapshot)).await
        }
        _ if !before.entries.is_empty() => {
            let covered = 1 + random.below(before.entries.len() as u64) as usize;
            let (term, index) = before.entries[covered - 1];
            after.entries.drain(..covered);
            after.snapshot = Some((term, index));
            storage.install_snapshot(term, index).await
        }
        _ => Ok(()),
    };
    (after, result)
}

/// Checks the state after a crash. Every acknowledged change must be present. The change in progress may be absent,
/// complete, or applied up to some point.
fn check(seed: u64, found: &RaftState, before: &RaftState, after: &RaftState) {
    let context = format!("seed {seed}: found {found:?}\nbefore {before:?}\nafter {after:?}");
    assert!(found.vote == before.vote || found.vote == after.vote, "the vote is lost: {context}");
    assert!(found.snapshot == before.snapshot || found.snapshot == after.snapshot, "the snapshot is lost: {context}");
    let covered = found.snapshot.map_or(0, |(_, index)| index + 1);
    let [before, after] = [&before.entries, &after.entries]
        .map(|entries| -> Vec<_> { entries.iter().copied().filter(|(_, index)| *index >= covered).collect() });
    let entries: Vec<_> = found.entries.iter().copied().filter(|(_, index)| *index >= covered).collect();
    let (shorter, longer) = if before.len() < after.len() { (&before, &after) } else { (&after, &before) };
    assert!(entries.len() >= shorter.len() && longer.starts_with(&entries), "entries are lost: {context}");
}

async fn run(seed: u64) -> turmoil::Result {
    run_with(seed, |_| ()).await
}

async fn run_with(seed: u64, prepare: impl FnOnce(&SimDisk)) -> turmoil::Result {
    let mut random = Generator::new(seed);
    let disk = SimDisk::mount(MOUNT, random.u64());
    prepare(&disk);
    let directory = Path::new(MOUNT).join("data");
    let mut storage = RaftStorage::open(&directory).await?;
    let mut state = RaftState::default();
    for _ in 0..STEPS {
        if random.below(4) == 0 {
            disk.set_faults(Faults { power_fails_at: Some(1 + random.below(15)), ..Faults::default() });
        }
        let before = state.clone();
        let (after, result) = step(&mut random, &mut storage, &before).await;
        assert_eq!(result.is_err(), disk.is_without_power(), "seed {seed}: {result:?}");
        state = after.clone();
        if result.is_err() || random.below(8) == 0 {
            let before = if result.is_err() { &before } else { &after };
            disk.lose_power();
            storage = loop {
                disk.restore_power();
                if random.below(4) == 0 {
                    disk.set_faults(Faults { power_fails_at: Some(1 + random.below(15)), ..Faults::default() });
                }
                match RaftStorage::open(&directory).await {
                    Ok(storage) => break storage,
                    Err(error) => assert!(disk.is_without_power(), "seed {seed}: {error}"),
                }
            };
            state = storage.state().await?;
            check(seed, &state, before, &after);
            // An interrupted purge may leave entries that the snapshot covers.
            state.entries.retain(|position| Some(*position) > state.snapshot);
        }
    }
    Ok(())
}

#[test]
fn acknowledged_raft_state_survives_power_loss() {
    for seed in 0..SEEDS {
        simulate(run(seed));
    }
}

/// A mutation test: disables each sync of Raft's storage in turn, and expects some seed to fail.
#[test]
fn disabling_any_raft_sync_is_detected() {
    let seen = Rc::new(RefCell::new(BTreeSet::new()));
    for seed in 0..30 {
        let seen = Rc::clone(&seen);
        simulate(async move {
            let mut disk = None;
            run_with(seed, |mounted| disk.insert(mounted.clone()).record_sync_sites()).await?;
            seen.borrow_mut().extend(disk.iter().flat_map(SimDisk::sync_sites));
            Ok(())
        });
    }
    let mut undetected = vec![];
    // The log's other syncs belong to the storage crate, and `storage/syncs.rs` covers them.
    let is_raft_site = |site: &SyncSite| {
        site.path().starts_with("quorum") || (site.what == "log" && !site.path().starts_with("storage/src/set_aside"))
    };
    for site in seen.take().into_iter().filter(is_raft_site) {
        let run_without = |seed| {
            let site = site.clone();
            run_with(seed, move |disk| disk.disable_sync_site(site))
        };
        let fails_without =
            |seed: &u64| std::panic::catch_unwind(AssertUnwindSafe(|| simulate(run_without(*seed)))).is_err();
        match (0..SEEDS).find(fails_without) {
            Some(seed) => println!("{site}: seed {seed}"),
            None => undetected.push(site.to_string()),
        }
    }
    assert!(undetected.is_empty(), "no seed fails without these syncs: {undetected:#?}");
}

/// When every sync fails, no change is acknowledged.
#[test]
fn raft_acknowledges_only_flushed_state() {
    for seed in 0..SEEDS {
        simulate(async move {
            let mut random = Generator::new(seed);
            let disk = SimDisk::mount(MOUNT, random.u64());
            let mut storage = RaftStorage::open(&Path::new(MOUNT).join("data")).await?;
            let mut state = RaftState::default();
            for _ in 0..random.below(8) {
                let (after, result) = step(&mut random, &mut storage, &state).await;
                result?;
                state = after;
            }
            disk.set_faults(Faults { syncs_fail_from: Some(1), ..Faults::default() });
            let (after, result) = step(&mut random, &mut storage, &state).await;
            assert!(
                result.is_err() || after == state,
                "seed {seed}: acknowledged a change from {state:?} to {after:?}"
            );
            Ok(())
        });
    }
}

/// On a full disk, Raft's writes wait until space is free. None fails and none is lost.
#[test]
fn raft_waits_for_free_space_on_a_full_disk() {
    const FULL_FOR: Duration = Duration::from_secs(5);
    let waited = Rc::new(Cell::new(0));
    for seed in 0..100 {
        let waited = Rc::clone(&waited);
        simulate(async move {
            let mut random = Generator::new(seed);
            let disk = SimDisk::mount(MOUNT, random.u64());
            let directory = Path::new(MOUNT).join("data");
            let mut storage = RaftStorage::open(&directory).await?;
            let mut state = RaftState::default();
            let space = vltava_host::fs::space(Path::new(MOUNT))?;
            disk.set_capacity(space.total_bytes - space.available_bytes + random.below(6_000));
            let full = disk.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(FULL_FOR).await;
                full.set_capacity(SimDisk::UNLIMITED);
            });
            for _ in 0..STEPS {
                let (after, result) = step(&mut random, &mut storage, &state).await;
                result.map_err(|error| format!("seed {seed}: {error}"))?;
                state = after;
            }
            waited.set(waited.get() + usize::from(turmoil::elapsed() >= FULL_FOR));
            disk.lose_power();
            disk.restore_power();
            let found = RaftStorage::open(&directory).await?.state().await?;
            check(seed, &found, &state, &state);
            Ok(())
        });
    }
    assert!(waited.get() > 50, "only {} of 100 seeds filled the disk", waited.get());
}
