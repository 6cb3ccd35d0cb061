//! Debezium's signals for incremental snapshots.

use serde::{Deserialize, Serialize};
use vltava_pattern::Pattern;

/// The offset holds signals until they are carried out.
const MAX_DATA_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signal {
    #[serde(rename = "type")]
    pub(crate) action: Action,
    #[serde(default)]
    pub(crate) data: Arguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    #[serde(rename = "execute-snapshot")]
    Execute,
    #[serde(rename = "stop-snapshot")]
    Stop,
    #[serde(rename = "pause-snapshot")]
    Pause,
    #[serde(rename = "resume-snapshot")]
    Resume,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Arguments {
    /// Names or patterns of tables.
    pub(crate) data_collections: Vec<String>,
    pub(crate) additional_conditions: Vec<Condition>,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Condition {
    pub(crate) data_collection: String,
    /// An SQL expression.
    pub(crate) filter: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SignalError {
    #[error("its type {0} is not supported")]
    UnknownType(String),
    #[error("its data is invalid: {0}")]
    InvalidData(String),
    #[error("its data exceeds {MAX_DATA_BYTES} bytes")]
    TooLarge,
    #[error("only snapshots of the type incremental are supported")]
    NotIncremental,
    #[error("its data-collections name no table")]
    NoTables,
    #[error("a filter must be one expression, without a semicolon")]
    SeveralStatements,
}

/// Matches a table's `schema.table`.
pub(crate) struct Selector {
    name: String,
    pattern: Option<Pattern>,
}

impl Signal {
    /// Reads the columns `type` and `data` of a signal table. `None` for the markers that Debezium itself writes there.
    pub(crate) fn parse(kind: &str, data: &str) -> Result<Option<Self>, SignalError> {
        if kind.starts_with("snapshot-window-") {
            return Ok(None);
        }
        let action = Action::deserialize(serde_json::Value::from(kind));
        let action = action.map_err(|_| SignalError::UnknownType(kind.to_owned()))?;
        if data.len() > MAX_DATA_BYTES {
            return Err(SignalError::TooLarge);
        }
        let data = if data.trim().is_empty() { Ok(Arguments::default()) } else { vltava_json::from_str(data) };
        let signal = Self { action, data: data.map_err(|error| SignalError::InvalidData(error.to_string()))? };
        signal.check().map(|()| Some(signal))
    }

    pub(crate) fn execute(table: String, filter: Option<String>) -> Self {
        let conditions = filter.map(|filter| Condition { data_collection: table.clone(), filter });
        let data =
            Arguments { data_collections: vec![table], additional_conditions: Vec::from_iter(conditions), kind: None };
        Self { action: Action::Execute, data }
    }

    pub(crate) fn check(&self) -> Result<(), SignalError> {
        let Arguments { data_collections, additional_conditions, kind } = &self.data;
        if kind.as_ref().is_some_and(|kind| !kind.eq_ignore_ascii_case("incremental")) {
            return Err(SignalError::NotIncremental);
        }
        if self.action == Action::Execute && data_collections.is_empty() {
            return Err(SignalError::NoTables);
        }
        if additional_conditions.iter().any(|condition| condition.filter.contains(';')) {
            return Err(SignalError::SeveralStatements);
        }
        Ok(())
    }

    /// The condition for the rows of a table.
    pub(crate) fn filter(&self, table: &str) -> Option<String> {
        let mut conditions = self.data.additional_conditions.iter();
        conditions.find(|it| Selector::new(&it.data_collection).matches(table)).map(|it| it.filter.clone())
    }
}

impl Selector {
    /// `text` is a name, whose parts may be quoted, or a pattern.
    pub(crate) fn new(text: &str) -> Self {
        Self { name: text.trim().replace('"', ""), pattern: Pattern::new(&format!("(?i){}", text.trim())).ok() }
    }

    pub(crate) fn matches(&self, table: &str) -> bool {
        self.name == table || self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(table))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_that_cannot_be_carried_out_is_refused() {
        let refusal = |kind, data| Signal::parse(kind, data).unwrap_err();
        assert!(matches!(refusal("custom", ""), SignalError::UnknownType(_)));
        assert!(matches!(refusal("execute-snapshot", "{"), SignalError::InvalidData(_)));
        assert!(matches!(refusal("execute-snapshot", "{}"), SignalError::NoTables));
        let blocking = r#"{"data-collections": ["a"], "type": "BLOCKING"}"#;
        assert!(matches!(refusal("execute-snapshot", blocking), SignalError::NotIncremental));
        let two = r#"{"data-collections": ["a"], "additional-conditions": [{"data-collection": "a", "filter": ";"}]}"#;
        assert!(matches!(refusal("execute-snapshot", two), SignalError::SeveralStatements));
    }

    #[test]
    fn a_table_is_selected_by_its_quoted_name_or_a_pattern() {
        let selects = |text| Selector::new(text).matches("public.My(Table");
        assert_eq!([r#""public"."My(Table""#, "PUBLIC.my.*", "public.My"].map(selects), [true, true, false]);
    }
}
