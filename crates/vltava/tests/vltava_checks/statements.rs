//! A `let` binds one expression. Two unrelated values in one tuple are two statements.

use crate::workspace;

#[test]
fn no_let_takes_apart_a_tuple_that_it_has_just_built() {
    let mut found = Vec::new();
    for path in
        ["crates", "fuzz/src", "xtask/src"].iter().flat_map(|top| workspace::files(&workspace::root().join(top)))
    {
        let source = std::fs::read_to_string(&path).expect("a source file");
        found.extend(paired_lets(&source).map(|line| format!("{}:{line}", path.display())));
    }
    assert!(found.is_empty(), "write a statement for each value at {found:#?}");
}

#[test]
fn paired_lets_are_recognized() {
    let lines = [
        "let (a, b) = (f(1), 2);",
        "let (a, b) = (0..9).partition(f);",
        "let (a, b) = f(1, 2);",
        "let (Some(a), Some(b)) = (a, b) else { return };",
        "    let (a, b): (u8, u8) =\n    (1, 2);",
    ];
    assert_eq!(Vec::from_iter(paired_lets(&lines.join("\n"))), [1, 5]);
}

/// The numbers of their lines.
fn paired_lets(source: &str) -> impl Iterator<Item = usize> {
    source.match_indices("let (").filter_map(|(start, _)| {
        let before = &source[..start];
        if !before.trim_end_matches(' ').ends_with('\n') && start > 0 {
            return None;
        }
        let value = source[start..].split_once('=')?.1.trim_start();
        after_parentheses(value)?.starts_with(';').then(|| before.matches('\n').count() + 1)
    })
}

/// What follows the parentheses with which `text` begins.
fn after_parentheses(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('(')?;
    let mut depth = 1;
    let end = inner.find(|character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        depth == 0
    })?;
    Some(&inner[end + 1..])
}
