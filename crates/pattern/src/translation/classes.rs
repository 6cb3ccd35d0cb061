//! Character classes in brackets, and case folding.

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::escapes::Escape;
use super::named_sets::{self, set_of};
use super::{Parser, Result, Target, fail};

impl Parser<'_> {
    /// Reads a class after its `[`. Only Java has nested classes and `&&`; only RE2 has `[:alpha:]`.
    pub(super) fn class(&mut self) -> Result<ClassUnicode> {
        let is_negated = self.rest.starts_with('^') && self.eat("^");
        // The operands of `&&`. An empty one is skipped.
        let mut operands: Vec<Option<ClassUnicode>> = vec![None];
        let mut is_first = true;
        while std::mem::take(&mut is_first) || !self.eat("]") {
            if !self.is_re2() && self.eat("&&") {
                operands.push(None);
                continue;
            }
            let item = self.class_item()?;
            let operand = operands.last_mut().expect("there is always one");
            operand.get_or_insert_with(ClassUnicode::empty).union(&item);
        }
        let mut operands = operands.into_iter().flatten();
        let Some(mut set) = operands.next() else { return fail("empty character class") };
        operands.for_each(|operand| set.intersect(&operand));
        if is_negated {
            set.negate();
        }
        Ok(set)
    }

    /// A range, and with the flag `i` the other cases of its letters. Without the flag `u`, Java folds only ASCII.
    pub(super) fn with_other_cases(&self, start: char, end: char) -> ClassUnicode {
        self.folded(set_of(&[(start, end)]))
    }

    pub(super) fn folded(&self, mut set: ClassUnicode) -> ClassUnicode {
        if !self.flags.ignore_case {
            return set;
        }
        if self.flags.unicode_case || self.target == Target::Re2 {
            set.case_fold_simple();
            return set;
        }
        let mut letters = set_of(&[('A', 'Z'), ('a', 'z')]);
        letters.intersect(&set);
        let other_case = |letter: char| char::from(letter as u8 ^ 0x20);
        let others =
            letters.iter().map(|range| ClassUnicodeRange::new(other_case(range.start()), other_case(range.end())));
        set.union(&ClassUnicode::new(others));
        set
    }

    fn class_item(&mut self) -> Result<ClassUnicode> {
        if !self.is_re2() && self.eat("[") {
            return self.nested(Self::class);
        }
        if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
            self.rest = rest;
            let (is_negated, name) = name.strip_prefix('^').map_or((false, name), |name| (true, name));
            let Some(set) = named_sets::posix(name) else { return fail(format!("unknown class [:{name}:]")) };
            return Ok(named_sets::negated_if(is_negated, self.folded(set)));
        }
        let start = match self.class_member()? {
            Escape::Character(start) => start,
            // A hyphen after a set is a member, as in `[\w-.]`.
            Escape::Set(set) => return Ok(set),
            Escape::Other(..) => return fail("an anchor or a reference in a character class"),
        };
        self.peek();
        let ends_here = self.rest.starts_with("-]") || (!self.is_re2() && self.rest.starts_with("-["));
        if ends_here || !self.eat("-") {
            return Ok(self.with_other_cases(start, start));
        }
        match self.class_member()? {
            Escape::Character(end) if start <= end => Ok(self.with_other_cases(start, end)),
            _ => fail("illegal character range"),
        }
    }

    fn class_member(&mut self) -> Result<Escape> {
        self.peek();
        match self.next() {
            Some('\\') => self.escape(),
            Some(character) => Ok(Escape::Character(character)),
            None => fail("unclosed character class"),
        }
    }
}
