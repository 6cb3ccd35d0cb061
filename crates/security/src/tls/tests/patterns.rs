//! The patterns of mapping rules, and their RE2 sibling. `java_peer` compares many more with Java.

use vltava_pattern::{Pattern, Re2Pattern, linear_regex};

const LIMIT: usize = 2 * 1024 * 1024;

#[test]
fn the_dialects_differ_where_kafkas_engines_do() {
    for (pattern, text, java, re2) in [
        (r"[\w-.]+", "a-b.c", Some(true), Some(true)),
        (r"\w", "ž", Some(false), Some(false)),
        (r"\Qa.b\E+", "a.bb", Some(true), Some(true)),
        (r"a|ab", "ab", Some(true), Some(true)),
        (r"(?!__).*", "__consumer_offsets", Some(false), None),
        (r"(.)\1", "aa", Some(true), None),
        (r"a*+a", "aa", Some(false), None),
        (r"[a-z&&[^b]]", "a", Some(true), Some(false)),
        (r"[[:alpha:]]", "b", Some(false), Some(true)),
        (r"\p{Alpha}", "b", Some(true), Some(true)),
        (r"a{,2}", "a{,2}", None, Some(true)),
        (r"(?i)ž", "Ž", Some(false), Some(true)),
        (r"a)(b", "ab", None, None),
        (r"*", "a", None, None),
    ] {
        assert_eq!(Pattern::new(pattern).ok().map(|pattern| pattern.is_match(text)), java, "{pattern}");
        assert_eq!(Re2Pattern::new(pattern, LIMIT).ok().map(|pattern| pattern.is_match(text)), re2, "{pattern}");
    }
}

#[test]
fn a_class_of_one_case_ignores_case_although_re2j_does_not() {
    for (pattern, text) in [(r"(?i)\p{Ll}", "B"), (r"(?i)\p{Lu}", "b")] {
        assert!(Re2Pattern::ascii(pattern, LIMIT).unwrap().is_match(text), "{pattern}");
    }
}

#[test]
fn replacements_have_javas_syntax() {
    let pattern = Pattern::new("(?<all>.*)").unwrap();
    let replacement = pattern.replacement(r"$1_${all}$10\$");
    assert_eq!(pattern.replace_first("a", &replacement).unwrap(), "a_aa0$");
    assert_eq!(pattern.replace_all("a", &replacement).unwrap(), "a_aa0$_0$");
    assert_eq!(replacement.unknown_group(), None);
    assert_eq!(pattern.replacement("$2").unknown_group(), Some("2"));
    assert_eq!(&linear_regex(r"(?<name>[\w-.]+)").unwrap().captures("a-b").unwrap()["name"], "a-b");
}

#[test]
fn size_depth_and_backtracking_are_limited() {
    for pattern in ["(".repeat(30_000), "[".repeat(30_000), r"\pL".repeat(10_000)] {
        assert!(Pattern::new(&pattern).is_err());
        assert!(Re2Pattern::new(&pattern, LIMIT).is_err());
    }
    assert!(Re2Pattern::ascii(r"\pL{1000}", LIMIT).is_ok());
    assert!(Re2Pattern::ascii("(a{1000}){1000}", LIMIT).is_err());
    assert!(Pattern::new(r"(a|aa)+\1(?=c)").unwrap().try_match(&"a".repeat(60)).is_err());
}
