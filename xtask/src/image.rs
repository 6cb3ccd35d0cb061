//! The container image, built from this machine's toolchain: it needs no base image from a registry.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use crate::cluster::build_dist;
use crate::{empty_directory, root, run, target};

/// Builds `vltava:latest` and `vltava:minimal` with the same contents and settings as `deploy/Dockerfile`.
pub fn build() -> anyhow::Result<()> {
    build_from(&build_dist()?)
}

pub fn build_from(built: &Path) -> anyhow::Result<()> {
    let directory = empty_directory(target().join("image"))?;
    let binary = directory.join("vltava");
    std::fs::copy(built, &binary)?;
    run(Command::new("strip").arg(&binary))?;
    run(Command::new(root().join("deploy/image/build")).arg(&binary).arg(&directory))
        .context("cannot build the images; deploy/image/with-docker provides an engine and the other tools")?;
    let minimal = size(&directory.join("image"))? as f64;
    let shell = size(&directory.join("shell"))? as f64;
    println!("vltava:minimal has {:.1} MB, and vltava:latest adds at most {:.1} MB", minimal / 1e6, shell / 1e6);
    Ok(())
}

fn size(directory: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() { size(&entry.path())? } else { metadata.len() };
    }
    Ok(bytes)
}
