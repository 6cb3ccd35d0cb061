//! Single message transforms (KIP-66), each applied to the records that its predicate selects (KIP-585).

mod fields;
mod insert_field;
mod predicate;
mod regex_router;

use anyhow::Context as _;

use crate::{Config, ConfigError, Data, JAVA_WORKERS, Kind, Record, Setting};
use fields::{ExtractField, ReplaceField, ValueToKey};
use insert_field::InsertField;
use predicate::Predicate;
use regex_router::RegexRouter;

const PACKAGE: &str = "org.apache.kafka.connect.transforms.";

const COMMON_SETTINGS: &[Setting] = &[
    Setting::required("type", Kind::String, "The class of the transform."),
    Setting::optional("predicate", Kind::String, "The alias of the predicate that selects the records."),
    Setting::with_default("negate", Kind::Boolean, "false", "Whether to select the other records instead."),
];

/// A connector's transforms, in order.
pub(crate) struct Transforms {
    steps: Vec<Step>,
}

struct Step {
    alias: String,
    /// The predicate, and the result that selects a record.
    condition: Option<(Predicate, bool)>,
    transform: Transform,
}

enum Transform {
    ExtractField(Part, ExtractField),
    ReplaceField(Part, ReplaceField),
    InsertField(Part, InsertField),
    ValueToKey(ValueToKey),
    RegexRouter(RegexRouter),
    Filter,
}

/// What a transform works on.
#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

impl Transforms {
    pub(crate) fn new(connector: &Config, is_source: bool) -> Result<Self, ConfigError> {
        for alias in connector.list("predicates") {
            Predicate::new(connector, &alias)?;
        }
        let steps = connector.list("transforms").into_iter().map(|alias| Step::new(connector, alias, is_source));
        Ok(Self { steps: steps.collect::<Result<_, _>>()? })
    }

    /// Returns false if the record is filtered out.
    pub(crate) fn apply(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        for step in &mut self.steps {
            if step.condition.as_ref().is_some_and(|(predicate, selects)| predicate.test(record) != *selects) {
                continue;
            }
            match &mut step.transform {
                Transform::ExtractField(part, transform) => transform.apply(part.of(record)),
                Transform::ReplaceField(part, transform) => transform.apply(part.of(record)),
                Transform::InsertField(part, transform) => transform.apply(record, *part),
                Transform::ValueToKey(transform) => transform.apply(record),
                Transform::RegexRouter(transform) => transform.apply(record).map_err(Into::into),
                Transform::Filter => return Ok(false),
            }
            .with_context(|| format!("transforms.{}", step.alias))?;
        }
        Ok(true)
    }
}

impl Step {
    fn new(connector: &Config, alias: String, is_source: bool) -> Result<Self, ConfigError> {
        let config = connector.section(&format!("transforms.{alias}.")).with_defaults(COMMON_SETTINGS)?;
        let with = |settings: &[Setting]| config.clone().declared(&[COMMON_SETTINGS, settings].concat(), &[]);
        let class = config.text("type")?.trim_start_matches(PACKAGE);
        let (class, part) = match class.split_once('$') {
            Some((class, "Key")) => (class, Some(Part::Key)),
            Some((class, "Value")) => (class, Some(Part::Value)),
            _ => (class, None),
        };
        let transform = match (class, part) {
            ("ExtractField", Some(part)) => {
                Transform::ExtractField(part, ExtractField::new(&with(ExtractField::SETTINGS)?)?)
            }
            ("ReplaceField", Some(part)) => {
                Transform::ReplaceField(part, ReplaceField::new(&with(ReplaceField::SETTINGS)?)?)
            }
            ("InsertField", Some(part)) => {
                Transform::InsertField(part, InsertField::new(&with(InsertField::SETTINGS)?, is_source)?)
            }
            ("ValueToKey", None) => Transform::ValueToKey(ValueToKey::new(&with(ValueToKey::SETTINGS)?)),
            ("RegexRouter", None) => Transform::RegexRouter(RegexRouter::new(&with(RegexRouter::SETTINGS)?)?),
            ("Filter", None) => with(&[]).map(|_| Transform::Filter)?,
            _ => {
                let available = "ExtractField, ReplaceField and InsertField (each with $Key or $Value), ValueToKey, RegexRouter and Filter";
                return Err(config.invalid("type", format!("the available transforms are {available}. {JAVA_WORKERS}")));
            }
        };
        let negate = config.flag("negate")?;
        let condition = match config.get("predicate") {
            Some(name) if connector.list("predicates").iter().any(|listed| listed == name) => {
                Some((Predicate::new(connector, name)?, !negate))
            }
            Some(_) => return Err(config.invalid("predicate", "it is not listed in predicates")),
            None if negate => return Err(config.invalid("negate", "the transform has no predicate")),
            None => None,
        };
        Ok(Self { alias, condition, transform })
    }
}

impl Part {
    const fn of(self, record: &mut Record) -> &mut Data {
        match self {
            Self::Key => &mut record.key,
            Self::Value => &mut record.value,
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_types::Offset;

    use super::*;
    use crate::converter::Converter;

    const SCHEMA: &str = r#"{"type":"struct","fields":[{"type":"int32","field":"id"},{"type":"struct","fields":[{"type":"string","field":"c.d"}],"field":"b"}]}"#;
    const PAYLOAD: &str = r#"{"id":1,"b":{"c.d":"x"}}"#;

    /// Gives `topic key value`. The result must be the same with and without a schema; encoding checks the new schema.
    fn check(settings: &str, payload: &str) -> String {
        let settings = format!(" {settings}").replace(" t.", " transforms.t.");
        let outcomes = [SCHEMA, "null"].map(|schema| {
            let converter = |config| Converter::new("v", &Config::parse(config), &Config::default()).unwrap();
            let bytes = (payload != "null").then(|| format!(r#"{{"schema":{schema},"payload":{payload}}}"#).into());
            let mut record = Record::new("db-users".into(), converter("v=JsonConverter").decode(bytes.as_ref())?);
            record.offset = Some(Offset(7));
            if !Transforms::new(&Config::parse(&format!("transforms=t {settings}")), false)?.apply(&mut record)? {
                return Ok("dropped".to_owned());
            }
            let mut plain = converter("v=JsonConverter v.schemas.enable=false");
            let [key, value] = [record.key, record.value].map(|data| plain.encode(data).unwrap().unwrap_or("-".into()));
            anyhow::Ok(format!("{} {} {}", record.topic, str::from_utf8(&key)?, str::from_utf8(&value)?))
        });
        let [with_schema, without] = outcomes.map(|outcome| outcome.unwrap_or_else(|error| format!("{error:#}")));
        assert_eq!(with_schema, without);
        without
    }

    #[test]
    fn fields_are_extracted_replaced_inserted_and_copied() {
        for (settings, expected) in [
            ("t.type=ExtractField$Value t.field=id", "- 1"),
            ("t.type=ExtractField$Value t.field=b.`c.d` t.field.syntax.version=V2", r#"- "x""#),
            ("t.type=ReplaceField$Value t.exclude=b t.renames=id:n", r#"- {"n":1}"#),
            ("t.type=ReplaceField$Value t.include=b", r#"- {"b":{"c.d":"x"}}"#),
            (
                "t.type=InsertField$Value t.topic.field=from! t.static.field=s t.static.value=v",
                r#"- {"id":1,"b":{"c.d":"x"},"from":"db-users","s":"v"}"#,
            ),
            ("t.type=ValueToKey t.fields=id", r#"{"id":1} {"id":1,"b":{"c.d":"x"}}"#),
        ] {
            assert_eq!(check(settings, PAYLOAD), format!("db-users {expected}"));
        }
        for class in
            ["ExtractField$Value t.field=id", "ReplaceField$Value t.include=b", "InsertField$Value t.topic.field=a"]
        {
            assert_eq!(check(&format!("t.type={class}"), "null"), "db-users - -");
        }
    }

    #[test]
    fn topics_are_routed_if_the_whole_name_matches() {
        assert_eq!(check("t.type=RegexRouter t.regex=db-(.*) t.replacement=$1_v2", "null"), "users_v2 - -");
        assert_eq!(check("t.type=RegexRouter t.regex=db t.replacement=x", "null"), "db-users - -");
        assert!(check("t.type=RegexRouter t.regex=db t.replacement=$1", "null").contains("no group 1"));
    }

    #[test]
    fn predicates_select_what_is_filtered() {
        let filter = |predicate: &str, payload| {
            check(&format!("t.type=Filter t.predicate=p predicates=p predicates.p.type={predicate}"), payload)
                == "dropped"
        };
        assert!(filter("RecordIsTombstone", "null"));
        assert!(!filter("RecordIsTombstone", PAYLOAD));
        assert!(filter("RecordIsTombstone t.negate=true", PAYLOAD));
        assert!(filter("TopicNameMatches predicates.p.pattern=db-.*", PAYLOAD));
        assert!(!filter("TopicNameMatches predicates.p.pattern=db", PAYLOAD));
        assert!(!filter("HasHeaderKey predicates.p.name=h", PAYLOAD));
    }

    #[test]
    fn mistakes_are_named() {
        for (settings, expected) in [
            ("t.type=Flatten$Value", "the available transforms are"),
            ("t.type=Filter t.predicate=p", "not listed in predicates"),
            ("t.type=ValueToKey t.field=id", "did you mean transforms.t.fields?"),
            ("t.type=ReplaceField$Value t.renames=id:b", "transforms.t: two fields are named \"b\""),
        ] {
            assert!(check(settings, PAYLOAD).contains(expected), "{settings}");
        }
    }
}
