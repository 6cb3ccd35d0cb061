//! The changelog and the Helm chart name the version that the binary reports.

use std::path::Path;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The rest of the first line that begins with `prefix`, in a file of the repository.
fn first_after(prefix: &str, file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    let text = std::fs::read_to_string(path).expect("the file is readable");
    text.lines().find_map(|line| line.strip_prefix(prefix)).expect("a line has the prefix").to_owned()
}

#[test]
fn the_first_section_of_the_changelog_names_the_workspace_version() {
    assert_eq!(first_after("## ", "CHANGELOG.md"), VERSION);
}

#[test]
fn the_chart_has_the_workspace_version() {
    for key in ["version: ", "appVersion: "] {
        assert_eq!(first_after(key, "deploy/helm/vltava/Chart.yaml").trim_matches('"'), VERSION);
    }
}
