//! The simulated disk. It tracks what a file system holds in memory and what is durable, and decides how much of the
//! difference survives a power loss. It gives the guarantees of POSIX, and none of the extra ones of common file
//! systems.
//!
//! - A write is durable after its file is synced. Until then, a crash loses any subset of the writes since the last
//!   sync. A write may also be torn at sector boundaries, or extend the file without storing the data.
//! - A directory entry is durable after its directory is synced. Until then, a crash loses any subset of the
//!   directory's changes: a file may have its new name but not its contents, and a later removal may survive while an
//!   earlier one does not. Only a rename is atomic. Syncing a file does not sync its directory entry.
//! - As on Linux, a failed sync discards the pending writes and the next sync succeeds. Reads still return the
//!   discarded data until the page cache is dropped.
//!
//! All randomness comes from the disk's own seed. A path belongs to the disk with the nearest mount point above it, and
//! each simulated broker has its own mount point. Mounts are thread-local, because a simulation runs on one thread.

mod api;
mod crash;
mod sites;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::panic::Location;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub use api::{
    DirEntry, File, Metadata, OpenOptions, create_dir, create_dir_all, hard_link, metadata, read, read_dir, read_link,
    read_to_string, remove_dir, remove_dir_all, remove_file, rename, symlink, sync_dir, write,
};

pub use sites::SyncSite;

pub use api::sync_file_system;
pub(crate) use api::{allocate, drop_from_cache, space};

use crate::random::Generator;
use sites::SyncSites;

thread_local! {
    static MOUNTS: RefCell<BTreeMap<PathBuf, SimDisk>> = const { RefCell::new(BTreeMap::new()) };
}

/// The simulator's handle on a disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

/// The faults to inject. Operations are counted from one, starting when the faults are set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The power fails during the n-th change.
    pub power_fails_at: Option<u64>,
    /// The process is killed during the n-th change. Nothing is lost, but the disk acts as if it had no power until
    /// [`SimDisk::restore_power`], so that the code that still runs can change nothing.
    pub process_ends_at: Option<u64>,
    /// The n-th data write fails after writing a random prefix of its bytes.
    pub write_fails_at: Option<u64>,
    /// The n-th sync of a file or directory fails. Later syncs succeed.
    pub sync_fails_at: Option<u64>,
    /// The n-th sync and all later syncs fail.
    pub syncs_fail_from: Option<u64>,
    /// A sync succeeds and does nothing, as on a drive with a volatile cache that ignores flushes.
    pub syncs_lie: bool,
}

/// The number of operations on a disk so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Writes, directory changes and syncs.
    pub changes: u64,
    pub syncs: u64,
}

impl SimDisk {
    /// The capacity of a disk that never fills up. Writes are checked against the used space only on smaller disks.
    pub const UNLIMITED: u64 = 1 << 40;

    /// Mounts an empty disk, replacing any disk at that mount point.
    #[must_use]
    pub fn mount(at: impl Into<PathBuf>, seed: u64) -> Self {
        let disk = Self { state: Arc::new(Mutex::new(State::new(seed))) };
        MOUNTS.with_borrow_mut(|mounts| mounts.insert(at.into(), disk.clone()));
        disk
    }

    /// Unmounts all disks of this thread.
    pub fn unmount_all() {
        MOUNTS.with_borrow_mut(BTreeMap::clear);
    }

    /// Limits the total size of all files. Writes beyond the limit fail with [`io::ErrorKind::StorageFull`].
    pub fn set_capacity(&self, bytes: u64) {
        self.lock().capacity = bytes;
    }

    pub fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Lets [`Faults::power_fails_at`] and [`Faults::process_ends_at`] stop these disks too, at the same moment.
    /// Otherwise the process goes on as if only this disk had failed.
    pub fn stop_together_with(&self, disks: &[Self]) {
        let others = disks.iter().filter(|disk| !Arc::ptr_eq(&disk.state, &self.state));
        self.lock().stops_with = others.cloned().collect();
    }

    #[must_use]
    pub fn counts(&self) -> Counts {
        self.lock().counts
    }

    /// Loses some or all of the unsynced changes. Every later operation fails, by path or through an open file. Does
    /// nothing if the power is already off.
    pub fn lose_power(&self) {
        self.lock().lose_power();
    }

    /// Whether the power was lost, by [`SimDisk::lose_power`] or by [`Faults::power_fails_at`].
    #[must_use]
    pub fn is_without_power(&self) -> bool {
        !self.lock().has_power
    }

    /// Whether a sync has failed since the power was restored or the last process ended.
    #[must_use]
    pub fn has_failed_a_sync(&self) -> bool {
        self.lock().has_failed_a_sync
    }

    /// Restores the power and clears all faults. Files that were opened before the power loss stay unusable.
    pub fn restore_power(&self) {
        let mut state = self.lock();
        if !state.has_power {
            state.has_failed_a_sync = false;
        }
        state.has_power = true;
        state.faults = Faults::default();
    }

    /// Simulates the end of the process while the machine keeps running. All data is kept, and open files become
    /// unusable.
    pub fn end_process(&self) {
        let mut state = self.lock();
        state.generation += 1;
        state.has_failed_a_sync = false;
    }

    /// Replaces this disk with an empty one.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.generation += 1;
        state.unsynced.clear();
        state.nodes = BTreeMap::from([(ROOT, Node::Directory(Directory::default()))]);
    }

    /// Flips one bit of a file, both in the page cache and on disk.
    pub fn flip_bit(&self, path: &Path, position: u64, bit: u8) -> io::Result<()> {
        let mut state = self.lock();
        let node = state.find(&relative(path)?)?;
        let file = state.file_mut(node)?;
        let position = usize::try_from(position).map_err(|_| invalid("the position lies beyond the file"))?;
        for bytes in [&mut file.contents, &mut file.durable] {
            if let Some(byte) = bytes.get_mut(position) {
                *byte ^= 1 << (bit % 8);
            }
        }
        Ok(())
    }

    /// Simulates bit rot: flips one bit of a file on disk only. Reads see it after a power loss or after the page cache
    /// is dropped. Returns false, and flips nothing, if the position is not on disk or the file has unsynced changes.
    pub fn flip_bit_on_disk(&self, path: &Path, position: u64, bit: u8) -> io::Result<bool> {
        let mut state = self.lock();
        let node = state.find(&relative(path)?)?;
        let file = state.file_mut(node)?;
        let byte = usize::try_from(position).ok().and_then(|position| file.durable.get_mut(position));
        let Some(byte) = byte.filter(|_| file.unsynced.is_empty()) else { return Ok(false) };
        *byte ^= 1 << (bit % 8);
        Ok(true)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no disk operation panics")
    }
}

type NodeId = u64;

const ROOT: NodeId = 0;

#[derive(Debug)]
struct State {
    nodes: BTreeMap<NodeId, Node>,
    next_node: NodeId,
    /// The unsynced directory changes, in order.
    unsynced: Vec<EntryChange>,
    capacity: u64,
    has_power: bool,
    has_failed_a_sync: bool,
    /// Incremented whenever the process ends. A file that was opened in an earlier generation is unusable.
    generation: u64,
    faults: Faults,
    /// See [`SimDisk::stop_together_with`].
    stops_with: Vec<SimDisk>,
    counts: Counts,
    sync_sites: SyncSites,
    random: Generator,
}

#[derive(Debug)]
enum Node {
    File(FileNode),
    Directory(Directory),
}

#[derive(Debug, Default)]
struct FileNode {
    /// What reads return.
    contents: Vec<u8>,
    /// What is on disk.
    durable: Vec<u8>,
    /// The changes that turn `durable` into `contents`, except those that a failed sync discarded.
    unsynced: Vec<DataChange>,
    /// Since the Unix epoch.
    modified: Duration,
    links: u32,
    handles: u32,
}

impl Node {
    fn is_dirty_file(&self) -> bool {
        matches!(self, Self::File(file) if !file.unsynced.is_empty())
    }
}

impl FileNode {
    fn make_durable(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            change.apply(&mut self.durable);
        }
    }

    /// Rebuilds the contents from the durable data and the unsynced changes. The length is kept, and any part that
    /// never reached the disk reads as zeros.
    fn drop_cache(&mut self) {
        let mut contents = self.durable.clone();
        self.unsynced.iter().for_each(|change| change.apply(&mut contents));
        contents.resize(self.contents.len(), 0);
        self.contents = contents;
    }
}

#[derive(Debug)]
enum DataChange {
    Write { position: usize, bytes: Vec<u8> },
    SetLength(usize),
}

#[derive(Debug, Default)]
struct Directory {
    entries: BTreeMap<String, NodeId>,
    durable: BTreeMap<String, NodeId>,
}

/// A change to the entries of one directory, or of two for a rename.
#[derive(Clone, Debug)]
enum EntryChange {
    Link { directory: NodeId, name: String, node: NodeId },
    Unlink { directory: NodeId, name: String, node: NodeId },
    Rename { from: (NodeId, String), to: (NodeId, String), node: NodeId },
}

impl EntryChange {
    fn refers_to(&self, node: NodeId) -> bool {
        let (Self::Link { node: about, .. } | Self::Unlink { node: about, .. } | Self::Rename { node: about, .. }) =
            self;
        *about == node
    }

    fn touches(&self, directory: NodeId) -> bool {
        match self {
            Self::Link { directory: changed, .. } | Self::Unlink { directory: changed, .. } => *changed == directory,
            Self::Rename { from, to, .. } => from.0 == directory || to.0 == directory,
        }
    }
}

/// The kind of a change, which determines the faults that can affect it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Entry,
    Write,
    Sync,
}

impl State {
    fn new(seed: u64) -> Self {
        Self {
            nodes: BTreeMap::from([(ROOT, Node::Directory(Directory::default()))]),
            next_node: ROOT + 1,
            unsynced: Vec::new(),
            capacity: SimDisk::UNLIMITED,
            has_power: true,
            has_failed_a_sync: false,
            generation: 0,
            faults: Faults::default(),
            stops_with: Vec::new(),
            counts: Counts::default(),
            sync_sites: SyncSites::default(),
            random: Generator::new(seed),
        }
    }

    fn check_power(&self) -> io::Result<()> {
        if self.has_power { Ok(()) } else { Err(io_error("the disk has no power")) }
    }

    /// Counts a change and fails it if a fault is due. A power failure is injected later, after the change has been
    /// made in memory: see [`State::end_change`].
    fn begin_change(&mut self, kind: Kind) -> io::Result<()> {
        self.check_power()?;
        self.counts.changes += 1;
        let fails = match kind {
            Kind::Entry => false,
            Kind::Write => is_due(&mut self.faults.write_fails_at),
            Kind::Sync => {
                self.counts.syncs += 1;
                let fails_from_here = is_due(&mut self.faults.syncs_fail_from);
                if fails_from_here {
                    self.faults.syncs_fail_from = Some(1);
                }
                is_due(&mut self.faults.sync_fails_at) || fails_from_here
            }
        };
        self.has_failed_a_sync |= fails && kind == Kind::Sync;
        if fails { Err(io_error("the disk failed")) } else { Ok(()) }
    }

    /// Injects a power failure, if one is due, before the change becomes durable.
    fn end_change(&mut self) -> io::Result<()> {
        if is_due(&mut self.faults.power_fails_at) {
            self.lose_power();
            self.stops_with.iter().for_each(SimDisk::lose_power);
            return Err(io_error("the power failed"));
        }
        if is_due(&mut self.faults.process_ends_at) {
            self.has_power = false;
            self.stops_with.iter().for_each(|disk| disk.lock().has_power = false);
            return Err(io_error("the process was killed"));
        }
        Ok(())
    }

    /// Bytes that may still be written.
    fn free_bytes(&self) -> u64 {
        if self.capacity >= SimDisk::UNLIMITED {
            self.capacity
        } else {
            self.capacity.saturating_sub(self.used_bytes())
        }
    }

    fn used_bytes(&self) -> u64 {
        let sizes = self.nodes.values().map(|node| match node {
            Node::File(file) if file.links > 0 || file.handles > 0 => file.contents.len() as u64,
            _ => 0,
        });
        sizes.sum()
    }

    fn find(&self, path: &[String]) -> io::Result<NodeId> {
        path.iter().try_fold(ROOT, |node, name| {
            let found = self.directory(node)?.entries.get(name).copied();
            found.ok_or_else(|| io::ErrorKind::NotFound.into())
        })
    }

    /// Returns the parent directory and the last component of the path.
    fn find_parent<'a>(&self, path: &'a [String]) -> io::Result<(NodeId, &'a str)> {
        let (name, parent) = path.split_last().ok_or_else(|| invalid("a disk's root has no name"))?;
        let parent = self.find(parent)?;
        self.directory(parent)?;
        Ok((parent, name))
    }

    fn add(&mut self, node: Node) -> NodeId {
        let id = self.next_node;
        self.next_node += 1;
        self.nodes.insert(id, node);
        id
    }

    fn directory(&self, node: NodeId) -> io::Result<&Directory> {
        match self.nodes.get(&node) {
            Some(Node::Directory(directory)) => Ok(directory),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn directory_mut(&mut self, node: NodeId) -> io::Result<&mut Directory> {
        match self.nodes.get_mut(&node) {
            Some(Node::Directory(directory)) => Ok(directory),
            _ => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    fn file(&self, node: NodeId) -> io::Result<&FileNode> {
        match self.nodes.get(&node) {
            Some(Node::File(file)) => Ok(file),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn file_mut(&mut self, node: NodeId) -> io::Result<&mut FileNode> {
        match self.nodes.get_mut(&node) {
            Some(Node::File(file)) => Ok(file),
            _ => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn change_links(&mut self, node: NodeId, change: impl FnOnce(u32) -> u32) {
        if let Some(Node::File(file)) = self.nodes.get_mut(&node) {
            file.links = change(file.links);
        }
    }

    /// Makes a directory change visible and records it as unsynced.
    fn change_entries(&mut self, change: EntryChange) -> io::Result<()> {
        match &change {
            EntryChange::Link { directory, name, node } => {
                self.directory_mut(*directory)?.entries.insert(name.clone(), *node);
                self.change_links(*node, |links| links + 1);
            }
            EntryChange::Unlink { directory, name, node } => {
                self.directory_mut(*directory)?.entries.remove(name);
                self.change_links(*node, |links| links - 1);
            }
            EntryChange::Rename { from, to, node } => {
                self.directory_mut(from.0)?.entries.remove(&from.1);
                if let Some(replaced) = self.directory_mut(to.0)?.entries.insert(to.1.clone(), *node) {
                    self.change_links(replaced, |links| links - 1);
                }
            }
        }
        self.unsynced.push(change);
        Ok(())
    }

    /// Makes a file's contents durable. `caller` and `name` identify the sync site.
    fn sync_file(&mut self, node: NodeId, caller: &'static Location<'static>, name: &str) -> io::Result<()> {
        if let Err(error) = self.begin_change(Kind::Sync) {
            if self.has_power {
                self.drop_unsynced(node)?;
            }
            return Err(error);
        }
        self.end_change()?;
        if !self.sync_sites.is_disabled(caller, name) && !self.faults.syncs_lie {
            self.file_mut(node)?.make_durable();
        }
        Ok(())
    }

    /// Makes all files and directories durable. A failure may discard the pending writes of any file.
    fn sync_everything(&mut self, caller: &'static Location<'static>) -> io::Result<()> {
        let files: Vec<NodeId> =
            self.nodes.iter().filter_map(|(id, node)| node.is_dirty_file().then_some(*id)).collect();
        if let Err(error) = self.begin_change(Kind::Sync) {
            if self.has_power {
                files.into_iter().try_for_each(|file| self.drop_unsynced(file))?;
            }
            return Err(error);
        }
        self.end_change()?;
        if !self.sync_sites.is_disabled(caller, "everything") && !self.faults.syncs_lie {
            for file in files {
                self.file_mut(file)?.make_durable();
            }
            let changes = std::mem::take(&mut self.unsynced);
            let gone: Vec<NodeId> = changes.iter().filter_map(|change| self.make_durable(change)).collect();
            gone.into_iter().for_each(|node| self.free_if_unreferenced(node));
        }
        Ok(())
    }

    /// Makes a directory's entries durable.
    fn sync_directory(&mut self, node: NodeId, caller: &'static Location<'static>) -> io::Result<()> {
        self.begin_change(Kind::Sync)?;
        self.end_change()?;
        if !self.sync_sites.is_disabled(caller, "directory") && !self.faults.syncs_lie {
            let (synced, rest) =
                std::mem::take(&mut self.unsynced).into_iter().partition(|change| change.touches(node));
            self.unsynced = rest;
            let synced: Vec<EntryChange> = synced;
            let gone: Vec<NodeId> = synced.iter().filter_map(|change| self.make_durable(change)).collect();
            gone.into_iter().for_each(|node| self.free_if_unreferenced(node));
        }
        Ok(())
    }

    /// Frees a file that is not open, has no link, and cannot regain one in a crash.
    fn free_if_unreferenced(&mut self, node: NodeId) {
        let is_gone = matches!(self.nodes.get(&node), Some(Node::File(file)) if file.links == 0 && file.handles == 0);
        // An unsynced change may have removed a link that is still on disk.
        if is_gone && !self.unsynced.iter().any(|change| change.refers_to(node)) {
            self.nodes.remove(&node);
        }
    }

    /// Makes a directory change durable. Returns the file that lost a link through it, if any.
    fn make_durable(&mut self, change: &EntryChange) -> Option<NodeId> {
        let mut remove = |directory: NodeId, name: &str, node: NodeId| {
            if let Ok(directory) = self.directory_mut(directory)
                && directory.durable.get(name) == Some(&node)
            {
                directory.durable.remove(name);
            }
        };
        match change {
            EntryChange::Link { .. } => {}
            EntryChange::Unlink { directory, name, node } => remove(*directory, name, *node),
            EntryChange::Rename { from, node, .. } => remove(from.0, &from.1, *node),
        }
        let (EntryChange::Link { directory, name, node } | EntryChange::Rename { to: (directory, name), node, .. }) =
            change
        else {
            let EntryChange::Unlink { node, .. } = change else { return None };
            return Some(*node);
        };
        let replaced = self.directory_mut(*directory).ok()?.durable.insert(name.clone(), *node);
        replaced.filter(|replaced| replaced != node)
    }
}

impl DataChange {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write { position, bytes: written } => overwrite(bytes, *position, written),
            Self::SetLength(length) => bytes.resize(*length, 0),
        }
    }
}

fn overwrite(bytes: &mut Vec<u8>, position: usize, written: &[u8]) {
    let end = position + written.len();
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[position..end].copy_from_slice(written);
}

/// Decrements a fault's countdown and returns whether the fault is due.
fn is_due(countdown: &mut Option<u64>) -> bool {
    match countdown {
        None => false,
        Some(left) => {
            *left = left.saturating_sub(1);
            let is_due = *left == 0;
            if is_due {
                *countdown = None;
            }
            is_due
        }
    }
}

/// Returns the disk that holds a path, and the path's components below the mount point.
fn locate(path: &Path) -> io::Result<(SimDisk, Vec<String>)> {
    let disk = MOUNTS.with_borrow(|mounts| {
        let mount = path.ancestors().find_map(|ancestor| mounts.get(ancestor));
        mount.cloned().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no simulated disk is mounted there"))
    })?;
    Ok((disk, relative(path)?))
}

/// The components of a path below its mount point, or below the root if it has none.
fn relative(path: &Path) -> io::Result<Vec<String>> {
    let mount = MOUNTS.with_borrow(|mounts| {
        path.ancestors().find(|ancestor| mounts.contains_key(*ancestor)).map(Path::to_owned).unwrap_or_default()
    });
    let below = path.strip_prefix(&mount).unwrap_or(path);
    below
        .components()
        .filter(|component| !matches!(component, Component::RootDir | Component::CurDir))
        .map(|component| match component {
            Component::Normal(name) => {
                name.to_str().map(ToOwned::to_owned).ok_or_else(|| invalid("the path is not UTF-8"))
            }
            _ => Err(invalid("the path contains `..`")),
        })
        .collect()
}

fn now() -> Duration {
    turmoil::since_epoch().unwrap_or_default()
}

fn io_error(reason: &'static str) -> io::Error {
    // EIO has no kind of its own.
    io::Error::other(reason)
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason)
}
