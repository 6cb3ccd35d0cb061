//! Records the call sites that sync, and disables one of them on request. Mutation tests use this to show that the
//! crash tests notice each missing sync.

use std::collections::BTreeSet;
use std::fmt;
use std::panic::Location;

use super::SimDisk;

/// A call site that syncs, and the kind of file that it syncs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SyncSite {
    file: &'static str,
    pub line: u32,
    /// The file name, only its suffix for a segment or snapshot, `directory`, or `everything` for the whole file
    /// system.
    pub what: String,
}

/// The sync sites of one disk.
#[derive(Debug, Default)]
pub(super) struct SyncSites {
    is_recording: bool,
    seen: BTreeSet<SyncSite>,
    disabled: Option<SyncSite>,
}

impl SimDisk {
    /// Starts recording sync sites.
    pub fn record_sync_sites(&self) {
        self.lock().sync_sites.is_recording = true;
    }

    /// The recorded sync sites. Each is the nearest caller that is not `#[track_caller]`.
    #[must_use]
    pub fn sync_sites(&self) -> BTreeSet<SyncSite> {
        self.lock().sync_sites.seen.clone()
    }

    /// Turns all later syncs from this site into no-ops.
    pub fn disable_sync_site(&self, site: SyncSite) {
        self.lock().sync_sites.disabled = Some(site);
    }
}

impl SyncSites {
    /// Records the sync's site and returns whether that site is disabled.
    pub fn is_disabled(&mut self, caller: &'static Location<'static>, name: &str) -> bool {
        if !self.is_recording && self.disabled.is_none() {
            return false;
        }
        let what = match name.split_once('.') {
            Some((offset, suffix)) if offset.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') => suffix,
            _ => name,
        };
        let site = SyncSite { file: caller.file(), line: caller.line(), what: what.to_owned() };
        let is_disabled = self.disabled.as_ref() == Some(&site);
        self.seen.insert(site);
        is_disabled
    }
}

impl SyncSite {
    /// The source file, relative to `crates/`.
    #[must_use]
    pub fn path(&self) -> &'static str {
        let file = self.file.rsplit_once("crates/").map_or(self.file, |(_, file)| file);
        file.trim_start_matches("../")
    }
}

impl fmt::Display for SyncSite {
    /// For example `storage/src/log.rs:7 index`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} {}", self.path(), self.line, self.what)
    }
}
