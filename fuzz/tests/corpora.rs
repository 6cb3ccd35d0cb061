//! Replays the fuzzers' corpora and past failures with a plain `cargo test`, on any toolchain.

#![allow(clippy::disallowed_methods, reason = "the corpora are on the real file system")]

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use vltava_fuzz::TARGETS;

/// A name that says where to find the input, and its bytes.
type Input = (String, Vec<u8>);

/// The output of a failed run ends with the name of the failing input.
#[test]
fn no_saved_input_panics() {
    for (target, run) in TARGETS {
        let inputs = [corpus(target), regressions(target)].concat();
        assert!(!inputs.is_empty(), "{target} has a corpus");
        for (name, data) in &inputs {
            println!("{name}");
            run(data);
        }
        println!("{target}: {} inputs", inputs.len());
    }
}

/// The fuzzer's starting inputs, in the format of `corpora.py`.
fn corpus(target: &str) -> Vec<Input> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{target}.txt"));
    let text = std::fs::read_to_string(&path).expect("each target has a corpus");
    let input = |line: &str| {
        let (name, encoded) = line.rsplit_once(' ').expect("a name and its bytes");
        (format!("{}: {name}", path.display()), BASE64_STANDARD.decode(encoded).expect("Base64"))
    };
    text.lines().map(input).collect()
}

/// Past failures, each in a file that is named after its bug.
fn regressions(target: &str) -> Vec<Input> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions").join(target);
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.sort();
    paths.iter().map(|path| (path.display().to_string(), std::fs::read(path).expect("readable"))).collect()
}
