//! Single message transforms (KIP-66), each applied to the records that its predicate selects (KIP-585).

mod cast;
pub(crate) mod classes;
mod debezium;
mod fields;
mod flatten;
mod headers;
mod insert_field;
mod listed_fields;
mod mask_field;
pub(crate) mod predicate;
mod regex_router;
mod schema_metadata;
mod timestamp_converter;
mod timestamp_router;

use anyhow::Context as _;
use vltava_connect_api::{Config, ConfigError, Data, JAVA_WORKERS, Kind, Record, Setting, Value, change_event};
use vltava_connect_converters::{self as converter, Converter};

use listed_fields::ListedFields;
use predicate::Predicate;

const PACKAGE: &str = "org.apache.kafka.connect.transforms.";

const PLUGIN_VERSION: Setting = Setting::superseded("plugin.version", "the plugins are built in");

const COMMON_SETTINGS: &[Setting] = &[
    Setting::required("type", Kind::String, "The class of the transform."),
    Setting::optional("predicate", Kind::String, "The alias of the predicate that selects the records."),
    Setting::with_default("negate", Kind::Boolean, "false", "Whether to select the other records instead."),
    PLUGIN_VERSION,
];

const REPLACE_NULL: Setting = Setting::with_default(
    "replace.null.with.default",
    Kind::Boolean,
    "true",
    "Whether a field's default replaces null.",
);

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

trait Transform: Send + Sync {
    /// Whether the record goes on to [`Transform::apply`]. Otherwise it is dropped.
    fn keeps(&mut self, _: &Record) -> anyhow::Result<bool> {
        Ok(true)
    }

    /// After an error, the record is not used any more.
    fn apply(&mut self, record: &mut Record) -> anyhow::Result<()>;
}

type Built = Result<Box<dyn Transform>, ConfigError>;

/// What a transform is built from.
struct Arguments<'a> {
    /// The transform's own settings.
    config: Config,
    target: Target,
    is_source: bool,
    connector: &'a Config,
    worker: &'a Config,
}

/// What a transform works on.
#[derive(Clone, Copy)]
struct Target {
    part: Part,
    replaces_null: bool,
    /// In a captured row, a null is replaced only on request.
    replaces_captured_null: bool,
}

#[derive(Clone, Copy)]
enum Part {
    Key,
    Value,
}

struct Filter;

impl Transforms {
    pub(crate) fn new(connector: &Config, worker: &Config, is_source: bool) -> Result<Self, ConfigError> {
        for alias in connector.list("predicates") {
            Predicate::new(connector, &alias)?;
        }
        let steps =
            connector.list("transforms").into_iter().map(|alias| Step::new(connector, worker, alias, is_source));
        Ok(Self { steps: steps.collect::<Result<_, _>>()? })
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
        let listed_fields = ListedFields::new(&config);
        let transform = (class.build)(&Arguments { config, target, is_source, connector, worker })?;
        Ok(Self { alias, condition, transform, target, listed_fields })
    }
}

impl Arguments<'_> {
    /// Built only for the transforms that add headers, so that any other connector may name any class.
    fn header_converter(&self) -> Result<Converter, ConfigError> {
        Converter::new(converter::HEADER, self.connector, self.worker)
    }
}

impl Target {
    const fn of(self, record: &mut Record) -> &mut Data {
        match self.part {
            Part::Key => &mut record.key,
            Part::Value => &mut record.value,
        }
    }

    /// As [`Target::of`], after `replace.null.with.default` was applied to the fields of a struct.
    fn with_defaults(self, record: &mut Record) -> &mut Data {
        let data = self.of(record);
        if let (true, Some(schema), Value::Object(values)) = (self.replaces_null, &data.schema, &mut data.value)
            && (self.replaces_captured_null || !change_event::is_row(schema))
        {
            for field in schema.fields() {
                if let Some(default) = &field.schema.default
                    && let value @ Value::Null = values.entry(field.name.clone()).or_default()
                {
                    value.clone_from(default);
                }
            }
        }
        data
    }

    /// Without a schema, a missing field is null.
    fn copy_field(self, record: &mut Record, name: &str) -> anyhow::Result<Data> {
        let data = self.of(record);
        let value = fields::fields(&mut data.value, None)?.get(name).unwrap_or(&Value::Null);
        let schema = data.schema.as_deref().map(|schema| fields::member(schema, name)).transpose()?;
        Ok(Data { value: value.or_default_of(schema.as_deref().filter(|_| self.replaces_null)).clone(), schema })
    }
}

impl Transform for Filter {
    fn apply(&mut self, _: &mut Record) -> anyhow::Result<()> {
        Ok(())
    }

    fn keeps(&mut self, _: &Record) -> anyhow::Result<bool> {
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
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
