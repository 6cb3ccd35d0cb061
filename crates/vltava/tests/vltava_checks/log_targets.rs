//! Users' log filters name targets, so a module that moves keeps its target through `vltava_host::log`.

use std::collections::BTreeSet;

use vltava_host::log;

use crate::workspace;

/// Remove a line only together with all log calls of its module.
const RELEASED: &str = include_str!("log_targets.txt");

#[test]
fn modules_keep_their_released_log_targets() {
    let crates = workspace::root().join("crates");
    let mut targets = BTreeSet::new();
    for path in workspace::files(&crates) {
        let name = path.strip_prefix(&crates).expect("a path below the folder").to_string_lossy();
        let Some((folder, file)) = name.strip_suffix(".rs").and_then(|name| name.split_once("/src/")) else {
            continue;
        };
        let root = format!("vltava_{folder}").replace('-', "_");
        let module: &str =
            file.split('/').filter(|name| *name != "lib").fold(root, |path, name| path + "::" + name).leak();
        if log::target(module) != module {
            let text = std::fs::read_to_string(&path).expect("a source file");
            assert!(!logs_through_tracing(&text), "{name} has moved, so it must log through vltava_host::log");
        }
        targets.insert(log::target(module));
    }
    let lost: Vec<_> = RELEASED.lines().filter(|target| !targets.contains(target)).collect();
    assert!(lost.is_empty(), "add the modules that had these targets to crates/host/src/log/targets.rs: {lost:?}");
}

/// Whether the code before the tests calls or imports one of `tracing`'s own macros.
fn logs_through_tracing(source: &str) -> bool {
    let code = source.split("mod tests {").next().expect("split gives at least one part");
    let mut paths = code.split("tracing::").skip(1).filter_map(|rest| rest.split([';', '(']).next());
    let is_macro = |word: &str| ["error", "warn", "info", "debug", "trace", "event"].contains(&word);
    paths.any(|path| path.split(|character: char| !character.is_alphanumeric() && character != '_').any(is_macro))
}
