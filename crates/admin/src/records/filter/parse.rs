//! The syntax of filters.
//!
//! ```text
//! any       = all {("or" | "||") all}
//! all       = term {("and" | "&&") term}
//! term      = ("not" | "!") term | "(" any ")" | field test
//! field     = ("key" | "value" | "headers" step | name | ("." | "$.") [name]) {step}
//! step      = "." name | "[" (index | "*" | quoted) "]"
//! test      = "exists" | ("contains" | "~" | operator) literal
//! ```

use std::cmp::Ordering;

use vltava_schema::FieldFilter;
use vltava_schema::wire::Part;

use super::condition::{Condition, Literal, Operator, Root, Step, Test};
use super::decimal::Decimal;
use crate::records::search::Search;

/// Terms and steps together. This bounds the recursion and the work per record.
const MAX_ELEMENTS: usize = 64;

/// Each comes before its own prefixes.
const OPERATORS: [(&str, Operator); 9] = [
    ("===", Ordering::is_eq),
    ("==", Ordering::is_eq),
    ("=", Ordering::is_eq),
    ("!==", Ordering::is_ne),
    ("!=", Ordering::is_ne),
    ("<=", Ordering::is_le),
    ("<", Ordering::is_lt),
    (">=", Ordering::is_ge),
    (">", Ordering::is_gt),
];

#[derive(Clone, Debug)]
pub enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    /// An index into [`Parser::conditions`].
    Condition(usize),
}

pub struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    /// The part whose own fields come before `key`, `value` and `headers`.
    within: Option<Part>,
    elements: usize,
    pub conditions: Vec<Condition>,
    pub has_exact_path: bool,
}

impl<'a> Parser<'a> {
    pub const fn new(text: &'a str, within: Option<Part>) -> Self {
        Self { text, rest: text, within, elements: 0, conditions: Vec::new(), has_exact_path: false }
    }

    /// Reads the whole text. An error is a message for the user.
    pub fn expression(&mut self) -> Result<Expression, String> {
        let expression = self.any()?;
        if self.rest.trim().is_empty() { Ok(expression) } else { Err(self.expected("\"and\" or \"or\"")) }
    }

    fn any(&mut self) -> Result<Expression, String> {
        let mut terms = vec![self.all()?];
        while self.keyword("or") || self.symbol("||") {
            terms.push(self.all()?);
        }
        Ok(Expression::Any(terms))
    }

    fn all(&mut self) -> Result<Expression, String> {
        let mut terms = vec![self.term()?];
        while self.keyword("and") || self.symbol("&&") {
            terms.push(self.term()?);
        }
        Ok(Expression::All(terms))
    }

    fn term(&mut self) -> Result<Expression, String> {
        self.count_element()?;
        if self.keyword("not") || self.symbol("!") {
            return Ok(Expression::Not(Box::new(self.term()?)));
        }
        if self.symbol("(") {
            let filter = self.any()?;
            return if self.symbol(")") { Ok(filter) } else { Err(self.expected("a closing parenthesis")) };
        }
        let condition = self.condition()?;
        self.conditions.push(condition);
        Ok(Expression::Condition(self.conditions.len() - 1))
    }

    fn condition(&mut self) -> Result<Condition, String> {
        let start = self.rest;
        let has_dot = self.symbol("$.") || self.symbol(".");
        let first = if has_dot && !self.rest.starts_with(is_in_name) { "" } else { self.take_while(is_in_name) };
        if first.is_empty() && !has_dot {
            return Err(self.expected("a field such as status, key or headers.trace"));
        }
        let keyword = if has_dot { String::new() } else { first.to_ascii_lowercase() };
        let is_exact = ["key", "value", "headers"].contains(&keyword.as_str());
        self.has_exact_path |= is_exact;
        let mut steps = Vec::from_iter((!first.is_empty()).then(|| Step::Member(first.to_owned())));
        while let Some(step) = self.step()? {
            steps.push(step);
        }
        let (root, path) = match (keyword.as_str(), steps.as_slice()) {
            ("key", [_, path @ ..]) => (Root::Part(Part::Key), path),
            ("value", [_, path @ ..]) => (Root::Part(Part::Value), path),
            ("headers", [_, Step::Member(name), path @ ..]) => (Root::Header(name.clone()), path),
            ("headers", _) => return Err(self.expected("a header's name, as in headers.trace,")),
            (_, path) => (Root::Part(self.within.unwrap_or(Part::Value)), path),
        };
        let name = start[..start.len() - self.rest.len()].trim().to_owned();
        let (test, operand) = self.test()?;
        let short = (!is_exact || self.within.is_some())
            .then(|| FieldFilter::new(&dotted(&steps), &operand, matches!(test, Test::Substring(_))));
        Ok(Condition { name, root, path: path.to_vec(), test, short })
    }

    fn step(&mut self) -> Result<Option<Step>, String> {
        if self.symbol(".") {
            self.count_element()?;
            return match self.take_while(is_in_name) {
                "" => Err(self.expected("a name")),
                name => Ok(Some(Step::Member(name.to_owned()))),
            };
        }
        if !self.symbol("[") {
            return Ok(None);
        }
        self.count_element()?;
        let step = if self.symbol("*") {
            Step::Each
        } else if let Some(name) = self.quoted()? {
            Step::Member(name)
        } else {
            let index = self.take_while(|character| character.is_ascii_digit()).parse();
            Step::Index(index.map_err(|_| self.expected("an index, * or a name in quotes"))?)
        };
        if self.symbol("]") { Ok(Some(step)) } else { Err(self.expected("a closing bracket")) }
    }

    /// The test, and the text of its operand.
    fn test(&mut self) -> Result<(Test, String), String> {
        if self.keyword("exists") {
            return Ok((Test::Exists, String::new()));
        }
        if self.keyword("contains") {
            let (text, _) = self.operand()?;
            return Ok((Test::Contains(Search::new(&text).map_err(|error| error.to_string())?), text));
        }
        if self.symbol("~") {
            let (text, _) = self.operand()?;
            return Ok((Test::Substring(text.clone()), text));
        }
        let Some((_, operator)) = OPERATORS.into_iter().find(|(symbol, _)| self.symbol(symbol)) else {
            return Err(self.expected("=, !=, <, <=, >, >=, ~, \"contains\" or \"exists\""));
        };
        let (text, literal) = self.operand()?;
        Ok((Test::Compare(operator, literal), text))
    }

    fn operand(&mut self) -> Result<(String, Literal), String> {
        if let Some(text) = self.quoted()? {
            return Ok((text.clone(), Literal::Text(text)));
        }
        let word = self.word()?;
        let literal = match word {
            "null" => Literal::Null,
            _ => Decimal::parse(word).map_or_else(|| Literal::Text(word.to_owned()), Literal::Number),
        };
        Ok((word.to_owned(), literal))
    }

    /// A literal without quotes. What looks like a field or a misplaced operator is refused, not taken as text.
    fn word(&mut self) -> Result<&'a str, String> {
        let before = self.rest;
        let word = self.take_while(|character| !character.is_whitespace() && !"()[]{}&|<>=!\"'".contains(character));
        if word.is_empty() || ["key.", "value.", "headers."].iter().any(|field| word.starts_with(field)) {
            self.rest = before;
            return Err(self.expected("a number, null, or text in quotes"));
        }
        Ok(word)
    }

    /// Double quotes enclose a JSON string. Other quotes, such as those of a phone's keyboard, have no escapes.
    fn quoted(&mut self) -> Result<Option<String>, String> {
        self.rest = self.rest.trim_start();
        if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let Some(Ok(text)) = strings.next() else {
                return Err(self.expected("a string with a closing quote and only JSON's escapes"));
            };
            self.rest = &self.rest[strings.byte_offset()..];
            return Ok(Some(text));
        }
        for (opening, closing) in [("'", "'"), ("“", "”"), ("‘", "’")] {
            if let Some(rest) = self.rest.strip_prefix(opening) {
                let (text, rest) =
                    rest.split_once(closing).ok_or_else(|| self.expected("a string with a closing quote"))?;
                self.rest = rest;
                return Ok(Some(text.to_owned()));
            }
        }
        Ok(None)
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let before = self.rest;
        let is_next = self.take_while(is_in_name).eq_ignore_ascii_case(keyword);
        if !is_next {
            self.rest = before;
        }
        is_next
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let start = self.rest.trim_start();
        self.rest = start.trim_start_matches(belongs);
        &start[..start.len() - self.rest.len()]
    }

    fn count_element(&mut self) -> Result<(), String> {
        self.elements += 1;
        if self.elements > MAX_ELEMENTS {
            return Err(format!("the filter has more than {MAX_ELEMENTS} conditions, parentheses and path steps"));
        }
        Ok(())
    }

    fn expected(&self, what: &str) -> String {
        match self.rest.trim_start().len() {
            0 => format!("the filter needs {what} at its end"),
            left => {
                let position = self.text[..self.text.len() - left].chars().count() + 1;
                format!("the filter needs {what} at character {position}")
            }
        }
    }
}

/// A short path needs no step to pass through an array.
fn dotted(steps: &[Step]) -> String {
    let names = steps.iter().filter_map(|step| match step {
        Step::Member(name) => Some(name.clone()),
        Step::Index(index) => Some(index.to_string()),
        Step::Each => None,
    });
    names.collect::<Vec<_>>().join(".")
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || "_-@$".contains(character)
}
