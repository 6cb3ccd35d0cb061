//! A mutation test for the storage crate's syncs. It disables each sync site in turn, and expects a script or a seed to
//! fail. [`EXEMPTIONS`] lists the exceptions. `VLTAVA_SYNC_SITES` selects the sites whose `path:line` contains one of its words.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;

use vltava_host::disk::SyncSite;

use crate::storage::run::{FaultKind, Run};
use crate::storage::{STEPS, scripts, seeds};

/// The seeds cycle through these kinds of fault.
const FAULT_KINDS: [FaultKind; 4] =
    [FaultKind::Crashes, FaultKind::BitRot, FaultKind::FullDisk, FaultKind::FailingDisk];

const OLDER_IS_AS_GOOD: &str = "an older checkpoint is still correct, and at worst costs time";

const ANOTHER_FOLLOWS: &str = "another sync of the same directory follows before anything relies on it";

const FLUSHES_DRIVE: &str = "it flushes the drive's cache on macOS, which is not simulated";

const DURING_NEXT_SYNC: &str = "it matters only if the power fails during the next directory sync";

const TORN_LIMITS: &str = "torn limits are ignored";

const DETECTS_DAMAGE: &str = "the file only detects damage, and an older one at worst makes logs possibly incomplete";

const ZEROS_ONLY: &str = "the next commit would sync the zeros, only more slowly";

/// The syncs whose absence no test detects. Each entry has the synced file, a substring of `function: source line` that
/// identifies the site, and the reason why the absence is harmless or beyond these tests.
const EXEMPTIONS: &[(&str, &str, &str)] = &[
    ("leader-epoch-checkpoint", "create: file.write_all(", "a torn file counts as missing, and the log is still empty"),
    ("leader-epoch-checkpoint.tmp", "checkpoint.write(epochs)", "a torn file is rebuilt from the whole log"),
    ("directory", "try_step: fs::sync_dir(", "until the next sync, recovery would complete the swap again"),
    (
        "directory",
        "finish: fs::sync_dir(directory).at(directory)",
        "until the next sync, recovery would complete the swap again",
    ),
    ("cleaner-offset-checkpoint.tmp", "checkpoints.cleaner_checkpoint.lower(", "a torn file counts as empty"),
    (
        "directory",
        "checkpoints.cleaner_checkpoint.lower(",
        "an older checkpoint only delays the compaction of some records",
    ),
    ("leader-epoch-checkpoint.tmp", "self.epoch_checkpoint.write(", "a torn file is rebuilt from the whole log"),
    ("directory", "self.epoch_checkpoint.write(", "another sync follows, unless only an empty epoch is removed"),
    ("leader-epoch-checkpoint.tmp", "truncate_checkpointed_epochs: ", "a torn file is rebuilt from the whole log"),
    ("directory", "truncate_checkpointed_epochs: ", ANOTHER_FOLLOWS),
    ("index", "checkpoint_recovery_points: index.sync_data()", "without the index entry, recovery scans the segment"),
    ("directory", "self.recovery_points.update(", OLDER_IS_AS_GOOD),
    ("directory", "self.high_watermarks.update(", OLDER_IS_AS_GOOD),
    ("directory", "create_high_watermark_checkpoint: ", "it matters only if the power fails before a log is created"),
    ("replication-offset-checkpoint.tmp", "create_high_watermark_checkpoint: ", "a torn file only raises alarms"),
    ("directory", "self.cleaned.update(", OLDER_IS_AS_GOOD),
    (
        "cleaner-offset-checkpoint.tmp",
        "self.cleaned.update(",
        "a torn file counts as empty, so all logs are compacted again",
    ),
    (
        "cleaner-offset-checkpoint.tmp",
        "self.cleaned.remove",
        "a torn file counts as empty, so all logs are compacted again",
    ),
    ("directory", "self.recovery_points.remove_all(", ANOTHER_FOLLOWS),
    ("directory", "self.high_watermarks.remove_all(", ANOTHER_FOLLOWS),
    ("directory", "self.cleaned.remove", ANOTHER_FOLLOWS),
    ("directory", "self.log_start_offsets.remove_all(", ANOTHER_FOLLOWS),
    ("directory", "self.log_start_offsets.update([(", ANOTHER_FOLLOWS),
    ("directory", "self.high_watermarks.update([(", ANOTHER_FOLLOWS),
    ("directory", "self.recovery_points.update([(", ANOTHER_FOLLOWS),
    ("directory", "take_clean_shutdown_marker: fs::sync_dir(", ANOTHER_FOLLOWS),
    ("directory", "self.incomplete_marks.remove_all(", "an older file only lists a deleted log as possibly incomplete"),
    (
        "vltava-doubtful-replicas.tmp",
        "self.incomplete_marks.remove_all(",
        "a torn file makes all logs possibly incomplete",
    ),
    ("directory", "mark_complete: ", "an older file only lists a complete log as possibly incomplete"),
    ("vltava-doubtful-replicas.tmp", "mark_complete: ", "a torn file makes all logs possibly incomplete"),
    ("directory", "record_recovery: let written", DURING_NEXT_SYNC),
    ("vltava-doubtful-replicas.tmp", "record_recovery: let written", "a torn file makes all logs possibly incomplete"),
    ("vltava-flushed.tmp", "write_flushed_marker: ", "the file is empty"),
    ("directory", "write_flushed_marker: ", "without the marker, all logs are possibly incomplete"),
    ("directory", "begin_loading: ", "it matters only if a start is killed before a sync, and the next loses power"),
    ("directory", "distrust_last_run: ", DURING_NEXT_SYNC),
    ("directory", "record_damage: self.sync()", "the mark's sync follows, unless the log has one"),
    ("vltava-last-shutdown.tmp", "write_epoch: ", "a torn file makes the shutdown count as unclean"),
    ("vltava-last-epoch.tmp", "write_epoch: ", "a torn file makes the disk count as outdated"),
    ("directory", "write_epoch: ", "an older file makes the disk count as outdated"),
    ("vltava-log-directories.tmp", "write_siblings: ", "a torn file means that any directory may be missing"),
    ("directory", "write_siblings: ", ANOTHER_FOLLOWS),
    ("vltava-last-start.tmp", "stage_start_id: ", "a torn file matches no other directory's"),
    ("directory", "stage_start_id: ", "without a staged id, all logs are possibly incomplete"),
    ("vltava-last-start.tmp", "replace_start_id: ", "a torn file matches no other directory's"),
    ("directory", "replace_start_id: ", DURING_NEXT_SYNC),
    ("directory", "renew_limits: ", DURING_NEXT_SYNC),
    ("replication-offset-checkpoint.tmp", "renew_limits: ", "a torn file counts as damaged again"),
    ("vltava-begins-anew.tmp", "write_corruption_marker: ", "a torn file marks the whole log as corrupt"),
    ("vltava-stays.tmp", "write_stays_file: ", "the file is empty"),
    ("directory", "write_stays_file: ", "it matters only if a disk fails, keeps a copy due for removal, and recovers"),
    (
        "directory",
        "remove_stays_file: ",
        "it matters only if the power fails between a move and the old directory's removal",
    ),
    ("directory", "sync_name: ", "recovery rebuilds a missing index, by a longer scan"),
    ("vltava-log-start-offset-limits.tmp", "limits.rs write: ", TORN_LIMITS),
    ("vltava-replication-offset-limits.tmp", "limits.rs write: ", TORN_LIMITS),
    ("vltava-cleaner-offset-limits.tmp", "limits.rs write: ", TORN_LIMITS),
    ("directory", "limits.rs write: ", DURING_NEXT_SYNC),
    ("directory", "checkpoints.log_start_offsets.lower(", ANOTHER_FOLLOWS),
    ("directory", "checkpoints.high_watermarks.lower(", ANOTHER_FOLLOWS),
    ("vltava-log-start-epochs.tmp", "checked_file.rs write: ", "only elections use the file"),
    ("directory", "checked_file.rs write: ", "only elections use the file"),
    ("directory", "closing.rs sync: batch.finish()", FLUSHES_DRIVE),
    ("directory", "sync_together: batch.finish()", FLUSHES_DRIVE),
    ("log", "sync_files_of: ", "the segment is empty, and the first flush syncs it"),
    ("vltava-segments-AQEBAQEBQQGBAQEBAQEBAQ", "sync_files_of: ", "recovery writes a missing or torn list again"),
    ("directory", "change_features: ", ANOTHER_FOLLOWS),
    ("vltava-live-journals", "live_files.rs ", DETECTS_DAMAGE),
    ("directory", "live_files.rs ", DETECTS_DAMAGE),
    ("vltava-set-aside-reason.tmp", "write_reason: ", "an item without a reason counts as a possible last copy"),
    ("directory", "write_reason: ", "these items' other entries were synced with their last file"),
    ("directory", "set_aside_bytes: ", ANOTHER_FOLLOWS),
    ("directory", "set_aside_as: directory.sync()", "the next start sets the directory aside again"),
    ("log", "records.rs link: ", "it matters only for records that were never flushed"),
    ("vltava-journal-0", "grow_to: ", ZEROS_ONLY),
    ("vltava-journal-1", "grow_to: ", ZEROS_ONLY),
    (
        "directory",
        "find_partitions: fs::sync_dir(",
        "it matters only if the process ends between a rename and its sync",
    ),
];

fn run((seed, is_journaled): (u64, bool)) -> Run {
    let mut run = Run::new(seed, FAULT_KINDS[seed as usize % FAULT_KINDS.len()]);
    run.is_journaled = is_journaled;
    run
}

fn sites() -> BTreeSet<SyncSite> {
    let of_seed = |seed| {
        let mut run = run(seed);
        run.disk.record_sync_sites();
        run.run(STEPS);
        run.disk.sync_sites()
    };
    (0..300).flat_map(|seed| [(seed, false), (seed, true)]).flat_map(of_seed).collect()
}

/// The first seed that fails without the sync.
fn failing_seed(site: &SyncSite) -> Option<(u64, bool)> {
    // Try the histories of the other kind last. They rarely detect it, and take just as long.
    let is_journal_site = site.path().contains("journal");
    let of_kind = |is_journaled: bool| seeds().map(move |seed| (seed, is_journaled));
    of_kind(is_journal_site).chain(of_kind(!is_journal_site)).find(|seed| {
        let outcome = std::panic::catch_unwind(|| {
            let mut run = run(*seed);
            run.disk.disable_sync_site(site.clone());
            run.run(STEPS);
        });
        outcome.is_err()
    })
}

/// The reason from [`EXEMPTIONS`], if the site is listed there.
fn exemption(site: &SyncSite) -> Option<&'static str> {
    let code = line_of(site);
    EXEMPTIONS.iter().find(|(what, line, _)| site.what == *what && code.contains(line)).map(|(_, _, why)| *why)
}

fn line_of(site: &SyncSite) -> String {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in `crates/`");
    let path = crates.join(site.path());
    let source = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let lines: Vec<&str> = source.lines().take(site.line as usize).collect();
    let named =
        lines.iter().rev().find_map(|line| Some(line.split_once("fn ")?.1.split(['(', '<']).next()?.to_owned()));
    format!("{} {}: {}", site.path(), named.unwrap_or_default(), lines.last().expect("the line").trim())
}

/// A script and the sync sites that it reaches.
type Script = (fn(), BTreeSet<SyncSite>);

/// Describes what detects the missing sync, or why it is exempt. Returns an error if neither applies.
fn evaluate(site: &SyncSite, scripts: &[Script]) -> Result<String, String> {
    if scripts.iter().any(|(script, sites)| sites.contains(site) && scripts::fails_without(*script, site)) {
        Ok("a script".to_owned())
    } else if let Some(why) = exemption(site) {
        Ok(why.to_owned())
    } else if let Some(seed) = failing_seed(site) {
        Ok(format!("seed {seed:?}"))
    } else {
        Err(format!("{site}: {}", line_of(site)))
    }
}

#[test]
fn disabling_any_sync_is_detected() {
    let scripts: Vec<Script> = scripts::ALL.iter().map(|script| (*script, scripts::sites(*script))).collect();
    let of_scripts = scripts.iter().flat_map(|(_, sites)| sites.clone());
    let words = std::env::var("VLTAVA_SYNC_SITES").unwrap_or_default();
    let is_selected = |site: &SyncSite| {
        site.path().starts_with("storage") && words.split(' ').any(|word| site.to_string().contains(word))
    };
    let all: BTreeSet<SyncSite> = of_scripts.chain(sites()).filter(is_selected).collect();
    assert!(!all.is_empty(), "no site is selected");
    let left = Mutex::new(all.into_iter());
    let next = || left.lock().expect("the lock is not poisoned").next();
    let undetected = Mutex::new(vec![]);
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some(site) = next() {
                    match evaluate(&site, &scripts) {
                        Ok(outcome) => println!("{site}: {outcome}"),
                        Err(site) => undetected.lock().expect("the lock is not poisoned").push(site),
                    }
                }
            });
        }
    });
    let undetected = undetected.into_inner().expect("the lock is not poisoned");
    assert!(undetected.is_empty(), "no test fails without these syncs: {undetected:#?}");
}
