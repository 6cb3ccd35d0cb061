//! Compares the layer table of docs/ARCHITECTURE.md with the dependencies that the crates declare.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::workspace::{self, files};

type Layers = BTreeMap<String, BTreeSet<String>>;

fn folder(package: &str) -> &str {
    package.strip_prefix("vltava-").unwrap_or(package)
}

/// What the table allows, by crate folder.
fn documented(root: &Path) -> Layers {
    let text = std::fs::read_to_string(root.join("docs/ARCHITECTURE.md")).expect("the document is readable");
    let (_, table) = text.split_once("<!-- layers:begin -->").expect("the table has its begin mark");
    let (table, _) = table.split_once("<!-- layers:end -->").expect("the table has its end mark");
    table
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| {
            let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
            let name = cells[0].split('`').nth(1).expect("the first cell names a crate").to_owned();
            let may_use = cells[2].split(", ").filter(|cell| *cell != "–").map(str::to_owned).collect();
            (name, may_use)
        })
        .collect()
}

/// What the manifests declare (without development dependencies), by crate folder.
fn declared() -> Layers {
    let metadata = workspace::metadata();
    let packages = metadata["packages"].as_array().expect("packages are a list");
    let ours = |name: &str| name == "vltava" || name.starts_with("vltava-");
    packages
        .iter()
        .filter(|package| ours(package["name"].as_str().expect("a name")))
        .map(|package| {
            let dependencies = package["dependencies"].as_array().expect("dependencies are a list");
            let used = dependencies
                .iter()
                .filter(|dependency| dependency["kind"].as_str() != Some("dev"))
                .map(|dependency| dependency["name"].as_str().expect("a name"))
                .filter(|name| ours(name))
                .map(|name| folder(name).to_owned())
                .collect();
            (folder(package["name"].as_str().expect("a name")).to_owned(), used)
        })
        .collect()
}

#[test]
fn crates_depend_only_on_what_the_layer_table_allows() {
    let root = workspace::root();
    let documented = documented(root);
    let declared = declared();
    assert_eq!(
        documented.keys().collect::<Vec<_>>(),
        declared.keys().collect::<Vec<_>>(),
        "table and workspace differ"
    );
    for (name, used) in &declared {
        let forbidden: Vec<_> = used.difference(&documented[name]).collect();
        assert!(forbidden.is_empty(), "{name} uses {forbidden:?}, which docs/ARCHITECTURE.md does not allow");
    }
}

#[test]
fn pure_crates_name_no_runtime_and_no_host() {
    let root = workspace::root();
    for name in ["types", "metadata", "config", "replication", "coordinator", "history"] {
        let manifest = std::fs::read_to_string(root.join("crates").join(name).join("Cargo.toml")).expect("a manifest");
        let (_, dependencies) = manifest.split_once("[dependencies]").expect("dependencies are declared");
        let dependencies = dependencies.split("[dev-dependencies]").next().expect("split gives at least one part");
        for impure in ["tokio", "vltava-host", "getrandom", "rustix"] {
            assert!(!dependencies.contains(impure), "{name} must stay pure but depends on {impure}");
        }
    }
}

#[test]
fn the_connect_worker_names_connectors_only_in_its_list_of_plugins() {
    let source = workspace::root().join("crates/connect/src");
    let is_user = |file: &PathBuf| std::fs::read_to_string(file).expect("a file").contains("vltava_connectors");
    assert_eq!(files(&source).into_iter().filter(is_user).collect::<Vec<_>>(), [source.join("plugins.rs")]);
}

#[test]
fn json_is_parsed_through_the_json_crate() {
    /// Apart from the first, these build no `serde_json::Value` with their direct calls.
    const EXEMPT: [&str; 7] = [
        "json/",
        "connect-converters/src/json",
        "admin-messages/src/rpc.rs",
        "admin/src/records/filter",
        "registry/src/prescan.rs",
        "registry/src/records.rs",
        "schema/src/json.rs",
    ];
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in a folder");
    for path in files(crates) {
        let name = path.strip_prefix(crates).expect("a path below the folder").to_string_lossy();
        if name.contains("tests") || EXEMPT.iter().any(|prefix| name.starts_with(prefix)) {
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("a source file");
        let code = text.split("mod tests {").next().expect("split gives at least one part");
        for parser in ["from_slice", "from_str", "from_reader", "Deserializer"] {
            assert!(!code.contains(&format!("serde_json::{parser}")), "{name} must parse with vltava_json");
        }
    }
}
