//! Finds logs by their files. Names of directories prove nothing: `broker-1` looks like a partition.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use vltava_host::fs;

/// Reaches `vltava-cluster/broker-1/data` from the directory above it.
const MAX_DEPTH: usize = 3;

const LOG_DIR_FILES: [&str; 3] = [".lock", "meta.properties", "recovery-point-offset-checkpoint"];

/// `path` itself if it is a segment, otherwise the outermost log directories and partitions at or below it, sorted.
pub fn find_logs(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if fs::metadata(path)?.is_dir() {
        return search(path, MAX_DEPTH);
    }
    let is_log = path.file_name().is_some_and(|name| is_segment(&name.to_string_lossy()));
    Ok(if is_log { vec![path.to_owned()] } else { vec![] })
}

fn search(directory: &Path, depth: usize) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut entries: Vec<PathBuf> = entries.with_context(|| format!("cannot list {}", directory.display()))?;
    let mut names = entries.iter().filter_map(|entry| entry.file_name()?.to_str());
    if names.any(|name| LOG_DIR_FILES.contains(&name) || is_segment(name)) {
        return Ok(vec![directory.to_owned()]);
    }
    entries.retain(|entry| depth > 0 && entry.is_dir() && !entry.ends_with("lost+found"));
    // Partitions that were copied without the files of their log directory.
    if entries.iter().any(|entry| entry.join("partition.metadata").exists()) {
        return Ok(vec![directory.to_owned()]);
    }
    entries.sort();
    let mut logs = vec![];
    for entry in entries {
        logs.extend(search(&entry, depth - 1)?);
    }
    Ok(logs)
}

fn is_segment(name: &str) -> bool {
    name.strip_suffix(".log").is_some_and(|base_offset| base_offset.len() == 20 && base_offset.parse::<u64>().is_ok())
}
