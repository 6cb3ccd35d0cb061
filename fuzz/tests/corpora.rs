//! Replays the fuzzers' corpora and past failures with a plain `cargo test`, on any toolchain.

#![allow(clippy::disallowed_methods, reason = "the corpora are on the real file system")]

use std::path::{Path, PathBuf};

use vltava_fuzz::TARGETS;

fn inputs(folder: &str, target: &str) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join(target);
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths
}

/// `corpus/` holds the fuzzers' starting inputs. `regressions/` holds past failures, each named after its bug.
#[test]
fn no_saved_input_panics() {
    for (target, run) in TARGETS {
        let inputs = [inputs("corpus", target), inputs("regressions", target)].concat();
        assert!(!inputs.is_empty(), "{target} has a corpus");
        for path in &inputs {
            let data = std::fs::read(path).expect("readable");
            println!("{}", path.display());
            run(&data);
        }
        println!("{target}: {} inputs", inputs.len());
    }
}
