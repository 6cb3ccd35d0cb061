//! The release tarball, laid out like Kafka's: `bin/` with the names of Kafka's tools, and `config/`.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::{root, run, target};

const CONTENTS: [&str; 7] =
    ["deploy/dist/config", "docs", "CHANGELOG.md", "CONTRIBUTING.md", "LICENSE", "README.md", "SECURITY.md"];

/// These keep their paths, under which the manual names them.
const DEPLOYMENT: [&str; 3] =
    ["deploy/systemd/vltava.service", "deploy/compose/prometheus/alerts.yml", "deploy/compose/grafana"];

/// Packs `binary` and returns the path of the tarball.
pub fn build(binary: &Path) -> anyhow::Result<PathBuf> {
    let name = format!("vltava-{}-{ARCH}-{OS}", env!("CARGO_PKG_VERSION"));
    let output = target().join("tarball");
    let tree = output.join(&name);
    if tree.exists() {
        fs::remove_dir_all(&tree)?;
    }
    install_tools(binary, &tree.join("bin"))?;
    run(Command::new("cp").arg("-R").args(CONTENTS).arg(&tree).current_dir(root()))?;
    for path in DEPLOYMENT {
        let directory = tree.join(Path::new(path).parent().expect("it is in deploy/"));
        fs::create_dir_all(&directory)?;
        run(Command::new("cp").args(["-R", path]).arg(&directory).current_dir(root()))?;
    }
    let tarball = output.join(format!("{name}.tar.gz"));
    run(Command::new("tar").arg("-czf").arg(&tarball).arg("-C").arg(&output).arg(&name))?;
    fs::remove_dir_all(&tree)?;
    println!("{}", tarball.display());
    Ok(tarball)
}

/// Copies the binary and links every tool to it. The links are relative, so the tarball works wherever it is unpacked.
fn install_tools(binary: &Path, bin: &Path) -> anyhow::Result<()> {
    let program = bin.join("vltava");
    fs::create_dir_all(bin)?;
    fs::copy(binary, &program).with_context(|| format!("cannot copy {}", binary.display()))?;
    run(Command::new(&program).arg("install-links").arg(bin))?;
    let entries = fs::read_dir(bin)?.collect::<Result<Vec<_>, _>>()?;
    for link in entries.iter().map(fs::DirEntry::path).filter(|path| path.is_symlink()) {
        fs::remove_file(&link)?;
        symlink("vltava", &link)?;
    }
    Ok(())
}
