//! Parses a pattern's alternatives, groups and quantifiers, and prints it for Rust's engines.
//!
//! The output uses no flag and no named class: every character set is printed as explicit ranges. So it means the same
//! to both engines, whatever their own `\w`, `.` and case folding mean.

mod classes;
mod escapes;
mod named_sets;

use std::fmt::Write as _;

use regex_syntax::hir::ClassUnicode;

use crate::PatternError;
use escapes::Escape;
use named_sets::set_of;

/// Bounds the recursion over groups and classes.
const MAX_DEPTH: usize = 100;
/// One Unicode class prints as up to 12 KiB.
const MAX_TRANSLATED_BYTES: usize = 4 * 1024 * 1024;
const MAX_RE2_REPETITIONS: u32 = 1000;

type Result<T> = std::result::Result<T, PatternError>;

/// The dialect to read, and the engine to print for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// For `fancy_regex`, which cannot mix group names with numbered backreferences.
    Java,
    /// Makes each set an atomic group. `fancy_regex` then counts its repetitions, instead of compiling a copy for each.
    JavaCounted,
    /// For `regex`, with group names.
    JavaLinear,
    Re2,
    /// Leaves all characters but ASCII out of every set.
    Re2Ascii,
}

pub struct Translation {
    pub text: String,
    /// The name of each capturing group, from group 1.
    pub groups: Vec<Option<String>>,
    /// The largest product of the minimums of nested quantifiers.
    pub repetitions: u32,
}

impl Translation {
    /// Whether the text has look-around, an atomic group or a backreference. Literal characters are always escaped.
    pub fn backtracks(&self) -> bool {
        ["(?=", "(?!", "(?<=", "(?<!", "(?>"].iter().any(|opening| self.text.contains(opening))
            || self.text.as_bytes().windows(2).any(|pair| matches!(pair, [b'\\', b'1'..=b'9']))
    }

    /// The text that matches whole strings only.
    pub fn anchored(&self) -> String {
        format!(r"\A(?:{})\z", self.text)
    }
}

pub fn translate(pattern: &str, target: Target) -> Result<Translation> {
    let pattern = expand_quotes(pattern);
    let flags = Flags::default();
    let mut parser =
        Parser { rest: &pattern, target, flags, depth: 0, output: String::new(), groups: Vec::new(), repetitions: 1 };
    parser.alternatives()?;
    if !parser.rest.is_empty() {
        return fail("unmatched closing ')'");
    }
    Ok(Translation { text: parser.output, groups: parser.groups, repetitions: parser.repetitions })
}

struct Parser<'a> {
    rest: &'a str,
    target: Target,
    flags: Flags,
    depth: usize,
    output: String,
    groups: Vec<Option<String>>,
    repetitions: u32,
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignore_case: bool,
    multiline: bool,
    dot_all: bool,
    unix_lines: bool,
    unicode_case: bool,
    unicode_classes: bool,
    comments: bool,
}

/// Whether a part of a pattern can consume a character. `fancy_regex` cannot repeat one that does not.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Width {
    Zero,
    Some,
}

impl Parser<'_> {
    /// Reads up to a closing parenthesis or the end.
    fn alternatives(&mut self) -> Result<Width> {
        let mut width = Width::Zero;
        while self.peek().is_some_and(|next| next != ')') {
            let start = self.output.len();
            let preceding = std::mem::replace(&mut self.repetitions, 1);
            if self.eat("|") {
                self.output.push('|');
            } else if let Some(atom) = self.atom()? {
                self.quantifier(start, atom)?;
                width = width.max(atom);
            }
            self.repetitions = self.repetitions.max(preceding);
            if self.output.len() > MAX_TRANSLATED_BYTES {
                return fail("the pattern is too large");
            }
        }
        Ok(width)
    }

    /// Prints one unit that a quantifier may follow. A group that only sets flags is none.
    fn atom(&mut self) -> Result<Option<Width>> {
        if self.rest.starts_with('{') && !self.is_re2() {
            // Java repeats the empty string here.
            return Ok(Some(Width::Zero));
        }
        if self.bounds()?.is_some() {
            return fail("a repetition operator has nothing to repeat");
        }
        let set = match self.next().expect("the caller saw a character") {
            '(' => return self.nested(Self::group),
            '[' => self.nested(Self::class)?,
            '^' => return Ok(self.print(if self.flags.multiline { "(?m:^)" } else { r"\A" }, Width::Zero)),
            '$' => return Ok(self.print(if self.flags.multiline { "(?m:$)" } else { r"\z" }, Width::Zero)),
            '.' => self.dot(),
            '\\' => match self.escape()? {
                Escape::Character(character) => self.with_other_cases(character, character),
                Escape::Set(set) => set,
                Escape::Other(text, width) => return Ok(self.print(&text, width)),
            },
            character => self.with_other_cases(character, character),
        };
        self.print_set(set);
        Ok(Some(Width::Some))
    }

    fn group(&mut self) -> Result<Option<Width>> {
        let outer_flags = self.flags;
        let look_around = ["?=", "?!", "?<=", "?<!"].into_iter().find(|opening| !self.is_re2() && self.eat(opening));
        self.output.push('(');
        if let Some(opening) = look_around {
            self.output.push_str(opening);
        } else if !self.is_re2() && self.eat("?>") {
            self.output.push_str("?>");
        } else if self.eat("?<") || self.eat("?P<") {
            let name = self.group_name()?;
            if self.groups.iter().flatten().any(|other| *other == name) {
                return fail(format!("the group name {name} is used twice"));
            }
            if self.target == Target::JavaLinear {
                self.output.extend(["?<", &name, ">"]);
            }
            self.groups.push(Some(name));
        } else if self.eat("?") {
            if self.read_flags()? == ')' {
                self.output.pop();
                return Ok(None);
            }
            self.output.push_str("?:");
        } else {
            self.groups.push(None);
        }
        let width = self.alternatives()?;
        if !self.eat(")") {
            return fail("unclosed group");
        }
        self.flags = outer_flags;
        Ok(self.print(")", if look_around.is_some() { Width::Zero } else { width }))
    }

    /// Reads a name and the `>` after it.
    fn group_name(&mut self) -> Result<String> {
        let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let Some((name, rest)) = self.rest.split_once('>').filter(|(name, _)| is_name(name)) else {
            return fail("invalid group name");
        };
        self.rest = rest;
        Ok(name.to_owned())
    }

    /// Applies flags such as `i-s`, and returns the `:` or `)` after them.
    fn read_flags(&mut self) -> Result<char> {
        let mut value = true;
        loop {
            match (self.next(), self.is_re2()) {
                (Some(end @ (':' | ')')), _) => return Ok(end),
                (Some('-'), _) if value => value = false,
                (Some('i'), _) => self.flags.ignore_case = value,
                (Some('m'), _) => self.flags.multiline = value,
                (Some('s'), _) => self.flags.dot_all = value,
                // RE2's "ungreedy" does not change which whole strings match.
                (Some('U'), true) => {}
                (Some('U'), false) => (self.flags.unicode_classes, self.flags.unicode_case) = (value, value),
                (Some('u'), false) => self.flags.unicode_case = value,
                (Some('d'), false) => self.flags.unix_lines = value,
                (Some('x'), false) => self.flags.comments = value,
                _ => return fail("unknown flag or kind of group"),
            }
        }
    }

    /// Applies a quantifier, if one follows, to the output from `start`.
    fn quantifier(&mut self, start: usize, width: Width) -> Result<()> {
        let Some((min, max)) = self.bounds()? else { return Ok(()) };
        self.repetitions = self.repetitions.saturating_mul(min.max(1));
        let is_lazy = self.eat("?");
        let is_possessive = !is_lazy && !self.is_re2() && self.eat("+");
        if width == Width::Some {
            let max = max.map(|max| max.to_string()).unwrap_or_default();
            self.output.extend([format!("{{{min},{max}}}").as_str(), if is_lazy { "?" } else { "" }]);
        } else if min == 0 {
            self.output.insert_str(start, "(?:");
            self.output.push_str("|)");
        }
        if is_possessive {
            self.output.insert_str(start, "(?>");
            self.output.push(')');
        }
        Ok(())
    }

    /// Reads `?`, `*`, `+` or `{min,max}`, if one follows.
    fn bounds(&mut self) -> Result<Option<(u32, Option<u32>)>> {
        for (operator, bounds) in [("?", (0, Some(1))), ("*", (0, None)), ("+", (1, None))] {
            if self.eat(operator) {
                return Ok(Some(bounds));
            }
        }
        let Some(inside) = self.rest.strip_prefix('{') else { return Ok(None) };
        let (numbers, rest) = inside.split_at(inside.bytes().take_while(|b| b.is_ascii_digit() || *b == b',').count());
        let (min, max) = numbers.split_once(',').unwrap_or((numbers, numbers));
        let has_leading_zero = [min, max].iter().any(|number| number.len() > 1 && number.starts_with('0'));
        if !rest.starts_with('}') || min.is_empty() || max.contains(',') || (self.is_re2() && has_leading_zero) {
            // RE2 takes such a brace literally.
            return if self.is_re2() { Ok(None) } else { fail("illegal repetition") };
        }
        self.rest = &rest[1..];
        let limit = if self.is_re2() { MAX_RE2_REPETITIONS } else { i32::MAX.unsigned_abs() };
        let count = |digits: &str| digits.parse().ok().filter(|count| *count <= limit);
        match (count(min), count(max)) {
            (Some(min), None) if max.is_empty() => Ok(Some((min, None))),
            (Some(min), Some(max)) if min <= max => Ok(Some((min, Some(max)))),
            _ => fail("invalid repeat count"),
        }
    }

    fn dot(&self) -> ClassUnicode {
        let mut set = match self.flags {
            Flags { dot_all: true, .. } => ClassUnicode::empty(),
            Flags { unix_lines, .. } if unix_lines || self.is_re2() => set_of(&[('\n', '\n')]),
            _ => set_of(&[('\n', '\n'), ('\r', '\r'), ('\u{85}', '\u{85}'), ('\u{2028}', '\u{2029}')]),
        };
        set.negate();
        set
    }

    fn print(&mut self, text: &str, width: Width) -> Option<Width> {
        self.output.push_str(text);
        Some(width)
    }

    fn print_set(&mut self, mut set: ClassUnicode) {
        if self.target == Target::Re2Ascii {
            set.intersect(&set_of(&[('\0', '\x7f')]));
        }
        let printed = match set.ranges() {
            [] => self.output.write_str(r"[^\x{0}-\x{10ffff}]"),
            [only] if only.len() == 1 => write!(self.output, r"\x{{{:x}}}", u32::from(only.start())),
            ranges => {
                let (open, close) = if self.target == Target::JavaCounted { ("(?>[", "])") } else { ("[", "]") };
                self.output.push_str(open);
                let mut bounds = ranges.iter().map(|range| (u32::from(range.start()), u32::from(range.end())));
                bounds
                    .try_for_each(|(start, end)| write!(self.output, r"\x{{{start:x}}}-\x{{{end:x}}}"))
                    .and_then(|()| self.output.write_str(close))
            }
        };
        printed.expect("writing to a string cannot fail");
    }

    fn nested<T>(&mut self, parse: fn(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == MAX_DEPTH {
            return fail("the pattern is nested too deeply");
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn is_re2(&self) -> bool {
        matches!(self.target, Target::Re2 | Target::Re2Ascii)
    }

    /// The next character. With the flag `x`, this first skips blanks and comments.
    fn peek(&mut self) -> Option<char> {
        while self.flags.comments {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
            let Some(comment) = self.rest.strip_prefix('#') else { break };
            self.rest = comment.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
        }
        self.rest.chars().next()
    }

    fn eat(&mut self, expected: &str) -> bool {
        self.peek();
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    /// Takes the next character, even a blank.
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }
}

/// Rewrites the text between `\Q` and `\E` as one escape for each character.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            expanded.push(character);
        } else if let Some(quoted) = rest.as_str().strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.extend(literal.chars().map(|character| format!(r"\x{{{:x}}}", u32::from(character))));
            rest = after.chars();
        } else {
            expanded.push(character);
            expanded.extend(rest.next());
        }
    }
    expanded
}

fn fail<T>(reason: impl Into<String>) -> Result<T> {
    Err(PatternError::new(reason))
}
