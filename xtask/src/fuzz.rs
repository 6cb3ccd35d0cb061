//! Runs the fuzz targets of `/fuzz` with cargo-fuzz. A plain `cargo test` replays their corpora.

use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::{empty_directory, root, run, target};

/// More memory than any input within the length limit should need, but not enough to starve the machine.
const LIMITS: &[&str] = &["-rss_limit_mb=2048", "-malloc_limit_mb=512", "-timeout=30", "-max_len=16384"];

/// All targets, in their order in `fuzz/fuzz_targets`.
pub fn targets() -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(root().join("fuzz/fuzz_targets"))? {
        let path = entry?.path();
        names.extend(path.file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}

/// Runs each target in turn for the given number of minutes. Failing inputs are saved in `fuzz/artifacts`.
pub fn fuzz(names: &[String], minutes: u64) -> anyhow::Result<()> {
    let known = targets()?;
    for name in names {
        ensure!(known.contains(name), "unknown target {name}; the targets are {}", known.join(", "));
    }
    let seconds = minutes * 60;
    for name in if names.is_empty() { &known } else { names } {
        let corpus = empty_directory(target().join("fuzz-corpus").join(name))?;
        run(Command::new("python3").arg(root().join("fuzz/corpora.py")).arg(name).arg("--unpack").arg(&corpus))?;
        // New inputs go to a separate directory, to keep the corpus small.
        let found = target().join("fuzz-found").join(name);
        std::fs::create_dir_all(&found)?;
        let mut command = Command::new("cargo");
        command.args(["+nightly", "fuzz", "run", "--fuzz-dir", "fuzz", "--features", "fuzzer", "--target-dir"]);
        command.arg(target().join("fuzz"));
        command.arg(name).arg(&found).arg(&corpus);
        command.arg("--").args(LIMITS).arg(format!("-max_total_time={seconds}"));
        // Instrumented code takes long to optimise and to link.
        command.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1").env("CARGO_PROFILE_RELEASE_LTO", "off");
        // Do not let this task's toolchain override the nightly one.
        command.current_dir(root()).env_remove("CARGO").env_remove("RUSTUP_TOOLCHAIN").env_remove("RUSTFLAGS");
        run(&mut command).context(
            "fuzzing needs nightly Rust and cargo-fuzz (rustup toolchain install nightly; cargo install cargo-fuzz)",
        )?;
    }
    Ok(())
}
