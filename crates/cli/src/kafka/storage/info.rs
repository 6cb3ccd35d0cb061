//! `kafka-storage info`: the cluster id and the node id in a node's directories.

use std::collections::BTreeMap;
use std::path::Path;

use vltava_host::fs;

use crate::console::Console;
use crate::error::Failure;
use crate::formatted::{self, Formatted};
use crate::properties;

type Metadata = BTreeMap<String, String>;

pub(super) fn run(settings: &BTreeMap<String, String>, console: &mut Console<'_>) -> Result<u8, Failure> {
    let mut found = Vec::new();
    let mut problems = Vec::new();
    let mut first = None::<Metadata>;
    for directory in formatted::directories(settings) {
        let shown = directory.display();
        match fs::metadata(&directory) {
            Err(_) => problems.push(format!("{shown} does not exist")),
            Ok(metadata) if !metadata.is_dir() => problems.push(format!("{shown} is not a directory")),
            Ok(_) => {
                found.push(shown.to_string());
                match read_metadata(&directory) {
                    Ok(Some(metadata)) => problems.extend(mismatch(first.get_or_insert(metadata.clone()), &metadata)),
                    Ok(None) => problems.push(format!("{shown} is not formatted.")),
                    Err(error) => problems.push(format!("Error loading {shown}: {error:#}")),
                }
            }
        }
    }
    console.text(section(["Found log directory:", "Found log directories:"], &found))?;
    if let Some(metadata) = first {
        let pairs: Vec<_> = metadata.iter().map(|(name, value)| format!("{name}={value}")).collect();
        console.text(format!("Found metadata: {{{}}}\n\n", pairs.join(", ")))?;
    }
    console.text(section(["Found problem:", "Found problems:"], &problems))?;
    Ok(u8::from(!problems.is_empty()))
}

/// Before the node's first start, only the cluster id is known.
fn read_metadata(directory: &Path) -> anyhow::Result<Option<Metadata>> {
    match fs::read(directory.join("meta.properties")) {
        Ok(bytes) => {
            let mut metadata = properties::parse_bytes(&bytes)?;
            metadata.retain(|name, _| !name.starts_with("feature."));
            Ok(Some(metadata))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let formatted = Formatted::find(&[directory.to_owned()])?;
            Ok(formatted.map(|formatted| [("cluster.id".to_owned(), formatted.cluster_id)].into()))
        }
        Err(error) => Err(error.into()),
    }
}

fn mismatch(first: &Metadata, other: &Metadata) -> Option<String> {
    let differs = |name| first.get(name).zip(other.get(name)).is_some_and(|(first, other)| first != other);
    let kind = [("cluster.id", "cluster"), ("node.id", "node")].into_iter().find(|(name, _)| differs(*name))?.1;
    Some(format!("Mismatched {kind} IDs between storage directories."))
}

fn section([singular, plural]: [&str; 2], lines: &[String]) -> String {
    match lines {
        [] => String::new(),
        [line] => format!("{singular}\n  {line}\n\n"),
        lines => format!("{plural}\n  {}\n\n", lines.join("\n  ")),
    }
}
