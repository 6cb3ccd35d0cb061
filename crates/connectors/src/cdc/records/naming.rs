//! The names of topics, schemas and fields.

use std::sync::Arc;

use vltava_connect_api::{Config, ConfigError};

const MAX_TOPIC_BYTES: usize = 249;

pub(crate) struct Naming {
    pub(crate) prefix: String,
    pub(crate) heartbeat_topic: Arc<str>,
    pub(crate) transaction_topic: Arc<str>,
    delimiter: String,
    /// Whether a topic's name has the table's schema.
    has_schema: bool,
    schemas: Adjustment,
    fields: Adjustment,
}

/// What replaces a character that Avro does not allow in a name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Adjustment {
    None,
    Underscore,
    Unicode,
}

impl Naming {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let part = |name| match config.text(name)? {
            text if text.chars().all(is_topic_character) => Ok(text),
            _ => Err(config.invalid(name, "use only letters, digits, dots, underscores and hyphens")),
        };
        let adjustments =
            [("none", Adjustment::None), ("avro", Adjustment::Underscore), ("avro_unicode", Adjustment::Unicode)];
        let strategies = [
            ("io.debezium.schema.SchemaTopicNamingStrategy", true),
            ("io.debezium.schema.DefaultTopicNamingStrategy", false),
        ];
        let prefix = part("topic.prefix")?;
        let delimiter = part("topic.delimiter")?;
        let heartbeat_topic = match config.get("topic.heartbeat.name") {
            Some(_) => part("topic.heartbeat.name")?.into(),
            None => [part("topic.heartbeat.prefix")?, prefix].join(delimiter).into(),
        };
        Ok(Self {
            prefix: prefix.to_owned(),
            heartbeat_topic,
            transaction_topic: [prefix, part("topic.transaction")?].join(delimiter).into(),
            delimiter: delimiter.to_owned(),
            has_schema: config.choice("topic.naming.strategy", &strategies)?,
            schemas: config.choice("schema.name.adjustment.mode", &adjustments)?,
            fields: config.choice("field.name.adjustment.mode", &adjustments)?,
        })
    }

    pub(crate) fn topic(&self, schema: &str, table: &str) -> String {
        let parts: &[&str] = if self.has_schema { &[&self.prefix, schema, table] } else { &[&self.prefix, table] };
        let name = parts.join(&self.delimiter);
        let legal = |character| if is_topic_character(character) { character } else { '_' };
        java_characters(&name).map(legal).take(MAX_TOPIC_BYTES).collect()
    }

    pub(crate) fn schema(&self, name: &str) -> String {
        self.schemas.apply(name, true)
    }

    pub(crate) fn field(&self, column: &str) -> String {
        self.fields.apply(column, false)
    }
}

impl Adjustment {
    fn apply(self, name: &str, allows_dots: bool) -> String {
        if self == Self::None {
            return name.to_owned();
        }
        let mut adjusted = String::new();
        for (index, (character, unit)) in java_characters(name).zip(name.encode_utf16()).enumerate() {
            let may_follow = character.is_ascii_digit() || (allows_dots && character == '.');
            match self {
                _ if character.is_ascii_alphabetic() || (index > 0 && may_follow) => adjusted.push(character),
                Self::Unicode if unit <= 0xff => adjusted += &format!("_u00{unit:x}"),
                Self::Unicode => adjusted += &format!("_u{unit:x}"),
                _ if character.is_ascii_digit() => adjusted.extend(['_', character]),
                _ => adjusted.push('_'),
            }
        }
        adjusted
    }
}

/// One character for each UTF-16 unit, because Debezium replaces units.
fn java_characters(text: &str) -> impl Iterator<Item = char> {
    text.encode_utf16().map(|unit| char::from_u32(unit.into()).unwrap_or(char::REPLACEMENT_CHARACTER))
}

const fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}
