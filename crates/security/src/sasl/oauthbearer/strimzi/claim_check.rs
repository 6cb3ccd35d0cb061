//! `oauth.custom.claim.check`: a subset of the filter expressions of Jayway's JsonPath.
//!
//! A test for a member of a list fails if the claim is no list. Only a claim's presence can be negated with `!`, so a
//! failed test never admits a token.

use serde_json::Value;
use vltava_pattern::Pattern;

use super::path::{ClaimPath, split_quoted};
use crate::sasl::oauthbearer::Claims;

const MAX_DEPTH: usize = 32;

pub(super) struct ClaimCheck(Expression);

#[derive(Debug, thiserror::Error)]
#[error("Vltava cannot enforce the check from {0:?} on; docs/operate/security/sasl.md lists the supported forms")]
pub(super) struct Unsupported(String);

enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Claim(ClaimPath, Test),
}

enum Test {
    Exists,
    IsMissing,
    IsAmong(Vec<Value>),
    IsNotAmong(Vec<Value>),
    HasAnyOf(Vec<Value>),
    Lacks(Value),
    /// A member of a list, or a part of a string.
    Contains(Value),
    Matches(Box<Pattern>),
}

impl ClaimCheck {
    pub fn parse(text: &str) -> Result<Self, Unsupported> {
        let mut parser = Parser { rest: text };
        match parser.any(0) {
            Some(expression) if parser.rest.trim().is_empty() => Ok(Self(expression)),
            _ => Err(Unsupported(parser.rest.trim().to_owned())),
        }
    }

    pub fn admits(&self, claims: &Claims) -> bool {
        self.0.holds(claims)
    }
}

impl Expression {
    fn holds(&self, claims: &Claims) -> bool {
        match self {
            Self::Any(parts) => parts.iter().any(|part| part.holds(claims)),
            Self::All(parts) => parts.iter().all(|part| part.holds(claims)),
            Self::Claim(path, test) => test.passes(path.find(claims)),
        }
    }
}

impl Test {
    fn passes(&self, claim: Option<&Value>) -> bool {
        let value = claim.unwrap_or(&Value::Null);
        match (self, value) {
            (Self::Exists, _) => claim.is_some(),
            (Self::IsMissing, _) => claim.is_none(),
            (Self::IsAmong(list), _) => includes(list, value),
            (Self::IsNotAmong(list), _) => !includes(list, value),
            (Self::HasAnyOf(wanted), Value::Array(list)) => wanted.iter().any(|one| includes(list, one)),
            (Self::Lacks(unwanted), Value::Array(list)) => !includes(list, unwanted),
            (Self::Contains(wanted), Value::Array(list)) => includes(list, wanted),
            (Self::Contains(Value::String(part)), Value::String(text)) => text.contains(part.as_str()),
            (Self::Matches(pattern), Value::String(text)) => pattern.try_match(text).unwrap_or(false),
            _ => false,
        }
    }
}

/// As in JsonPath, a number equals its text.
fn includes(list: &[Value], wanted: &Value) -> bool {
    list.iter().any(|member| match (member, wanted) {
        (Value::Number(left), Value::Number(right)) if left.is_f64() || right.is_f64() => {
            left.as_f64() == right.as_f64()
        }
        (Value::Number(number), Value::String(text)) | (Value::String(text), Value::Number(number)) => {
            number.to_string() == *text
        }
        _ => member == wanted,
    })
}

/// After a failure, `rest` begins where the text is not understood.
struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Option<Expression> {
        let mut parts = vec![self.all(depth)?];
        while self.take("||") {
            parts.push(self.all(depth)?);
        }
        Some(Expression::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Option<Expression> {
        let mut parts = vec![self.term(depth)?];
        while self.take("&&") {
            parts.push(self.term(depth)?);
        }
        Some(Expression::All(parts))
    }

    fn term(&mut self, depth: usize) -> Option<Expression> {
        if depth < MAX_DEPTH && self.take("(") {
            let inner = self.any(depth + 1)?;
            return self.take(")").then_some(inner);
        }
        if self.take("!") {
            return Some(Expression::Claim(self.path()?, Test::IsMissing));
        }
        if let Some(path) = self.path() {
            return Some(Expression::Claim(path, self.test()?));
        }
        let literal = self.literal()?;
        let test = if self.take("in") {
            Test::HasAnyOf(vec![literal])
        } else if self.take("nin") {
            Test::Lacks(literal)
        } else {
            return None;
        };
        Some(Expression::Claim(self.path()?, test))
    }

    /// What follows a path.
    fn test(&mut self) -> Option<Test> {
        Some(if self.take("==") {
            Test::IsAmong(vec![self.literal()?])
        } else if self.take("!=") {
            Test::IsNotAmong(vec![self.literal()?])
        } else if self.take("in") {
            Test::IsAmong(self.list()?)
        } else if self.take("nin") {
            Test::IsNotAmong(self.list()?)
        } else if self.take("anyof") {
            Test::HasAnyOf(self.list()?)
        } else if self.take("contains") {
            Test::Contains(self.literal()?)
        } else if self.take("=~") {
            Test::Matches(Box::new(self.pattern()?))
        } else {
            Test::Exists
        })
    }

    fn path(&mut self) -> Option<ClaimPath> {
        let (path, rest) = ClaimPath::split(self.rest.trim_start().strip_prefix('@')?)?;
        self.rest = rest;
        Some(path)
    }

    fn list(&mut self) -> Option<Vec<Value>> {
        if !self.take("[") {
            return None;
        }
        let mut list = vec![self.literal()?];
        while self.take(",") {
            list.push(self.literal()?);
        }
        self.take("]").then_some(list)
    }

    fn literal(&mut self) -> Option<Value> {
        let text = self.rest.trim_start();
        if let Some((content, rest)) = split_quoted(text) {
            self.rest = rest;
            return Some(content.into());
        }
        let rest = text.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '-');
        let value = match &text[..text.len() - rest.len()] {
            "true" => true.into(),
            "false" => false.into(),
            "null" => Value::Null,
            number => number.parse::<i64>().ok()?.into(),
        };
        self.rest = rest;
        Some(value)
    }

    /// `/pattern/`, with an optional `i`.
    fn pattern(&mut self) -> Option<Pattern> {
        let text = self.rest.trim_start().strip_prefix('/')?;
        let (end, _) = text.match_indices('/').find(|(at, _)| !text[..*at].ends_with('\\'))?;
        let source = &text[..end];
        let rest = &text[end + 1..];
        let (flags, rest) = rest.strip_prefix('i').map_or(("", rest), |rest| ("(?i)", rest));
        let pattern = Pattern::new(&format!("{flags}{source}")).ok()?;
        self.rest = rest;
        Some(pattern)
    }

    /// Skips `token` if it comes next, in any case.
    fn take(&mut self, token: &str) -> bool {
        match self.rest.trim_start().split_at_checked(token.len()) {
            Some((next, rest)) if next.eq_ignore_ascii_case(token) => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_check_admits_only_the_tokens_that_it_describes() {
        let claims = json!({
            "iss": "https://idp/realm", "roles": ["user", "ops"], "level": 9, "scope": "read write", "verified": true,
            "access": {"kafka-prod": {"roles": ["admin"]}}, "a.b": "dotted",
        });
        for (check, expected) in [
            ("'user' in @.roles", true),
            ("'use' in @.roles", false),
            ("'read' in @.scope", false),
            ("'user' in @.missing", false),
            ("\"admin\" in @.['access'].['kafka-prod']['roles']", true),
            ("'admin' nin @.access.kafka-prod.roles", false),
            ("'guest' nin @.roles", true),
            ("'guest' nin @.missing", false),
            ("@.level == 9 && @.verified == true && @['a.b'] == 'dotted'", true),
            ("@.level != '9'", false),
            ("@.missing != null", false),
            ("@.level in [1, 9] && @.level nin [2,3]", true),
            ("@.roles anyof ['guest', 'ops']", true),
            ("@.roles contains 'op'", false),
            ("@.roles CONTAINS 'ops' && @.scope contains 'write'", true),
            (r"@.iss =~ /^HTTPS:\/\/idp\/.+/i", true),
            ("@.iss =~ /idp/", false),
            ("@.level && !@.missing", true),
            ("@.level || @.missing && @.missing", true),
            ("(@.level || @.missing) && @.missing", false),
        ] {
            assert_eq!(ClaimCheck::parse(check).unwrap().admits(claims.as_object().unwrap()), expected, "{check}");
        }
    }

    #[test]
    fn other_forms_are_refused() {
        let deep = format!("{}@.a{}", "(".repeat(MAX_DEPTH + 1), ")".repeat(MAX_DEPTH + 1));
        for check in [
            "@.level > 3",
            "@.roles.length() == 2",
            "@..roles",
            "@.roles[0] == 'a'",
            "@.roles[*]",
            "!('a' in @.roles)",
            "!@.a == 'b'",
            "@.a == @.b",
            "@.a == 1.5",
            "@.a === 'b'",
            r"@.a == 'b\'c'",
            "@.a =~ /b/s",
            "@.a subsetof ['b']",
            "@.a &&",
            "(@.a",
            "@",
            &deep,
        ] {
            assert!(ClaimCheck::parse(check).is_err(), "{check}");
        }
    }
}
