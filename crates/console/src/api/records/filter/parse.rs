//! The syntax of filters.
//!
//! ```text
//! any       = all {("or" | "||") all}
//! all       = term {("and" | "&&") term}
//! term      = ("not" | "!") term | "(" any ")" | field test
//! field     = ("key" | "value" | "headers" step) {step}
//! step      = "." name | "[" (index | "*" | quoted) "]"
//! test      = "exists" | "contains" literal | operator literal
//! ```

use std::cmp::Ordering;

use super::{Decimal, Filter, Literal, Operator, Part, Search, Step, Test};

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

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    elements: usize,
}

/// An error is a message for the user.
pub fn parse(text: &str) -> Result<Filter, String> {
    let mut parser = Parser { text, rest: text, elements: 0 };
    let filter = parser.any()?;
    if parser.rest.trim().is_empty() { Ok(filter) } else { Err(parser.expected("\"and\" or \"or\"")) }
}

impl<'a> Parser<'a> {
    fn any(&mut self) -> Result<Filter, String> {
        let mut filters = vec![self.all()?];
        while self.keyword("or") || self.symbol("||") {
            filters.push(self.all()?);
        }
        Ok(Filter::Any(filters))
    }

    fn all(&mut self) -> Result<Filter, String> {
        let mut filters = vec![self.term()?];
        while self.keyword("and") || self.symbol("&&") {
            filters.push(self.term()?);
        }
        Ok(Filter::All(filters))
    }

    fn term(&mut self) -> Result<Filter, String> {
        self.count_element()?;
        if self.keyword("not") || self.symbol("!") {
            return Ok(Filter::Not(Box::new(self.term()?)));
        }
        if self.symbol("(") {
            let filter = self.any()?;
            return if self.symbol(")") { Ok(filter) } else { Err(self.expected("a closing parenthesis")) };
        }
        let part = self.part()?;
        let path = std::iter::from_fn(|| self.step().transpose()).collect::<Result<_, _>>()?;
        Ok(Filter::Condition { part, path, test: self.test()? })
    }

    fn part(&mut self) -> Result<Part, String> {
        if self.keyword("key") {
            Ok(Part::Key)
        } else if self.keyword("value") {
            Ok(Part::Value)
        } else if !self.keyword("headers") {
            Err(self.expected("a field such as value.status, key or headers.trace"))
        } else if let Some(Step::Member(name)) = self.step()? {
            Ok(Part::Header(name))
        } else {
            Err(self.expected("a header's name, as in headers.trace,"))
        }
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

    fn test(&mut self) -> Result<Test, String> {
        if self.keyword("exists") {
            return Ok(Test::Exists);
        }
        if self.keyword("contains") {
            let text = match self.quoted()? {
                Some(text) => text,
                None => self.word()?.to_owned(),
            };
            return Search::new(&text).map(Test::Contains).map_err(|error| error.to_string());
        }
        let Some((_, operator)) = OPERATORS.into_iter().find(|(symbol, _)| self.symbol(symbol)) else {
            return Err(self.expected("=, !=, <, <=, >, >=, \"contains\" or \"exists\""));
        };
        let literal = match self.quoted()? {
            Some(text) => Literal::Text(text),
            None => match self.word()? {
                "null" => Literal::Null,
                word => Decimal::parse(word).map_or_else(|| Literal::Text(word.to_owned()), Literal::Number),
            },
        };
        Ok(Test::Compare(operator, literal))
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

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || "_-@$".contains(character)
}
