//! The syntax of JAAS, as documented for `javax.security.auth.login.Configuration`.
//!
//! ```text
//! file    = { name "{" { entry } "}" ";" }
//! entry   = class flag { name "=" value } ";"
//! ```
//!
//! Names and values are words or quoted strings with Java's escapes. Comments are `// ...` and `/* ... */`.
//!
//! Java and Kafka read it with `java.io.StreamTokenizer`, whose leniency this parser shares: a single `/` begins a
//! comment too, a string ends with its line, and a comment ends with the text.

use std::collections::BTreeMap;

use crate::sasl::jaas::{JaasError, LoginModule};
use crate::sasl::settings::Lookup;

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

pub(super) fn sections(text: &str, properties: Lookup<'_>) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    let mut parser = Parser::new(text, Some(properties));
    let mut sections = BTreeMap::new();
    while !parser.is_at_end()? {
        let name = parser.text()?.ok_or(parser.error("expected the name of a section, such as KafkaServer"))?;
        if sections.contains_key(&name) {
            return Err(parser.error("an earlier section has the same name"));
        }
        parser.expect('{', "expected '{' after the name of the section")?;
        let mut modules = Vec::new();
        while !parser.accept('}')? {
            modules.push(parser.module("expected the class of a login module, or '}'")?);
        }
        parser.accept(';')?;
        sections.insert(name, modules);
    }
    // Java treats a section without entries as absent.
    sections.retain(|_, modules| !modules.is_empty());
    Ok(sections)
}

pub(super) fn single_module(text: &str) -> Result<LoginModule, JaasError> {
    let mut parser = Parser::new(text, None);
    let module = parser.module("expected the class of a login module")?;
    if !parser.is_at_end()? {
        return Err(parser.error("expected nothing after the ';' of the first login module"));
    }
    Ok(module)
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    /// Java expands `${name}` in files only.
    properties: Option<Lookup<'a>>,
    /// The first string or comment that was not closed. It is the likely cause of any later error.
    unclosed: Option<JaasError>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, properties: Option<Lookup<'a>>) -> Self {
        Self { rest: text, line: 1, properties, unclosed: None }
    }

    fn module(&mut self, without_class: &'static str) -> Result<LoginModule, JaasError> {
        let class = self.text()?.ok_or(self.error(without_class))?;
        let line = self.line;
        let flag = self.text()?.unwrap_or_default();
        if !CONTROL_FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
            return Err(self.error("expected required, requisite, sufficient or optional after the class"));
        }
        let mut options = BTreeMap::new();
        loop {
            let last_line = self.line;
            if self.accept(';')? {
                return Ok(LoginModule { class, options, line });
            }
            let unterminated =
                "expected ';' or another option; a value with special characters must be in straight double quotes";
            let name = self.text()?.ok_or(self.error_on(last_line, unterminated))?;
            self.expect('=', "expected '=' after the name of an option; is a ';' or a quote missing before it?")?;
            let value = self.text()?.ok_or(self.error("expected a value in straight double quotes after '='"))?;
            options.insert(name, self.expand(value)?);
        }
    }

    fn expand(&self, value: String) -> Result<String, JaasError> {
        let Some(properties) = self.properties else { return Ok(value) };
        let mut expanded = String::new();
        let mut rest = value.as_str();
        while let Some((before, after)) = rest.split_once("${")
            && let Some((name, after)) = after.split_once('}')
        {
            let property = match name {
                "/" => Some("/".to_owned()),
                // Java leaves `${{name}}` as it is.
                _ if name.starts_with('{') => Some(format!("${{{name}}}")),
                _ => properties(name),
            };
            expanded += before;
            expanded += &property.ok_or(self.error("a value refers to a ${property} that no -D option defines"))?;
            rest = after;
        }
        Ok(expanded + rest)
    }

    /// A word or a quoted string, if one comes next.
    fn text(&mut self) -> Result<Option<String>, JaasError> {
        self.skip_blanks()?;
        if let Some(quote) = self.take_if(|next| matches!(next, '"' | '\'')) {
            return Ok(Some(self.quoted(quote)));
        }
        let is_file = self.properties.is_some();
        let in_word = |next: char| match next {
            ';' | '=' | '/' | '"' | '\'' => false,
            _ if is_blank(next) => false,
            _ => !is_file || !next.is_ascii() || next.is_alphanumeric() || matches!(next, '.' | '-' | '_' | '$' | '*'),
        };
        let word: String = std::iter::from_fn(|| self.take_if(in_word)).collect();
        Ok((!word.is_empty()).then_some(word))
    }

    fn quoted(&mut self, quote: char) -> String {
        let mut text = String::new();
        while let Some(next) = self.take_if(|next| !is_line_end(next)) {
            match next {
                '\\' => text.extend(self.escape()),
                next if next == quote => return text,
                next => text.push(next),
            }
        }
        self.unclosed = Some(self.error("a quoted value is not closed on its line"));
        text
    }

    /// The escapes of `java.io.StreamTokenizer`.
    fn escape(&mut self) -> Option<char> {
        Some(match self.take_if(|_| true)? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let more = std::iter::from_fn(|| self.take_if(|next| next.is_digit(8)));
                let digits = std::iter::once(first).chain(more.take(if first <= '3' { 2 } else { 1 }));
                char::from(u8::from_str_radix(&digits.collect::<String>(), 8).ok()?)
            }
            other => other,
        })
    }

    fn expect(&mut self, symbol: char, otherwise: &'static str) -> Result<(), JaasError> {
        let last_line = self.line;
        if self.accept(symbol)? { Ok(()) } else { Err(self.error_on(last_line, otherwise)) }
    }

    fn accept(&mut self, symbol: char) -> Result<bool, JaasError> {
        self.skip_blanks()?;
        Ok(self.take_if(|next| next == symbol).is_some())
    }

    fn is_at_end(&mut self) -> Result<bool, JaasError> {
        self.skip_blanks()?;
        Ok(self.rest.is_empty())
    }

    fn skip_blanks(&mut self) -> Result<(), JaasError> {
        loop {
            if let Some(comment) = self.rest.strip_prefix("/*") {
                let after = comment.split_once("*/").map(|(_, after)| after);
                if after.is_none() {
                    self.unclosed = Some(self.error("a comment is not closed"));
                }
                while self.rest.len() > after.map_or(0, str::len) {
                    self.take_if(|_| true);
                }
            } else if self.rest.starts_with('/') {
                while self.take_if(|next| !is_line_end(next)).is_some() {}
            } else if self.rest.starts_with('#') && self.properties.is_some() {
                return Err(self.error("'#' is not allowed outside quotes; a comment begins with //"));
            } else if self.take_if(is_blank).is_none() {
                return Ok(());
            }
        }
    }

    fn take_if(&mut self, wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|next| wanted(*next))?;
        self.rest = &self.rest[next.len_utf8()..];
        if next == '\n' || next == '\r' && !self.rest.starts_with('\n') {
            self.line += 1;
        }
        Some(next)
    }

    fn error(&self, problem: &'static str) -> JaasError {
        self.error_on(self.line, problem)
    }

    fn error_on(&self, line: usize, problem: &'static str) -> JaasError {
        self.unclosed.unwrap_or(JaasError { line, problem })
    }
}

fn is_blank(character: char) -> bool {
    character <= ' ' || character.is_whitespace() || character == '\u{feff}'
}

fn is_line_end(character: char) -> bool {
    matches!(character, '\n' | '\r')
}
