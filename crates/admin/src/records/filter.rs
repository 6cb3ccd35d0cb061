//! The filter language, as in `status = failed and (value.items[*].price > 10 or headers.region = eu)`.
//!
//! A path from `key`, `value` or `headers` is followed exactly. Any other is a short path into the value, which also
//! passes through arrays and Avro unions. A condition on a missing field is false.
//!
//! A whole filter may also be one `PATH=TEXT` or `PATH~TEXT` whose text is taken verbatim, as in `title=War and Peace`.
//! After `~`, that is its only meaning, so `.~"id"` searches for the quotes too.

mod condition;
mod decimal;
mod parse;

use std::collections::BTreeSet;

use vltava_client::ConsumerRecord;
use vltava_schema::FieldFilter;
use vltava_schema::wire::Part;

use condition::{Condition, Root, Subject, Test};
use parse::{Expression, Parser};

/// A filter, and what it has seen of the records so far.
#[derive(Clone, Debug)]
pub struct Filter {
    /// Where short paths begin.
    part: Part,
    /// Or why the text can only be taken verbatim.
    expression: Result<Expression, String>,
    conditions: Vec<Condition>,
    verbatim: Option<FieldFilter>,
    /// The indexes of the conditions whose field no record has had. `None` before the first record.
    missing: Option<Vec<usize>>,
    has_verbatim_field: bool,
    has_verbatim_match: bool,
    /// A lone `~` has rejected a record that has the text without its quotes or outer spaces.
    has_near_match: bool,
}

impl Filter {
    /// A filter of whole records. An error is a message for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::new(text, None)
    }

    /// A filter of the key or the value. If that has a field `key`, `value` or `headers`, the name means this field.
    pub fn parse_within(text: &str, part: Part) -> Result<Self, String> {
        Self::new(text, Some(part))
    }

    fn new(text: &str, within: Option<Part>) -> Result<Self, String> {
        let mut parser = Parser::new(text, within);
        let expression = parser.expression();
        let verbatim = text.parse::<FieldFilter>().ok().filter(|_| within.is_some() || !parser.has_exact_path);
        let conditions = match &expression {
            Ok(_) => parser.conditions,
            Err(_) if verbatim.is_some() => Vec::new(),
            Err(error) => return Err(error.clone()),
        };
        let part = within.unwrap_or(Part::Value);
        Ok(Self {
            part,
            expression,
            conditions,
            verbatim,
            missing: None,
            has_verbatim_field: false,
            has_verbatim_match: false,
            has_near_match: false,
        })
    }

    /// Whether [`Filter::matches`] needs this part decoded.
    #[must_use]
    pub fn reads(&self, part: Part) -> bool {
        self.part == part
            || self.conditions.iter().any(|condition| matches!(condition.root, Root::Part(root) if root == part))
    }

    pub fn matches(&mut self, record: &ConsumerRecord) -> bool {
        let subject = Subject::new(record, self.part);
        let missing = self.missing.get_or_insert_with(|| (0..self.conditions.len()).collect());
        missing.retain(|index| !self.conditions[*index].has_field(&subject));
        let verbatim = self.verbatim.as_ref().and_then(|verbatim| Some((verbatim, subject.json()?)));
        let verbatim = verbatim.filter(|(verbatim, json)| verbatim.has_path(json));
        self.has_verbatim_field |= verbatim.is_some();
        if verbatim.is_some_and(|(verbatim, json)| verbatim.matches(json)) {
            self.has_verbatim_match = true;
            return true;
        }
        let holds = self.expression.as_ref().is_ok_and(|expression| self.holds(expression, &subject));
        if verbatim.is_some() && matches!(self.conditions[..], [Condition { test: Test::Substring(_), .. }]) {
            self.has_near_match |= holds;
            return false;
        }
        holds
    }

    /// Signs of a mistake, which would otherwise look like a search without matches.
    #[must_use]
    pub fn warnings(&self) -> BTreeSet<String> {
        let Some(missing) = self.missing.as_ref().filter(|_| !self.has_verbatim_match) else { return BTreeSet::new() };
        let lacks = |name: &str| format!("no searched record has the field {name}");
        let mut warnings: BTreeSet<_> = missing.iter().map(|index| lacks(&self.conditions[*index].name)).collect();
        if let (Err(error), Some(verbatim)) = (&self.expression, &self.verbatim) {
            warnings.insert(format!("all that follows the first = or ~ was taken as one text, because {error}"));
            warnings.extend((!self.has_verbatim_field).then(|| lacks(verbatim.path())));
        }
        if self.has_near_match {
            warnings.insert("a lone ~ also searches for the quotes and spaces after it; leave them out".to_owned());
        }
        warnings
    }

    fn holds(&self, expression: &Expression, subject: &Subject<'_>) -> bool {
        match expression {
            Expression::Any(terms) => terms.iter().any(|term| self.holds(term, subject)),
            Expression::All(terms) => terms.iter().all(|term| self.holds(term, subject)),
            Expression::Not(term) => !self.holds(term, subject),
            Expression::Condition(index) => self.conditions[*index].holds(subject),
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::batch::RecordHeader;

    use super::super::selection::tests::record;
    use super::*;

    const ORDER: &str = r#" {"id": 9007199254740993, "ref": "18446744073709551617", "price": 0.10000000000000000001,
        "paid": true, "note": null, "m\u011bsto": "Plze\u0148", "a.b": 1, "at": "2026-01-31T12:00:00Z", "half": "\ud83d",
        "items": [{"sku": "A-1", "count": 2}, {"sku": "B-2", "count": 1e1}]}"#;

    fn check(value: Option<&str>, holding: &[&str], failing: &[&str]) {
        let header = |key: &'static str, value: Option<&'static str>| RecordHeader {
            key: key.into(),
            value: value.map(Into::into),
        };
        let headers = vec![header("trace-id", Some("a")), header("trace-id", Some("b")), header("empty", None)];
        let value = value.map(|value| value.to_owned().into());
        let record = ConsumerRecord { key: Some("42".into()), value, headers, ..record(0, 0, 0, "") };
        for (filters, expected) in [(holding, true), (failing, false)] {
            for filter in filters {
                for parsed in [Filter::parse(filter), Filter::parse_within(filter, Part::Value)] {
                    assert_eq!(parsed.unwrap().matches(&record), expected, "{filter}");
                }
            }
        }
    }

    #[test]
    fn numbers_are_compared_exactly() {
        check(
            Some(ORDER),
            &["value.id = 9007199254740993", "value.id>9007199254740992", "value.ref > 18446744073709551616"],
            &["value.id == 9007199254740992", "value.ref = 18446744073709551616", "value.price <= 0.1"],
        );
    }

    #[test]
    fn paths_reach_members_elements_keys_and_headers() {
        check(
            Some(ORDER),
            &[
                "value.město = “Plzeň”",
                r#"value["a.b"] === 1"#,
                "value.items[1].count = 10",
                "value.items[*].sku = 'B-2'",
                "value.items contains a-1",
                "value.at >= 2026-01-31",
                "value.paid = true",
                "value.half exists",
                r#"key = 42 and key = "42""#,
                "headers.trace-id = b and headers['empty'] = null",
            ],
            &["value.město = plzeň", "value.items[2] exists", "value.items.sku exists", "headers.other exists"],
        );
    }

    #[test]
    fn a_missing_field_fails_every_condition_and_null_only_differs() {
        check(
            Some(ORDER),
            &["value.note = null", "value.note != 1", "value.paid != null", "value.paid != 1", "not value.gone = 1"],
            &["value.gone != 1", "value.gone = null", "value.note < 1", "value.paid >= 1", "value.note = 'null'"],
        );
        check(None, &["value = null"], &["value.id = null", "value contains null"]);
        check(Some("{\"id\": 1"), &["value contains id"], &["value.id = 1", "value.id != 1"]);
        check(Some("\u{feff}{\"id\": 1}"), &["value.id = 1"], &[]);
    }

    #[test]
    fn and_binds_more_tightly_than_or() {
        check(
            None,
            &["key = 42 OR key = 1 AND key = 2", "!(key = 1||key = 2) && key != 3"],
            &["(key = 42 or key = 1) and key = 2", "not key = 1 and key = 2"],
        );
    }

    const BOOK: &str = r#"{"status": "failed", "total": 40, "title": "War and Peace", "etag": "\"x\"", "zip": "01",
        "price": "12.50", "u": {"long": 7}, "tags": ["a", "b"], "none": [], "items": [{"sku": "a=1"}, {"sku": "b"}],
        "p.Card": {"ok": true}, "first name": "O'Hara", "empty": "", "not": null, "sql": "x or y=2"}"#;

    #[test]
    fn short_paths_take_every_test() {
        let holding = r#"status="failed"; status='failed'; status=failed and total=40; status= failed; total>=40; u>6;
            u="7"; status!=ok; tags!=c; tags[*]!=a; items[*].sku!=b;
            none!=c; none exists; items[1].sku=b; items[*].sku="a=1"; title~and P;
            title~"and P" and total=40; not title~"Tolstoy"; .~"total"; etag~"x";
            title contains war; value.title ~ War; . contains TOTAL; $.total<41 && key=42; .["first name"] exists"#;
        let failing = r#"status="ok"; status=failed and total=4; total>40; tags!=a; u!=7; gone!=1; price="12.5";
            items[0].sku=b; value.title ~ war; not status=failed; .key=42; .~"fail"; title~'War' "#;
        let split = |list: &'static str| list.split(';').map(str::trim).collect::<Vec<_>>();
        check(Some(BOOK), &split(holding), &split(failing));
    }

    fn check_as_field_filter(filter: &str) {
        let expected = filter.parse::<FieldFilter>().unwrap().matches(&vltava_schema::Json::parse(BOOK).unwrap());
        assert_eq!(Filter::parse(filter).unwrap().matches(&record(0, 0, 0, BOOK)), expected, "{filter}");
    }

    #[test]
    fn one_path_and_a_text_select_what_a_field_filter_selects() {
        let paths = "status|total|title|zip|price|u|tags|none|items.sku|items.0.sku|p.Card.ok|first name|empty|not|sql|.|$.total|gone";
        let texts =
            "failed|fail|fail | fa|40|4e1|+40|War and Peace|war|1|01|12.5|7|a|b|a=1|true|O'Hara||null|\"total\":40";
        let quoted = [r#""total""#, r#""fail""#, r#""x""#, "'War'", r#""\u0057ar""#];
        for filter in paths.split('|').flat_map(|path| quoted.map(|text| format!("{path}~{text}"))) {
            check_as_field_filter(&filter);
        }
        for (path, text) in paths.split('|').flat_map(|path| texts.split('|').map(move |text| (path, text))) {
            for filter in ["=", "==", " = ", "~", " ~ "].map(|operator| format!("{path}{operator}{text}")) {
                check_as_field_filter(&filter);
            }
        }
        check(Some(BOOK), &[r#"etag="x""#, "sql=x or y=2"], &[]);
    }

    #[test]
    fn within_a_value_its_own_fields_come_first() {
        let record = ConsumerRecord { key: Some("outer".into()), ..record(0, 0, 0, r#"{"key": "inner", "value": 5}"#) };
        let filters = ["key=inner", "key=outer", "value>4", ".key=inner", "value.key=inner"];
        let within = filters.map(|text| Filter::parse_within(text, Part::Value).unwrap().matches(&record));
        assert_eq!(within, [true, false, true, true, true]);
        assert_eq!(filters.map(|text| Filter::parse(text).unwrap().matches(&record)), [false, true, false, true, true]);
    }

    #[test]
    fn a_likely_mistake_gives_a_warning() {
        let warnings = |text| {
            let mut filter = Filter::parse(text).unwrap();
            assert!(filter.warnings().is_empty());
            filter.matches(&record(0, 0, 0, BOOK));
            Vec::from_iter(filter.warnings()).concat()
        };
        assert_eq!(["status=ok", "title=War and Peace"].map(warnings), ["", ""]);
        assert_eq!(warnings("status=ok and value.totl > 1"), "no searched record has the field value.totl");
        assert!(warnings(r#"title~"War""#).starts_with("a lone ~ also searches for the quotes"));
        assert!(warnings("status=failed total=40").ends_with(r#"the filter needs "and" or "or" at character 15"#));
    }

    #[test]
    fn a_mistake_is_located() {
        for (filter, expected) in [
            ("= 1", "needs a field such as status, key or headers.trace at character 1"),
            ("value.ž", r#"needs =, !=, <, <=, >, >=, ~, "contains" or "exists" at its end"#),
            ("value.ž = New York", r#"needs "and" or "or" at character 15"#),
            ("value.a = value.b", "needs a number, null, or text in quotes at character 11"),
            ("value.a <> 1", "needs a number, null, or text in quotes at character 10"),
            ("value.a = 'x", "needs a string with a closing quote at character 11"),
            ("value[-1] exists", "needs an index, * or a name in quotes at character 7"),
            ("(key exists", "needs a closing parenthesis at its end"),
            (&"(".repeat(1000), "has more than 64 conditions, parentheses and path steps"),
        ] {
            assert_eq!(Filter::parse(filter).err().unwrap(), format!("the filter {expected}"));
        }
    }
}
