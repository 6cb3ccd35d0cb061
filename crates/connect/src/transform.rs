//! Single message transforms (KIP-66), each applied to the records that its predicate selects (KIP-585).

mod cast;
pub(crate) mod classes;
mod debezium;
mod fields;
mod flatten;
mod headers;
mod insert_field;
mod interface;
mod listed_fields;
mod mask_field;
pub(crate) mod predicate;
mod regex_router;
pub(crate) mod routing;
mod schema_metadata;
mod structs;
mod timestamp_converter;
mod timestamp_router;

use anyhow::Context as _;
use vltava_connect_api::{Config, ConfigError, JAVA_WORKERS, Kind, Record, Setting};

use interface::{Arguments, PLUGIN_VERSION, REPLACE_NULL, Target, Transform};
use listed_fields::ListedFields;
use predicate::Predicate;
use routing::{Routes, Routing};

const COMMON_SETTINGS: &[Setting] = &[
    Setting::required("type", Kind::String, "The class of the transform."),
    Setting::optional("predicate", Kind::String, "The alias of the predicate that selects the records."),
    Setting::with_default("negate", Kind::Boolean, "false", "Whether to select the other records instead."),
    PLUGIN_VERSION,
];

/// A connector's transforms, in order.
pub(crate) struct Transforms {
    steps: Vec<Step>,
}

struct Step {
    alias: String,
    /// The predicate, and the result that selects a record.
    condition: Option<(Predicate, bool)>,
    transform: Box<dyn Transform>,
    target: Target,
    listed_fields: ListedFields,
}

impl Transforms {
    pub(crate) fn new(connector: &Config, worker: &Config, is_source: bool) -> Result<Self, ConfigError> {
        for alias in connector.list("predicates") {
            Predicate::new(connector, &alias)?;
        }
        let steps =
            connector.list("transforms").into_iter().map(|alias| Step::new(connector, worker, alias, is_source));
        Ok(Self { steps: steps.collect::<Result<_, _>>()? })
    }

    pub(crate) fn routes(&self) -> Routes {
        let renaming = |step: &Step| match step.transform.routing() {
            Routing::Unchanged => None,
            Routing::ByName(renaming) if step.condition.is_none() => Some(Some(renaming.clone())),
            Routing::ByName(_) | Routing::ByContent => Some(None),
        };
        Routes(self.steps.iter().filter_map(renaming).collect())
    }

    /// Returns false if the record is filtered out.
    pub(crate) fn apply(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        for step in &mut self.steps {
            if step.condition.as_ref().is_some_and(|(predicate, selects)| predicate.test(record) != *selects) {
                continue;
            }
            let place = || format!("transforms.{}", step.alias);
            if !step.transform.keeps(record).with_context(place)? {
                return Ok(false);
            }
            step.listed_fields.check(&step.alias, &step.target.of(record).value);
            step.listed_fields.ensure_reachable(step.target.of(record)).with_context(place)?;
            step.transform.apply(record).with_context(place)?;
        }
        Ok(true)
    }
}

impl Step {
    fn new(connector: &Config, worker: &Config, alias: String, is_source: bool) -> Result<Self, ConfigError> {
        let config = connector.section(&format!("transforms.{alias}."));
        let Some(class) = classes::find(config.text("type")?) else {
            let available = classes::describe();
            return Err(config.invalid("type", format!("the available transforms are {available}. {JAVA_WORKERS}")));
        };
        let config = config.declared(&[COMMON_SETTINGS, class.settings].concat(), &[])?;
        let negate = config.flag("negate")?;
        let condition = match config.get("predicate") {
            Some(name) if connector.list("predicates").iter().any(|listed| listed == name) => {
                Some((Predicate::new(connector, name)?, !negate))
            }
            Some(_) => return Err(config.invalid("predicate", "it is not listed in predicates")),
            None if negate => return Err(config.invalid("negate", "the transform has no predicate")),
            None => None,
        };
        let replaces_null = config.get(REPLACE_NULL.name).is_some() && config.flag(REPLACE_NULL.name)?;
        let replaces_captured_null = replaces_null && !config.is_defaulted(REPLACE_NULL.name);
        let target = Target { part: class.part, replaces_null, replaces_captured_null };
        let listed_fields = ListedFields::new(&config, config.text("type")?.contains("MaskField"));
        let transform = (class.build)(&Arguments { config, target, is_source, connector, worker })?;
        Ok(Self { alias, condition, transform, target, listed_fields })
    }
}

#[cfg(test)]
mod tests {
    use vltava_connect_converters::Converter;
    use vltava_types::Offset;

    use super::*;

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
            if !Transforms::new(&Config::parse(&format!("transforms=t {settings}")), &Config::default(), false)?
                .apply(&mut record)?
            {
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
    fn the_destination_of_a_topic_is_known_unless_the_records_decide_it() {
        let renames = "t.type=RegexRouter t.regex=db-(.*) t.replacement=$1";
        let predicate = "t.predicate=p predicates=p predicates.p.type=RecordIsTombstone";
        let unwraps = "t.type=io.debezium.transforms.ExtractNewRecordState";
        let merges = "t.type=io.debezium.transforms.ByLogicalTableRouter t.topic.regex=db-.* t.topic.replacement=all";
        for (settings, expected) in [
            (renames, Some("users")),
            (merges, Some("all")),
            (unwraps, Some("db-users")),
            (&format!("{unwraps} {predicate}"), Some("db-users")),
            (&format!("{unwraps} t.route.by.field=region"), None),
            (&format!("{renames} {predicate}"), None),
            ("t.type=TimestampRouter", None),
        ] {
            let config = Config::parse(&format!("transforms=t {settings}").replace(" t.", " transforms.t."));
            let routes = Transforms::new(&config, &Config::default(), true).unwrap().routes();
            assert_eq!(routes.destination("db-users").as_deref(), expected, "{settings}");
        }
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
            ("t.type=Flatten", "the available transforms are"),
            ("t.type=Filter t.predicate=p", "not listed in predicates"),
            ("t.type=ValueToKey t.field=id", "did you mean transforms.t.fields?"),
            ("t.type=ReplaceField$Value t.renames=id:b", "transforms.t: two fields are named \"b\""),
        ] {
            assert!(check(settings, PAYLOAD).contains(expected), "{settings}");
        }
    }
}
