//! The character sets that have names. The Unicode tables are those of `regex_syntax`.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

pub(super) fn set_of(ranges: &[(char, char)]) -> ClassUnicode {
    ClassUnicode::new(ranges.iter().map(|(start, end)| ClassUnicodeRange::new(*start, *end)))
}

pub(super) fn negated_if(is_negated: bool, mut set: ClassUnicode) -> ClassUnicode {
    if is_negated {
        set.negate();
    }
    set
}

/// Java's `\d`, `\s`, `\w`, `\h` or `\v`.
pub(super) fn shorthand(letter: char, is_unicode: bool) -> ClassUnicode {
    let class = match (letter, is_unicode) {
        ('h', _) => r"[\t\p{Zs}\x{180e}]",
        ('v', _) => r"[\n-\r\x{85}\x{2028}\x{2029}]",
        ('d', false) => "[0-9]",
        ('s', false) => r"[\t-\r ]",
        ('w', false) => "[0-9A-Za-z_]",
        _ => &format!(r"\{letter}"),
    };
    parse(class).expect("a valid class")
}

/// An ASCII class by its POSIX name, such as `alpha`.
pub(super) fn posix(name: &str) -> Option<ClassUnicode> {
    regex_syntax::ast::ClassAsciiKind::from_name(name).and_then(|_| parse(&format!("[[:{name}:]]")))
}

/// A general category, a script or a binary property.
pub(super) fn unicode(name: &str) -> Option<ClassUnicode> {
    parse(&format!(r"\p{{{name}}}"))
}

/// What Java's `\p{name}` matches.
pub(super) fn java_property(name: &str, is_unicode: bool, ignore_case: bool) -> Option<ClassUnicode> {
    let (is_unicode, name) = name.strip_prefix("Is").map_or((is_unicode, name), |name| (true, name));
    let lower = name.to_ascii_lowercase();
    if !is_unicode && let Some(set) = posix(&lower) {
        return if ignore_case && matches!(&*lower, "lower" | "upper") { posix("alpha") } else { Some(set) };
    }
    let class = match lower.strip_prefix("java").unwrap_or(&lower) {
        "lu" | "ll" | "lt" if ignore_case => r"\p{LC}",
        "lower" | "upper" | "lowercase" | "uppercase" | "titlecase" if ignore_case => r"\p{Cased}",
        "titlecase" => r"\p{Lt}",
        "alnum" => r"[\p{Alphabetic}\p{Nd}]",
        "ld" | "letterordigit" => r"[\p{L}\p{Nd}]",
        "blank" => r"[\t\p{Zs}]",
        "graph" => r"[^\s\p{Cc}\p{Cn}]",
        "print" => r"[^\p{Zl}\p{Zp}\p{Cc}\p{Cn}]",
        "xdigit" | "hexdigit" | "hex_digit" => r"[\p{Nd}\p{Hex_Digit}]",
        "word" => r"\w",
        "spacechar" => r"\p{Z}",
        "whitespace" if name.starts_with("java") => r"[\t-\r\x1c-\x1f\p{Z}--[\xa0\x{2007}\x{202f}]]",
        "isocontrol" => r"\p{Cc}",
        "all" => r"\p{Any}",
        "l1" => r"[\x00-\xff]",
        "inbasiclatin" | "inbasic_latin" => r"\p{ASCII}",
        other => return unicode(other),
    };
    parse(class)
}

fn parse(class: &str) -> Option<ClassUnicode> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        // A class with one member is simplified to it.
        HirKind::Literal(literal) => {
            str::from_utf8(&literal.0).ok()?.chars().next().map(|only| set_of(&[(only, only)]))
        }
        _ => None,
    }
}
