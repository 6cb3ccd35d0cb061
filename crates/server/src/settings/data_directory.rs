//! Chooses the log directory of a packaged node whose operator has not set one.
//!
//! The systemd unit names its default in `VLTAVA_DEFAULT_LOG_DIR`. The image lists in `VLTAVA_VOLUME_LOG_DIRS` where
//! compose files usually mount a volume; `%n` stands for the node's id. Existing data always takes precedence over an
//! empty directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use vltava_broker::config::Values;
use vltava_host::fs;
use vltava_storage::import::Stage;
use vltava_storage::returning::ReturnStage;

/// Sets `log.dirs` if the package has a default for it. Returns warnings.
pub fn choose(properties: &mut BTreeMap<String, String>, image_default: Option<String>) -> anyhow::Result<Vec<String>> {
    let service_default = std::env::var("VLTAVA_DEFAULT_LOG_DIR").ok();
    let several = Values::new(properties).list("log.dirs");
    let single = Values::new(properties).list("log.dir");
    if !several.is_empty() || properties.contains_key("log.dir") {
        if let Some(default) = service_default {
            ensure_no_data_is_left_behind(&default, if several.is_empty() { &single } else { &several })?;
        }
        return Ok(Vec::new());
    }
    let node_id = properties.get("node.id").or_else(|| properties.get("broker.id")).map_or("1", |id| id.trim());
    let volumes = std::env::var("VLTAVA_VOLUME_LOG_DIRS").ok().map(|volumes| volumes.replace("%n", node_id));
    let default = service_default.or(image_default);
    if default.is_none() && volumes.is_none() {
        return Ok(Vec::new());
    }
    let default = std::path::absolute(default.as_ref().unwrap_or(&single[0]))?;
    let others: Vec<PathBuf> = volumes.iter().flat_map(std::env::split_paths).filter(|path| *path != default).collect();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let (chosen, warnings) = select(&default, &others, holds_data, |path| is_on_volume(&mounts, path));
    properties.insert("log.dirs".to_owned(), chosen.display().to_string());
    Ok(warnings)
}

/// The unit of release 0.1.0 overrode `log.dirs`, so a node's data may not be where its properties file says.
fn ensure_no_data_is_left_behind(default: &str, configured: &[String]) -> anyhow::Result<()> {
    ensure!(
        !holds_data(Path::new(default)) || configured.iter().any(|directory| holds_data(Path::new(directory))),
        "this node's data is in {default}, but log.dirs={} holds none: set log.dirs={default}, or move the data",
        configured.join(",")
    );
    Ok(())
}

/// The first directory that holds data, or else the first on a volume, or else the default.
fn select<'a>(
    default: &'a Path,
    others: &'a [PathBuf],
    holds_data: impl Fn(&Path) -> bool,
    is_on_volume: impl Fn(&Path) -> bool,
) -> (&'a Path, Vec<String>) {
    let candidates = || std::iter::once(default).chain(others.iter().map(PathBuf::as_path));
    let volume = candidates().find(|path| is_on_volume(path));
    let mut with_data = candidates().filter(|path| holds_data(path));
    let chosen = with_data.next().or(volume).unwrap_or(default);
    let using = format!("using the existing data in {}", chosen.display());
    let mut warnings: Vec<String> = with_data
        .map(|other| format!("{using}, but {} holds data too: set log.dirs to choose", other.display()))
        .collect();
    if let Some(volume) = volume.filter(|_| !is_on_volume(chosen)) {
        warnings.push(format!(
            "{using}, which is removed with the container: move it to the volume at {}",
            volume.display()
        ));
    }
    (chosen, warnings)
}

/// A controller-only node may have a metadata log and no `meta.properties`.
pub fn holds_data(directory: &Path) -> bool {
    ["meta.properties", "__cluster_metadata-0"].iter().any(|name| directory.join(name).exists())
        || matches!(Stage::of(directory), Ok(Some(_)))
        || matches!(ReturnStage::of(directory), Ok(Some(_)))
}

/// Whether a mount point in `mountinfo` contains the path. A mount of `/tmp` is scratch space and does not count.
fn is_on_volume(mountinfo: &str, path: &Path) -> bool {
    let mut mount_points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4));
    mount_points.any(|point| !["/", "/tmp"].contains(&point) && path.starts_with(point))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{is_on_volume, select};

    #[test]
    fn existing_data_comes_before_a_volume_and_a_volume_before_the_default() {
        let others = ["/kafka/data".into(), "/tmp/logs".into()];
        for (data, mount, expected, warning_count) in [
            (&[][..], "/etc/hosts", "/own/data", 0),
            (&[], "/tmp", "/own/data", 0),
            (&[], "/kafka", "/kafka/data", 0),
            (&[], "/tmp/logs", "/tmp/logs", 0),
            (&["/own/data"], "/kafka/data", "/own/data", 1),
            (&["/kafka/data", "/own/data"], "/own", "/own/data", 1),
        ] {
            let mounts = format!("1 0 0:1 / / rw - overlay overlay rw\n2 1 8:1 /volume {mount} rw - ext4 /dev/sda rw");
            let holds_data = |path: &Path| data.iter().any(|held| path == Path::new(held));
            let (chosen, warnings) =
                select(Path::new("/own/data"), &others, holds_data, |path| is_on_volume(&mounts, path));
            assert_eq!((chosen, warnings.len()), (Path::new(expected), warning_count), "{data:?} {mount}");
        }
    }
}
