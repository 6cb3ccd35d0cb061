//! Checks that the modules of a folder do not import each other in a cycle. A module may use what its parent exports.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

#[test]
fn the_brokers_request_handlers_and_share_partitions_have_no_import_cycle() {
    for parent in ["api", "shares"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker/src").join(parent);
        let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
        for path in folder.read_dir().expect("a folder").map(|entry| entry.expect("an entry").path()) {
            let module = path.file_stem().expect("a name").to_string_lossy().into_owned();
            let others = imported(&path, parent, 1).into_iter().filter(|name| *name != module);
            imports.entry(module.clone()).or_default().extend(others);
        }
        assert!(imports.values().flatten().any(|name| imports.contains_key(name)), "found no import in {parent}");
        // A module is in no cycle if it imports none of the remaining ones, or none of them imports it.
        while let Some((module, _)) = imports.iter().find(|(module, names)| {
            !names.iter().any(|name| imports.contains_key(name))
                || !imports.values().any(|names| names.contains(*module))
        }) {
            imports.remove(&module.clone());
        }
        assert!(imports.is_empty(), "these modules of {parent} import each other: {:?}", imports.keys());
    }
}

/// The names that a file or folder takes from the module `parent`, which is `depth` levels above it.
fn imported(path: &Path, parent: &str, depth: usize) -> Vec<String> {
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| imported(&entry.expect("an entry").path(), parent, depth + 1)).collect();
    }
    let prefix = format!("crate::{parent}::");
    let text = std::fs::read_to_string(path).expect("a source file").replace(&"super::".repeat(depth), &prefix);
    let paths = text.split(&prefix).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split_once(';').expect("an import ends").0.split(',').collect(),
        None => vec![rest],
    });
    paths.map(|path| path.trim_start().chars().take_while(|it| it.is_alphanumeric() || *it == '_').collect()).collect()
}
