//! Everything that a release has for this machine's platform, from one build.

use std::env::consts::{ARCH, OS};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::{VERSION, dist, empty_directory, image, packages, run, target};

/// Returns the directory with the tarball, the packages, the images and their checksums. Only Linux has images.
pub fn build(binary: &Path, with_images: bool) -> anyhow::Result<PathBuf> {
    let output = empty_directory(target().join("artifacts"))?;
    let tarball = dist::build(binary)?;
    fs::copy(&tarball, output.join(tarball.file_name().expect("it is a file")))?;
    packages::build(binary, &output)?;
    if with_images && OS == "linux" {
        image::build_from(binary).context("--no-images leaves the images out")?;
        save_images(&output.join(format!("vltava-{VERSION}-{ARCH}-images.tar")))?;
    }
    write_checksums(&output)?;
    println!("{}", output.display());
    Ok(output)
}

/// For `docker load`.
fn save_images(archive: &Path) -> anyhow::Result<()> {
    let mut save = Command::new("docker");
    save.args(["save", "--output"]).arg(archive);
    for (local, suffix) in [("latest", ""), ("shell", "-shell"), ("minimal", "-minimal")] {
        let tags = [format!("vltava:{local}"), format!("vltava:{VERSION}{suffix}")];
        run(Command::new("docker").arg("tag").args(&tags))?;
        save.args(tags);
    }
    run(&mut save)?;
    run(Command::new("gzip").arg(archive))
}

fn write_checksums(directory: &Path) -> anyhow::Result<()> {
    let mut names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    let (program, options) = if OS == "macos" { ("shasum", &["-a", "256"][..]) } else { ("sha256sum", &[][..]) };
    let checksums = File::create(directory.join("SHA256SUMS"))?;
    run(Command::new(program).args(options).args(names).current_dir(directory).stdout(checksums))
}
