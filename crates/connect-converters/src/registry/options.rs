//! The settings of the registry's converters, under Confluent's names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};
use vltava_schema::Format;
use vltava_schema::wire::Part;
use vltava_schema_client::{Client, Config as ClientConfig};

use crate::json::LOSSY;

const fn flag(name: &'static str, default: &'static str, documentation: &'static str) -> Setting {
    Setting::with_default(name, Kind::Boolean, default, documentation)
}

const MAX_REPORTED_FIELDS: usize = 100;
const STRATEGIES: &str = "TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy.";
const BYTES_ENCODING: &str = "vltava.bytes.encoding";
const FIXED_CACHE: &str = "the cache has a fixed size";

/// Further settings of the registry's client.
pub(crate) const PREFIXES: [&str; 4] = ["schema.registry.ssl.", "schema.registry.basic.auth.", "bearer.auth.", "sasl."];

pub(crate) const SETTINGS: &[Setting] = &[
    Setting::required(ClientConfig::URL, Kind::List, "The servers of the schema registry."),
    Setting::optional("basic.auth.credentials.source", Kind::String, "URL, USER_INFO or SASL_INHERIT."),
    Setting::optional("basic.auth.user.info", Kind::Password, "USER:PASSWORD for the registry."),
    flag("auto.register.schemas", "true", "Whether a source registers its schemas."),
    flag("normalize.schemas", "false", "Whether schemas are normalized when they are registered or looked up."),
    flag("use.latest.version", "false", "Without auto.register.schemas: write with the subject's latest version."),
    flag("latest.compatibility.strict", "true", "Whether that version must be able to read the records' schema."),
    Setting::with_default("latest.cache.ttl.sec", Kind::Long, "-1", "How long that version is used; -1 for no limit."),
    Setting::with_default("use.schema.id", Kind::Long, "-1", "Without auto.register.schemas: write with this schema."),
    flag("id.compatibility.strict", "true", "Whether that schema must be able to read the records' schema."),
    Setting::optional("key.subject.name.strategy", Kind::String, STRATEGIES),
    Setting::optional("value.subject.name.strategy", Kind::String, STRATEGIES),
    flag("connect.meta.data", "true", "Whether schemas keep Connect's names, versions and parameters."),
    flag("ignore.default.for.nullables", "false", "Whether null stays null in a field that has a default."),
    flag(LOSSY, "false", "Whether a value that cannot be converted intact is only logged."),
    Setting::optional(BYTES_ENCODING, Kind::String, "How a string fills the bytes of a given schema: utf8 or base64."),
    flag("scrub.invalid.names", "false", "Avro and Protobuf: whether invalid characters in names are replaced."),
    flag("enhanced.avro.schema.support", "false", "Avro: whether the branches of a union have their full names."),
    flag("enhanced.protobuf.schema.support", "false", "Protobuf: whether structs have their messages' full names."),
    flag("optional.for.nullables", "true", "Protobuf: whether optional fields keep null. If not, it becomes zero."),
    flag("wrapper.for.nullables", "false", "Protobuf: whether optional values are written as Google's wrappers."),
    flag("flatten.unions", "false", "Protobuf: whether the members of a oneof are fields of the message's struct."),
    flag("int.for.enums", "false", "Protobuf: whether enums are read as numbers."),
    flag("vltava.timestamps.as.strings", "false", "Protobuf: whether times are read as text, with their nanoseconds."),
    flag("object.additional.properties", "true", "JSON Schema: whether objects allow undeclared properties."),
    flag("json.fail.invalid.schema", "false", "JSON Schema: whether a sink validates records. A source always does."),
    Setting::with_default("decimal.format", Kind::String, "NUMERIC", "JSON Schema: NUMERIC or BASE64."),
    Setting::unsupported("generalized.sum.type.support", "false", "a union's fields are named after its branches"),
    Setting::unsupported("use.latest.with.metadata", "", "choose the schema with use.schema.id"),
    Setting::unsupported("wrapper.for.raw.primitives", "true", "a wrapper is always read as its value"),
    Setting::unsupported("generate.index.for.unions", "true", "rename the field, or set flatten.unions=true"),
    flag(
        "use.optional.for.nonrequired",
        "false",
        "JSON Schema: whether a property with a connect.index may be absent.",
    ),
    Setting::superseded("schemas.enable", "this converter always uses schemas"),
    Setting::superseded("schemas.cache.config", FIXED_CACHE),
    Setting::superseded("schemas.cache.size", FIXED_CACHE),
    Setting::superseded("max.schemas.per.subject", FIXED_CACHE),
];

/// Which registered schema a source writes with.
#[derive(Clone, Copy)]
pub(super) enum Selection {
    Derived { registers: bool, normalizes: bool },
    Latest { is_strict: bool, lifetime: Option<Duration> },
    Id { id: i32, is_strict: bool },
}

/// How subjects are named.
#[derive(Clone, Copy)]
pub(super) enum Strategy {
    Topic,
    Record,
    TopicRecord,
}

/// How Connect's types correspond to those of the formats.
pub(super) struct Mapping {
    /// The format that is written.
    pub(super) format: Format,
    pub(super) keeps_metadata: bool,
    pub(super) replaces_null: bool,
    /// In a captured row, a null is replaced only on request.
    pub(super) keeps_captured_nulls: bool,
    /// Whether the current record's headers mark it as captured.
    pub(super) is_captured: bool,
    pub(super) scrubs_names: bool,
    pub(super) full_names: bool,
    pub(super) optional_nullables: bool,
    pub(super) wraps_nullables: bool,
    pub(super) flattens_unions: bool,
    pub(super) numeric_enums: bool,
    pub(super) textual_times: bool,
    pub(super) open_objects: bool,
    pub(super) optional_unless_required: bool,
    pub(super) validates: bool,
    pub(super) numeric_decimals: bool,
    /// Whether a string for a field of bytes is base64, if the config says.
    pub(super) base64_strings: Option<bool>,
    allows_loss: bool,
    reported_losses: Mutex<BTreeMap<&'static str, BTreeSet<String>>>,
}

pub(super) fn client(config: &Config) -> Result<Client, ConfigError> {
    for (name, value) in config.values().iter().filter(|(name, _)| config.get(name).is_some()) {
        if name.ends_with(".location") || name.ends_with(".file") {
            config.path(name)?;
        }
        // These could name a file, whose content would then be sent to the registry as a token.
        if name.ends_with("endpoint.url")
            && !["http://", "https://"].iter().any(|scheme| value.trim().starts_with(scheme))
        {
            return Err(config.invalid(name, "expected an http or https URL"));
        }
    }
    let client =
        ClientConfig::from_settings(&|name| config.get_or_empty(name).map(str::to_owned)).and_then(Client::new);
    client.map_err(|error| config.error(ClientConfig::URL, error.to_string()))
}

impl Selection {
    pub(super) fn new(config: &Config) -> Result<Self, ConfigError> {
        let registers = config.flag("auto.register.schemas")?;
        let normalizes = config.flag("normalize.schemas")?;
        let (setting, chosen) = match (config.number("use.schema.id", -1)?, config.flag("use.latest.version")?) {
            (id @ 0.., _) => ("use.schema.id", Self::Id { id, is_strict: config.flag("id.compatibility.strict")? }),
            (_, true) => {
                let seconds: i64 = config.number("latest.cache.ttl.sec", -1)?;
                let lifetime = seconds.try_into().ok().map(Duration::from_secs);
                (
                    "use.latest.version",
                    Self::Latest { is_strict: config.flag("latest.compatibility.strict")?, lifetime },
                )
            }
            _ => return Ok(Self::Derived { registers, normalizes }),
        };
        if registers {
            config.warn(setting, "auto.register.schemas is true");
        }
        Ok(if registers { Self::Derived { registers, normalizes } } else { chosen })
    }
}

impl Strategy {
    pub(super) fn new(config: &Config, part: Part) -> Result<Self, ConfigError> {
        let setting = format!("{}.subject.name.strategy", part.name());
        match config.get(&setting).map(|class| class.trim_start_matches("io.confluent.kafka.serializers.subject.")) {
            None | Some("TopicNameStrategy") => Ok(Self::Topic),
            Some("RecordNameStrategy") => Ok(Self::Record),
            Some("TopicRecordNameStrategy") => Ok(Self::TopicRecord),
            Some(_) => Err(config.invalid(&setting, format!("use {STRATEGIES}"))),
        }
    }

    pub(super) fn subject(self, topic: &str, part: Part, record_name: Option<&str>) -> anyhow::Result<String> {
        let name = || record_name.context("the subject name strategy needs a struct with a name");
        Ok(match self {
            Self::Topic => part.subject(topic),
            Self::Record => name()?.to_owned(),
            Self::TopicRecord => format!("{topic}-{}", name()?),
        })
    }
}

impl Mapping {
    pub(super) fn new(format: Format, config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            format,
            keeps_metadata: config.flag("connect.meta.data")?,
            replaces_null: !config.flag("ignore.default.for.nullables")?,
            keeps_captured_nulls: config.is_defaulted("ignore.default.for.nullables"),
            is_captured: false,
            scrubs_names: config.flag("scrub.invalid.names")?,
            full_names: config.flag("enhanced.avro.schema.support")?
                | config.flag("enhanced.protobuf.schema.support")?,
            optional_nullables: config.flag("optional.for.nullables")?,
            wraps_nullables: config.flag("wrapper.for.nullables")?,
            flattens_unions: config.flag("flatten.unions")?,
            numeric_enums: config.flag("int.for.enums")?,
            textual_times: config.flag("vltava.timestamps.as.strings")?,
            open_objects: config.flag("object.additional.properties")?,
            optional_unless_required: config.flag("use.optional.for.nonrequired")?,
            validates: config.flag("json.fail.invalid.schema")?,
            numeric_decimals: config.choice("decimal.format", &[("BASE64", false), ("NUMERIC", true)])?,
            base64_strings: config
                .get(BYTES_ENCODING)
                .map(|_| config.choice(BYTES_ENCODING, &[("base64", true), ("utf8", false)]))
                .transpose()?,
            allows_loss: config.flag(LOSSY)?,
            reported_losses: Mutex::default(),
        })
    }

    /// Connect's type or the format holds less than the value. If that is allowed, it is logged once for each field and kind.
    pub(super) fn check_loss(&self, field: &str, loss: &'static str) -> anyhow::Result<()> {
        ensure!(self.allows_loss, "field {:?} {loss}; to accept that, set {LOSSY}=true", format!("{field:.100}"));
        self.warn_once(field, loss);
        Ok(())
    }

    pub(super) fn warn_once(&self, field: &str, loss: &'static str) {
        let mut reported = self.reported_losses.lock();
        let field = format!("{field:.100}");
        let fields = reported.entry(loss).or_default();
        if fields.len() < MAX_REPORTED_FIELDS && !fields.contains(&field) {
            tracing::warn!("field {field:?} {loss}");
            fields.insert(field);
        }
    }
}
