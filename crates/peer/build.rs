//! Generates messages and services from `/proto`, without an installed protocol compiler.

use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The directory is read at run time, because checkouts that share a target directory share this program.
    let package = std::env::var("CARGO_MANIFEST_DIR")?;
    // The first is a symbolic link, whose files `cargo package` copies. A clone on Windows has a text file there.
    let places = ["proto", "../../proto"].map(|place| Path::new(&package).join(place));
    let proto = places.into_iter().find(|place| place.is_dir()).ok_or("the folder proto is missing")?;
    println!("cargo:rerun-if-changed={}", proto.join("vltava").display());
    let mut files: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(proto.join("vltava"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            println!("cargo:rerun-if-changed={}", path.display());
            files.push(path);
        }
    }
    files.sort();
    let descriptors = protox::compile(&files, [&proto])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
