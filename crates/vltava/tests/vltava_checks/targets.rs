//! Targets without tests set `test = false` or `doctest = false`, so that Cargo builds no empty test program. A test that
//! is added to such a target would never run.

use std::path::{Path, PathBuf};

use crate::workspace;

#[test]
fn no_test_is_in_a_target_that_cargo_does_not_test() {
    let metadata = workspace::metadata();
    let packages = metadata["packages"].as_array().expect("packages are a list");
    for target in packages.iter().flat_map(|package| package["targets"].as_array().expect("targets are a list")) {
        let runs_tests = target["test"] == true;
        // Only libraries can have documentation tests.
        let skips_examples = target["kind"][0] == "lib" && target["doctest"] == false;
        for path in sources(Path::new(target["src_path"].as_str().expect("a path"))) {
            let text = read(&path);
            let path = path.display();
            assert!(runs_tests || !has_test(&text), "{path} has a test, so its target needs `test = true`");
            assert!(!skips_examples || !has_example(&text), "{path} has an example, so remove `doctest = false`");
        }
    }
}

#[test]
fn tests_and_examples_are_recognized() {
    assert!(has_test("    #[test]") && has_test("#[tokio::test(start_paused = true)]"));
    assert!(!has_test("#[cfg(test)]"));
    assert!(has_example("/// ```\n/// run();\n/// ```") && has_example("//! ```no_run\n//! ```"));
    assert!(!has_example("/// ```text\n/// a diagram\n/// ```"));
}

/// A target's root file, and all files of the modules that it declares.
fn sources(root: &Path) -> Vec<PathBuf> {
    let text = read(root);
    let modules = text.lines().filter_map(|line| line.strip_suffix(';')?.split_once("mod ").map(|(_, name)| name));
    let mut pending = Vec::from_iter(modules.flat_map(|name| [format!("{name}.rs"), name.to_owned()]));
    let mut files = vec![root.to_owned()];
    while let Some(name) = pending.pop() {
        let path = root.with_file_name(&name);
        if let Ok(entries) = path.read_dir() {
            pending.extend(entries.map(|entry| format!("{name}/{}", entry.expect("an entry").file_name().display())));
        } else if name.ends_with(".rs") && path.exists() {
            files.push(path);
        }
    }
    files
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).expect("a source file")
}

fn has_test(source: &str) -> bool {
    source.lines().map(str::trim).any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test"))
}

/// Whether the documentation includes a file, or has a fenced block that is not marked as `text`.
fn has_example(source: &str) -> bool {
    let comments =
        source.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut languages = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    source.contains("doc = include_str!") || languages.any(|language| language != "text")
}
