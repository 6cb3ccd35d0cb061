//! The Python wheel and the npm package: the sources in `deploy/packages`, and the binary.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use crate::{VERSION, empty_directory, install, python_module, root, run, target};

/// Writes both packages into `output`.
pub fn build(binary: &Path, output: &Path) -> anyhow::Result<()> {
    let staging = empty_directory(target().join("packages"))?;
    wheel(binary, &staging.join("python"), output)?;
    npm(binary, &staging.join("npm"), output)?;
    Ok(fs::remove_dir_all(staging)?)
}

fn wheel(binary: &Path, tree: &Path, output: &Path) -> anyhow::Result<()> {
    let (name, platform) = (format!("vltava_cluster-{VERSION}"), wheel_platform(binary)?);
    fill_in("python/vltava_cluster", &tree.join("vltava_cluster"), &platform)?;
    fill_in("python/dist-info", &tree.join(format!("{name}.dist-info")), &platform)?;
    copy(&root().join("LICENSE"), &tree.join(format!("{name}.dist-info/licenses/LICENSE")))?;
    copy(binary, &tree.join(format!("{name}.data/scripts/vltava")))?;
    let python = install::python("wheel", install::WHEEL)?;
    run(python_module(python, "wheel").arg("pack").arg(tree).arg("--dest-dir").arg(output))
}

/// The packages of all platforms differ only in `bin/`, so unpacking them into one directory gives the one to publish.
fn npm(binary: &Path, tree: &Path, output: &Path) -> anyhow::Result<()> {
    let platform =
        format!("{}-{}", OS.replace("macos", "darwin"), ARCH.replace("x86_64", "x64").replace("aarch64", "arm64"));
    fill_in("npm", tree, &platform)?;
    copy(&root().join("LICENSE"), &tree.join("LICENSE"))?;
    copy(binary, &tree.join("bin").join(&platform).join("vltava"))?;
    run(Command::new("npm").args(["pack", "--loglevel=warn"]).current_dir(tree))?;
    let name = format!("vltava-cluster-{VERSION}");
    copy(&tree.join(format!("{name}.tgz")), &output.join(format!("{name}-{platform}.tgz")))
}

/// On Linux it names the newest version of glibc that the binary needs.
fn wheel_platform(binary: &Path) -> anyhow::Result<String> {
    if OS == "macos" {
        return Ok(format!("macosx_11_0_{}", ARCH.replace("aarch64", "arm64")));
    }
    let needs = Command::new("readelf").arg("--version-info").arg(binary).output().context("cannot run readelf")?;
    let needs = String::from_utf8_lossy(&needs.stdout);
    let minor = |rest: &str| rest.split(|it: char| !it.is_ascii_digit()).next()?.parse::<u32>().ok();
    let newest = needs.split("GLIBC_2.").skip(1).filter_map(minor).max().context("the binary does not use glibc")?;
    Ok(format!("manylinux_2_{newest}_{ARCH}"))
}

/// Copies the files of a folder of `deploy/packages`, with its placeholders replaced.
fn fill_in(folder: &str, destination: &Path, platform: &str) -> anyhow::Result<()> {
    fs::create_dir_all(destination)?;
    for entry in fs::read_dir(root().join("deploy/packages").join(folder))? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let text = fs::read_to_string(entry.path())?.replace("@VERSION@", VERSION).replace("@PLATFORM@", platform);
            fs::write(destination.join(entry.file_name()), text)?;
        }
    }
    Ok(())
}

fn copy(source: &Path, destination: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(destination.parent().expect("a file is in a directory"))?;
    fs::copy(source, destination).map(drop).with_context(|| format!("cannot copy {}", source.display()))
}
