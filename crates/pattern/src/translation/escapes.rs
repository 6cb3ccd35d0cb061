//! What follows a backslash.

use regex_syntax::hir::ClassUnicode;

use super::{Parser, Result, Width, fail, named_sets};

const LINE_BREAK: &str = r"(?:\r\n|[\x{a}-\x{d}\x{85}\x{2028}\x{2029}])";

pub(super) enum Escape {
    Character(char),
    Set(ClassUnicode),
    /// Translated text that cannot be part of a class.
    Other(String, Width),
}

impl Parser<'_> {
    pub(super) fn escape(&mut self) -> Result<Escape> {
        let Some(letter) = self.next() else { return fail("the pattern ends with a backslash") };
        let anchor = |text: &str| Ok(Escape::Other(text.to_owned(), Width::Zero));
        let code = match (letter, self.is_re2()) {
            ('d' | 'D' | 's' | 'S' | 'w' | 'W', _) | ('h' | 'H' | 'v' | 'V', false) => {
                return Ok(self.shorthand(letter));
            }
            ('p' | 'P', _) => return self.property(letter == 'P').map(Escape::Set),
            ('A', _) | ('G', false) => return anchor(r"\A"),
            ('z', _) | ('Z', false) => return anchor(r"\z"),
            ('b' | 'B', true) => return anchor(&format!(r"(?-u:\{letter})")),
            ('b' | 'B', false) => return anchor(&format!(r"\{letter}")),
            ('R', false) => return Ok(Escape::Other(LINE_BREAK.to_owned(), Width::Some)),
            ('1'..='9' | 'k', false) => return self.backreference(letter),
            ('a', _) => Some(0x07),
            ('t', _) => Some(0x09),
            ('n', _) => Some(0x0a),
            ('v', true) => Some(0x0b),
            ('f', _) => Some(0x0c),
            ('r', _) => Some(0x0d),
            ('e', false) => Some(0x1b),
            ('c', false) => self.next().map(|control| u32::from(control) ^ 0x40),
            ('0', false) => self.number(8, 1, if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 }),
            ('0'..='7', true) => {
                // A single digit other than 0 would be a backreference.
                let before = self.rest.len();
                let low = self.number(8, usize::from(letter != '0'), 2);
                low.zip(letter.to_digit(8)).map(|(low, high)| (high << (3 * (before - self.rest.len()))) + low)
            }
            ('x', _) if self.rest.starts_with('{') => {
                self.next();
                self.number(16, 1, 8).filter(|_| self.next() == Some('}'))
            }
            ('x', _) => self.number(16, 2, 2),
            ('u', false) => self.utf16(),
            _ => (!letter.is_ascii_alphanumeric()).then_some(letter.into()),
        };
        match code.and_then(char::from_u32) {
            Some(character) => Ok(Escape::Character(character)),
            None => fail(format!("invalid or unsupported escape sequence \\{letter}")),
        }
    }

    fn shorthand(&self, letter: char) -> Escape {
        let set = match letter.to_ascii_lowercase() {
            's' if self.is_re2() => named_sets::set_of(&[('\t', '\n'), ('\x0c', '\r'), (' ', ' ')]),
            lower => named_sets::shorthand(lower, self.flags.unicode_classes),
        };
        let set = if self.is_re2() { self.folded(set) } else { set };
        Escape::Set(named_sets::negated_if(letter.is_ascii_uppercase(), set))
    }

    /// Reads the `L` of `\pL`, or the `{name}` of `\p{name}`.
    fn property(&mut self, mut is_negated: bool) -> Result<ClassUnicode> {
        let braced = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let Some((mut name, rest)) = braced.or_else(|| self.rest.split_at_checked(1)) else {
            return fail("a character property has no name");
        };
        self.rest = rest;
        let set = if self.is_re2() {
            if let Some(positive) = name.strip_prefix('^') {
                (name, is_negated) = (positive, !is_negated);
            }
            named_sets::unicode(name).map(|set| self.folded(set))
        } else {
            named_sets::java_property(name, self.flags.unicode_classes, self.flags.ignore_case)
        };
        match set {
            Some(set) => Ok(named_sets::negated_if(is_negated, set)),
            None => fail(format!("unknown or unsupported character property {name}")),
        }
    }

    /// `\k<name>`, or a number. More digits belong to the number while such a group has been opened.
    fn backreference(&mut self, first: char) -> Result<Escape> {
        let index = if let Some(digit) = first.to_digit(10) {
            let mut index = digit as usize;
            while let Some(digit) = self.peek().and_then(|next| next.to_digit(10))
                && index * 10 + digit as usize <= self.groups.len()
            {
                index = index * 10 + digit as usize;
                self.next();
            }
            index
        } else {
            let name = if self.eat("<") { Some(self.group_name()?) } else { None };
            let position = self.groups.iter().position(|group| name.is_some() && *group == name);
            let Some(position) = position else { return fail("\\k does not name a group") };
            position + 1
        };
        let flag = if self.flags.ignore_case { "i" } else { "" };
        Ok(Escape::Other(format!(r"(?{flag}:\{index})"), Width::Some))
    }

    /// The digits of `\uXXXX`, and the second escape of a surrogate pair.
    fn utf16(&mut self) -> Option<u32> {
        let first = self.number(16, 4, 4)?;
        if !(0xd800..0xdc00).contains(&first) {
            return Some(first);
        }
        self.rest = self.rest.strip_prefix(r"\u")?;
        let second = self.number(16, 4, 4).filter(|second| (0xdc00..0xe000).contains(second))?;
        Some(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00))
    }

    fn number(&mut self, radix: u32, min_digits: usize, max_digits: usize) -> Option<u32> {
        let digits: Vec<u32> = self.rest.chars().take(max_digits).map_while(|digit| digit.to_digit(radix)).collect();
        self.rest = &self.rest[digits.len()..];
        (digits.len() >= min_digits).then(|| digits.iter().fold(0, |number, digit| number * radix + digit))
    }
}
