//! Users' log filters name targets, which are module paths by default. A module that moves therefore keeps its target
//! in a constant `LOG_TARGET`.

use std::collections::BTreeSet;

use crate::workspace;

/// Remove a line only together with all log calls of its module.
const RELEASED: &str = include_str!("log_targets.txt");

const MACROS: [&str; 5] = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];

#[test]
fn modules_keep_their_released_log_targets() {
    let crates = workspace::root().join("crates");
    let mut targets = BTreeSet::new();
    for path in workspace::files(&crates) {
        let name = path.strip_prefix(&crates).expect("a path below the folder").to_string_lossy();
        let Some((folder, module)) = name.strip_suffix(".rs").and_then(|name| name.split_once("/src/")) else {
            continue;
        };
        let text = std::fs::read_to_string(&path).expect("a source file");
        if let Some((_, rest)) = text.split_once("const LOG_TARGET: &str = \"") {
            let mut calls = MACROS.iter().flat_map(|name| text.split(name).skip(1));
            let has_target = |call: &str| call.split(',').take(2).any(|part| part.trim() == "target: LOG_TARGET");
            assert!(calls.all(has_target), "each log call in {name} needs `target: LOG_TARGET`");
            targets.extend(rest.split('"').next().map(str::to_owned));
        } else {
            let root =
                if folder == "vltava" { folder.to_owned() } else { format!("vltava_{folder}").replace('-', "_") };
            let modules = module.split('/').filter(|name| !["mod", "lib", "main"].contains(name));
            targets.insert(modules.fold(root, |path, name| path + "::" + name));
        }
    }
    let lost: Vec<_> = RELEASED.lines().filter(|target| !targets.contains(*target)).collect();
    assert!(lost.is_empty(), "a module that has moved must keep its target as `LOG_TARGET`: {lost:?}");
}
