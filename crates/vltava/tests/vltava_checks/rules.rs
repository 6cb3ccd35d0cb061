//! Checks that every rule in docs/internals/replication-rules.md names at least one test, and that all named tests exist.

use std::collections::BTreeSet;
use std::path::Path;

/// Fixed here, so that a rule cannot leave the check through a formatting mistake on the page.
const RULE_COUNT: u32 = 32;

/// A paragraph of the form ``**N. Name.** ... Tests: `first`, `second`.``
struct Rule<'a> {
    number: u32,
    name: &'a str,
    tests: Vec<&'a str>,
}

#[test]
fn every_replication_rule_has_tests_that_exist() {
    let root = crate::workspace::root();
    let page = std::fs::read_to_string(root.join("docs/internals/replication-rules.md")).expect("the page is readable");
    let rules: Vec<Rule<'_>> = page.split("\n\n").filter_map(parse_rule).collect();
    let numbers: Vec<u32> = rules.iter().map(|rule| rule.number).collect();
    assert_eq!(numbers, Vec::from_iter(1..=RULE_COUNT), "the page must list each rule once, in order");

    let mut existing = BTreeSet::new();
    collect_tests(&root.join("crates"), &mut existing);
    for Rule { name, tests, .. } in rules {
        assert!(!tests.is_empty(), "the rule {name:?} names no test");
        let missing: Vec<_> = tests.into_iter().filter(|test| !existing.contains(*test)).collect();
        assert!(missing.is_empty(), "the rule {name:?} names tests that do not exist: {missing:?}");
    }
}

fn parse_rule(paragraph: &str) -> Option<Rule<'_>> {
    let (heading, text) = paragraph.strip_prefix("**")?.split_once(".**")?;
    let (number, name) = heading.split_once(". ")?;
    let list = text.split_once("Tests:").map_or("", |(_, list)| list);
    Some(Rule { number: number.parse().ok()?, name, tests: list.split('`').skip(1).step_by(2).collect() })
}

/// Adds the names of the test functions in all Rust files below `directory`.
fn collect_tests(directory: &Path, tests: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).expect("directories are readable") {
        let path = entry.expect("directories are readable").path();
        if path.is_dir() {
            collect_tests(&path, tests);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).expect("sources are readable");
            let lines: Vec<&str> = source.lines().map(str::trim).collect();
            tests.extend((0..lines.len()).filter_map(|i| test_name(lines[i], &lines[..i])).map(str::to_owned));
        }
    }
}

/// The name of the function that `line` declares, if the lines before it give it a test attribute.
fn test_name<'a>(line: &'a str, lines_before: &[&str]) -> Option<&'a str> {
    let (name, _) = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ")?.split_once('(')?;
    let mut attributes = lines_before.iter().rev().take_while(|line| line.starts_with('#'));
    attributes.any(|line| line.starts_with("#[test]") || line.starts_with("#[tokio::test")).then_some(name)
}
