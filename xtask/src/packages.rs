//! The packages for tests in Python, Node.js, Java and Go: the sources in `deploy/packages`, and the binary.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use crate::{VERSION, empty_directory, install, python_module, root, run, target};

/// Writes all packages into `output`.
pub fn build(binary: &Path, output: &Path) -> anyhow::Result<()> {
    build_for_python_and_node(binary, output)?;
    let staging = empty_directory(target().join("packages"))?;
    jar(binary, &staging.join("java"), output)?;
    go_module(binary, &staging, output)?;
    Ok(fs::remove_dir_all(staging)?)
}

pub fn build_for_python_and_node(binary: &Path, output: &Path) -> anyhow::Result<()> {
    let staging = empty_directory(target().join("packages"))?;
    wheel(binary, &staging.join("python"), output)?;
    npm(binary, &staging.join("npm"), output)?;
    Ok(fs::remove_dir_all(staging)?)
}

/// Fails on any warning.
pub fn compile_java(classes: &Path) -> anyhow::Result<()> {
    let sources = fs::read_dir(root().join("deploy/packages/java/src/io/vltava/cluster"))?;
    run(Command::new("javac")
        .args(install::QUICK_START_JVM.split(' ').map(|option| format!("-J{option}")))
        .args(["--release", "17", "-encoding", "UTF-8", "-g", "-proc:none"])
        .args(["-Xlint:all,-classfile,-path", "-Werror", "-d"])
        .arg(classes)
        .args(sources.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?)
        .env("CLASSPATH", fs::read_to_string(install::junit_and_spring()?)?.trim()))
}

fn wheel(binary: &Path, tree: &Path, output: &Path) -> anyhow::Result<()> {
    let name = format!("vltava_cluster-{VERSION}");
    let platform = wheel_platform(binary)?;
    fill_in("python/vltava_cluster", &tree.join("vltava_cluster"), &platform)?;
    fill_in("python/dist-info", &tree.join(format!("{name}.dist-info")), &platform)?;
    // The body of the metadata is the package's description.
    let metadata = tree.join(format!("{name}.dist-info/METADATA"));
    let readme = fs::read_to_string(root().join("deploy/packages/python/README.md"))?;
    fs::write(&metadata, format!("{}\n{readme}", fs::read_to_string(&metadata)?))?;
    copy(&root().join("LICENSE"), &tree.join(format!("{name}.dist-info/licenses/LICENSE")))?;
    copy(binary, &tree.join(format!("{name}.data/scripts/vltava")))?;
    let python = install::python("wheel", install::WHEEL)?;
    run(python_module(python, "wheel").arg("pack").arg(tree).arg("--dest-dir").arg(output))
}

/// The packages of all platforms differ only in `bin/`, so unpacking them into one directory gives the one to publish.
fn npm(binary: &Path, tree: &Path, output: &Path) -> anyhow::Result<()> {
    let platform = platform();
    fill_in("npm", tree, &platform)?;
    copy(&root().join("LICENSE"), &tree.join("LICENSE"))?;
    copy(binary, &tree.join("bin").join(&platform).join("vltava"))?;
    run(Command::new("npm").args(["pack", "--loglevel=warn"]).current_dir(tree))?;
    let name = format!("vltava-cluster-{VERSION}");
    copy(&tree.join(format!("{name}.tgz")), &output.join(format!("{name}-{platform}.tgz")))
}

/// Maven's `install-file` reads the coordinates from the POM in the jar.
fn jar(binary: &Path, tree: &Path, output: &Path) -> anyhow::Result<()> {
    let platform = platform();
    fill_in("java", &tree.join("META-INF/maven/io.vltava/vltava-cluster"), &platform)?;
    fill_in("java/META-INF", &tree.join("META-INF"), &platform)?;
    copy(&root().join("LICENSE"), &tree.join("META-INF/LICENSE"))?;
    compile_java(tree)?;
    copy(binary, &tree.join("io/vltava/cluster/bin").join(&platform).join("vltava"))?;
    let file = output.join(format!("vltava-cluster-{VERSION}-{platform}.jar"));
    run(Command::new("jar").args(["--create", "--file"]).arg(file).arg("-C").arg(tree).arg("."))
}

/// A directory for a `replace` directive.
fn go_module(binary: &Path, staging: &Path, output: &Path) -> anyhow::Result<()> {
    let name = "vltava-cluster-go";
    let platform = platform();
    let tree = staging.join(name);
    fill_in("go", &tree, &platform)?;
    copy(&root().join("LICENSE"), &tree.join("LICENSE"))?;
    copy(binary, &tree.join("bin/vltava"))?;
    let file = output.join(format!("{name}-{VERSION}-{platform}.tar.gz"));
    run(Command::new("tar").arg("-czf").arg(file).arg("-C").arg(staging).arg(name))
}

/// As Node.js names it.
fn platform() -> String {
    format!("{}-{}", OS.replace("macos", "darwin"), ARCH.replace("x86_64", "x64").replace("aarch64", "arm64"))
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
