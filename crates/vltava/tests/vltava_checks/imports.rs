//! Checks that modules do not import each other in a cycle. Unit tests may import anything.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::workspace;

/// The names from a crate's root down to a module or an item.
type ItemPath = Vec<String>;

/// A module may use what its parent exports.
#[test]
fn the_brokers_request_handlers_and_share_partitions_have_no_import_cycle() {
    let broker = Crate::read("broker");
    for parent in ["api", "shares"] {
        let child = |path: &ItemPath| {
            let is_in_folder = ["configs", "extensions", "request"].contains(&path.get(1)?.as_str());
            path.get(..2 + usize::from(is_in_folder)).filter(|start| start[0] == parent).map(<[String]>::to_vec)
        };
        let edges = broker.uses().filter_map(|(module, used)| Some((child(module)?, child(used)?)));
        assert_no_cycle(parent, edges);
    }
}

/// An item counts for the file that defines it, so a module root cannot hold what the modules that it uses need.
#[test]
fn the_files_of_connect_have_no_import_cycle() {
    for name in ["connect-api", "connect-converters", "connectors", "connect"] {
        let source = Crate::read(name);
        assert_no_cycle(name, source.uses().filter_map(|(module, used)| Some((module.clone(), source.definer(used)?))));
    }
}

/// An item counts for the folder that defines it, also if it is imported from the crate's root.
#[test]
fn each_folder_of_storage_uses_only_those_below_it() {
    const BOTTOM_UP: [&str; 9] =
        ["error", "file", "state", "segment", "set_aside", "journal", "log", "log_dir", "offline"];
    let layer = |module: &ItemPath| match module.first() {
        Some(folder) => BOTTOM_UP.iter().position(|name| name == folder).expect("each folder has a layer"),
        None => BOTTOM_UP.len(),
    };
    let storage = Crate::read("storage");
    // A trait is imported without being named again.
    let imports = storage.0.iter().flat_map(|(path, module)| module.imports.values().map(move |used| (path, used)));
    let edges: BTreeSet<_> =
        storage.uses().chain(imports).filter_map(|(from, used)| Some((from, storage.definer(used)?))).collect();
    assert!(edges.iter().any(|(from, to)| layer(to) < layer(from)), "found no import in storage");
    let upward = edges.iter().filter(|(from, to)| layer(from) < layer(to));
    let lines: Vec<_> = upward.map(|(from, to)| format!("{} uses {}", from.join("::"), to.join("::"))).collect();
    assert!(lines.is_empty(), "these modules of storage use a higher layer:\n{}", lines.join("\n"));
}

fn assert_no_cycle(place: &str, edges: impl Iterator<Item = (ItemPath, ItemPath)>) {
    let mut edges: BTreeSet<_> = edges.filter(|(from, to)| from != to).collect();
    assert!(!edges.is_empty(), "found no import in {place}");
    // An import is in no cycle if nothing leads to its start, or away from its end.
    loop {
        let (starts, ends): (BTreeSet<_>, BTreeSet<_>) = edges.iter().cloned().unzip();
        if edges.extract_if(.., |(from, to)| !ends.contains(from) || !starts.contains(to)).count() == 0 {
            break;
        }
    }
    let lines: Vec<_> = edges.iter().map(|(from, to)| format!("{} uses {}", from.join("::"), to.join("::"))).collect();
    assert!(lines.is_empty(), "these modules of {place} import each other:\n{}", lines.join("\n"));
}

struct Crate(BTreeMap<ItemPath, Module>);

#[derive(Default)]
struct Module {
    /// The path of each name that a `use` declares.
    imports: BTreeMap<String, ItemPath>,
    /// The paths in its code. A re-export alone is no use.
    uses: BTreeSet<ItemPath>,
}

impl Crate {
    fn read(folder: &str) -> Self {
        let mut source = Self(BTreeMap::new());
        source.add(&workspace::root().join("crates").join(folder).join("src"), &[]);
        source
    }

    fn add(&mut self, folder: &Path, parent: &[String]) {
        for path in folder.read_dir().expect("a folder").map(|entry| entry.expect("an entry").path()) {
            let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
            let mut module = parent.to_vec();
            module.extend((name != "lib").then(|| name.clone()));
            if path.is_dir() {
                self.add(&path, &module);
            } else if workspace::is_source(&path) && !name.ends_with("tests") {
                let text = std::fs::read_to_string(&path).expect("a source file");
                self.0.insert(module.clone(), Module::parse(&text, &module));
            }
        }
    }

    fn uses(&self) -> impl Iterator<Item = (&ItemPath, &ItemPath)> {
        self.0.iter().flat_map(|(path, module)| module.uses.iter().map(move |used| (path, used)))
    }

    /// The module that defines an item, through any re-exports. `None` for a module, and for another crate's item.
    fn definer(&self, path: &[String]) -> Option<ItemPath> {
        let length = (0..=path.len()).rfind(|length| self.0.contains_key(&path[..*length]))?;
        let module = &path[..length];
        let (name, rest) = path[length..].split_first()?;
        match self.0[module].imports.get(name) {
            Some(imported) if imported.is_empty() => None,
            Some(imported) => self.definer(&[imported, rest].concat()),
            None => Some(module.to_vec()),
        }
    }
}

impl Module {
    fn parse(text: &str, own_path: &[String]) -> Self {
        let text = text.split("mod tests {").next().expect("split gives at least one part");
        let mut declarations = Vec::new();
        let mut children = BTreeSet::new();
        let mut code = String::new();
        let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        while let Some(line) = lines.next() {
            let line = match line.strip_prefix("pub(") {
                Some(rest) => rest.split_once(") ").expect("a visibility ends").1,
                None => line.trim_start_matches("pub "),
            };
            if let Some(start) = line.strip_prefix("use ") {
                let mut tree = start.to_owned();
                while !tree.ends_with(';') {
                    tree += lines.next().expect("an import ends");
                }
                declarations.extend(flatten(&tree));
            } else if let Some(name) = line.strip_prefix("mod ") {
                children.insert(name.trim_end_matches(';'));
            } else {
                code.extend([line, "\n"]);
            }
        }
        // Empty unless it starts in this crate.
        let absolute = |written: &str| -> ItemPath {
            let mut names = written.split("::").filter(|name| *name != "self").peekable();
            let mut path = match names.peek() {
                Some(&"crate") => Vec::new(),
                Some(first) if *first == "super" || children.contains(first) => own_path.to_vec(),
                _ => return Vec::new(),
            };
            names.for_each(|name| match name {
                "crate" => {}
                "super" => _ = path.pop(),
                _ => path.push(name.to_owned()),
            });
            path
        };
        let mut module = Self::default();
        for declaration in &declarations {
            let (written, alias) = declaration.split_once(" as ").unwrap_or((declaration, "_"));
            let last = written.trim_end_matches("::self").rsplit("::").next().expect("a name");
            module.imports.insert(if alias == "_" { last } else { alias }.to_owned(), absolute(written));
            module.uses.extend((declaration.ends_with(" as _") || last == "*").then(|| absolute(written)));
        }
        for word in code.split(|next: char| !next.is_alphanumeric() && !"_:".contains(next)) {
            let word = word.trim_matches(':');
            let mut names = word.split("::").map(str::to_owned);
            match names.next().and_then(|first| module.imports.get(&first)) {
                Some(imported) if imported.is_empty() => {}
                Some(imported) => _ = module.uses.insert(imported.iter().cloned().chain(names).collect()),
                None => _ = module.uses.insert(absolute(word)),
            }
        }
        module.uses.remove(&Vec::new());
        module
    }
}

/// The paths of a `use` tree, such as `a::b` and `a::c as d` for `a::{b, c as d};`.
fn flatten(tree: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut prefixes = Vec::new();
    for piece in tree.split_inclusive(['{', '}', ',', ';']) {
        let (text, end) = piece.split_at(piece.len() - 1);
        match (text.trim(), end) {
            (prefix, "{") => prefixes.push(prefix),
            ("", _) => {}
            (name, _) => paths.push(prefixes.concat() + name),
        }
        if end == "}" {
            prefixes.pop();
        }
    }
    paths
}
