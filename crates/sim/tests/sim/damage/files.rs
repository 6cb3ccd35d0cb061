//! The kinds of file on a broker's disk, and the ways to damage them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use vltava_crash_tests::is_detectable;
use vltava_host::{fs, random};

pub const METADATA: &str = "__cluster_metadata-0";

pub const WHOLE_DISK: &str = "disk";

pub const START_EPOCHS: &str = "vltava-log-start-epochs";

/// `vltava.journal.dir` in the cases of [`JOURNAL_DIR_KINDS`]. It is within the damaged directory, so that it is copied too.
pub const JOURNALS: &str = "journals";

pub const JOURNAL_DIR_KINDS: [&str; 5] =
    [JOURNALS, "journal-directory", "journal-elsewhere", "journal-link", "live-journals-with-ends"];

/// The kinds that include the segments of partitions.
pub const SEGMENT_KINDS: [&str; 7] =
    [WHOLE_DISK, "partitions", "one-partition", "segments", "first-segment", "second-segment", "last-segment"];

/// What a case can damage. It damages all files of the kind, in every partition.
pub const KINDS: &[&str] = &[
    WHOLE_DISK,
    "partitions",
    "one-partition",
    "segments",
    "first-segment",
    "second-segment",
    "last-segment",
    "index",
    "timeindex",
    "txnindex",
    "snapshot",
    "partition.metadata",
    "leader-epoch-checkpoint",
    "vltava-txnindex-checksums",
    "meta.properties",
    ".lock",
    ".kafka_cleanshutdown",
    "recovery-point-offset-checkpoint",
    "replication-offset-checkpoint",
    "log-start-offset-checkpoint",
    "cleaner-offset-checkpoint",
    "vltava-flushed",
    "vltava-doubtful-replicas",
    "vltava-last-start",
    "vltava-log-directories",
    "vltava-write-reserve",
    "vltava-last-epoch",
    "vltava-live-journals",
    "offset-limits",
    START_EPOCHS,
    "segment-list",
    "vltava-hosted-topics",
    "journal",
    JOURNALS,
    "journal-directory",
    "journal-elsewhere",
    "journal-link",
    "live-journals-with-ends",
    "temporary",
    "metadata-directory",
    "metadata-segments",
    "metadata-index",
    "metadata-timeindex",
    "metadata-checkpoint",
    "metadata-quorum-state",
    "metadata-partition.metadata",
    "metadata-leader-epoch-checkpoint",
    "metadata-vltava-reserve",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Remove,
    /// A file is truncated, and a directory loses its entries.
    Empty,
    /// One bit of each file is flipped.
    Corrupt,
    /// Rolled back to a copy that was taken after an earlier clean stop.
    EarlierRun,
    /// Rolled back to a snapshot of the running broker.
    SameRun,
}

impl Damage {
    pub const ALL: [Self; 5] = [Self::Remove, Self::Empty, Self::Corrupt, Self::EarlierRun, Self::SameRun];
}

/// A copy of a log directory, by relative path. The empty path is the log directory, and a directory has no content.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Files(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Files {
    pub fn read(root: &Path) -> Self {
        let mut files = BTreeMap::new();
        let mut pending = vec![root.to_owned()];
        while let Some(path) = pending.pop() {
            let content = fs::metadata(&path).unwrap().is_file().then(|| fs::read(&path).unwrap());
            if content.is_none() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            }
            files.insert(path.strip_prefix(root).unwrap().to_owned(), content);
        }
        Self(files)
    }

    /// Replaces the log directory durably. A file whose directory is missing is left out.
    pub fn write(&self, root: &Path) {
        fs::remove_dir_all(root).unwrap();
        for (path, content) in self.0.iter().filter(|(path, _)| path.parent().is_none_or(|up| self.0.contains_key(up)))
        {
            match content {
                Some(bytes) => fs::write(root.join(path), bytes).unwrap(),
                None => fs::create_dir(root.join(path)).unwrap(),
            }
        }
        vltava_host::disk::sync_file_system(root.parent().unwrap()).unwrap();
    }

    pub fn damaged(&self, kind: &str, damage: Damage, backup: &Self) -> Self {
        let targets = self.select(kind);
        let is_hit = |path: &Path, targets: &BTreeSet<PathBuf>| path.ancestors().any(|up| targets.contains(up));
        let (hit, mut files): (BTreeMap<_, _>, BTreeMap<_, _>) =
            self.0.clone().into_iter().partition(|(path, _)| is_hit(path, &targets));
        match damage {
            Damage::Remove => {}
            Damage::Empty => {
                files.extend(targets.iter().map(|path| (path.clone(), hit[path].as_ref().map(|_| vec![]))))
            }
            Damage::Corrupt => {
                files
                    .extend(hit.into_iter().map(|(path, bytes)| (path.clone(), bytes.map(|bytes| flip(&path, bytes)))));
            }
            Damage::EarlierRun | Damage::SameRun => {
                let restored = &targets | &backup.select(kind);
                files.extend(backup.0.clone().into_iter().filter(|(path, _)| is_hit(path, &restored)));
            }
        }
        Self(files)
    }

    pub fn has_set_aside(&self, value: &[u8]) -> bool {
        let mut contents = self.0.iter().filter(|(path, _)| is_set_aside(path)).filter_map(|(_, bytes)| bytes.as_ref());
        contents.any(|bytes| bytes.windows(value.len()).any(|window| window == value))
    }

    fn select(&self, kind: &str) -> BTreeSet<PathBuf> {
        let one_segment = |pick: fn(&[PathBuf]) -> Option<&PathBuf>| {
            let segments = Vec::from_iter(self.select("segments"));
            segments.chunk_by(|one, next| one.parent() == next.parent()).filter_map(pick).cloned().collect()
        };
        match kind {
            "one-partition" => self.select("partitions").into_iter().filter(|path| path.ends_with("plain-0")).collect(),
            "first-segment" => one_segment(<[_]>::first),
            "second-segment" => one_segment(|segments| segments.get(1)),
            "last-segment" => one_segment(<[_]>::last),
            _ => self.0.keys().filter(|path| self.classify(path) == kind).cloned().collect(),
        }
    }

    fn classify(&self, path: &Path) -> String {
        let name = path.file_name().unwrap_or_default().to_str().unwrap();
        let has_journal_dir = self.0.contains_key(Path::new(JOURNALS));
        let kind = match name.rsplit_once('.') {
            _ if is_set_aside(path)
                || name == "vltava-history"
                || ["vltava-set-aside-ages", "vltava-job-progress", "vltava-last-shutdown"].contains(&name) =>
            {
                return "temporary".to_owned();
            }
            Some((_, "tmp" | "deleted" | "cleaned" | "swap")) => return "temporary".to_owned(),
            Some((_, "log")) => "segments",
            _ if name.ends_with("-journal") => "journal-directory",
            Some((stem, extension)) if stem.starts_with('0') => extension,
            _ if name.is_empty() => WHOLE_DISK,
            _ if name == METADATA => "directory",
            _ if name == "vltava-kept-tombstones" => "cleaner-offset-checkpoint",
            _ if name.ends_with("-offset-limits") => "offset-limits",
            _ if name.starts_with("vltava-segments-") => "segment-list",
            _ if name.starts_with("vltava-journal-") && path.starts_with(JOURNALS) => "journal-elsewhere",
            _ if name.starts_with("vltava-journal-") && has_journal_dir => "journal-link",
            _ if name.starts_with("vltava-journal-") => "journal",
            _ if name == "vltava-live-journals" && has_journal_dir => "live-journals-with-ends",
            _ if name.parse::<vltava_storage::PartitionName>().is_ok() && self.0[path].is_none() => "partitions",
            _ => name,
        };
        let kind = if path.starts_with(METADATA) { format!("metadata-{kind}") } else { kind.to_owned() };
        assert!(KINDS.contains(&kind.as_str()), "a file is unclassified: add {kind} to KINDS");
        kind
    }
}

fn is_set_aside(path: &Path) -> bool {
    path.iter().any(|name| name.to_string_lossy().ends_with("-stray"))
}

/// Avoids the zeros at the end of a preallocated file, and flips that Kafka's format cannot show.
fn flip(path: &Path, mut bytes: Vec<u8>) -> Vec<u8> {
    if bytes.is_empty() {
        return vec![1];
    }
    let end = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
    loop {
        let position = random::u64() % end as u64;
        let bit = random::u64() as u8 % 8;
        if path.extension().is_none_or(|extension| extension != "log") || is_detectable(path, &bytes, position, bit) {
            bytes[position as usize] ^= 1 << bit;
            return bytes;
        }
    }
}
