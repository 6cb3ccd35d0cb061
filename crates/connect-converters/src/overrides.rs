//! The options of a connector that does not name their converter, such as `value.converter.schemas.enable` alone.
//!
//! Release 0.1.1 laid them over the worker's options. Release 0.1.2 ignored them, as Kafka does. Configs depend on
//! either, so the worker's [`SETTING`] chooses. A sink that expects envelopes also reads the other form.

use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use crate::json::{self, JsonConverter};
use crate::{Converter, Format};

pub const SETTING: Setting = Setting::with_default(
    "vltava.converter.override.enable",
    Kind::Boolean,
    "false",
    "Whether a connector's options for JsonConverter apply even if it names no converter.",
);

/// All that release 0.1.1 had. No other option may join the worker's, which can hold a registry's credentials.
const OPTIONS: [&str; 3] = ["schemas.enable", "decimal.format", "replace.null.with.default"];

impl Converter {
    /// The converter of a connector's keys or values.
    pub fn for_task(
        setting: &'static str,
        connector: &Config,
        worker: &Config,
        is_source: bool,
    ) -> Result<Self, ConfigError> {
        let mut converter = Self::build(setting, connector, worker)?;
        let prefix = format!("{setting}.");
        let own = connector.section(&prefix);
        let inherited = worker.section(&prefix);
        let names: Vec<_> = match &converter.format {
            Format::Json(_) if connector.get(setting).is_none() => {
                OPTIONS.into_iter().filter(|name| own.get(name).is_some()).collect()
            }
            _ => Vec::new(),
        };
        Self::warn_of_ignored(setting, connector, &names);
        let Format::Json(first) = &mut converter.format else { return Ok(converter) };
        let inherited = inherited.with_defaults(json::SETTINGS)?;
        let differs =
            |name: &&str| own.get(name).zip(inherited.get(name)).is_some_and(|(a, b)| !a.eq_ignore_ascii_case(b));
        let names: Vec<_> = names.into_iter().filter(differs).collect();
        if names.is_empty() {
            return Ok(converter);
        }
        let overridden = JsonConverter::new(&inherited.with_values_of(&own, &names));
        let is_enabled = worker.get(SETTING.name).is_some() && worker.flag(SETTING.name)?;
        let advice = format!("set {setting} in the connector");
        let enable = SETTING.name;
        let overrides =
            format!("overrides the worker's option, because of {enable}; unlike Kafka, which needs {setting} too");
        let effect = match overridden {
            Err(error) if is_enabled => return Err(error),
            Err(_) => "has no effect: its value is invalid, and the worker's converter applies".to_owned(),
            Ok(overridden) if is_source && is_enabled => {
                **first = overridden;
                overrides
            }
            Ok(mut second) if !is_source && (is_enabled || first.has_envelope()) => {
                if is_enabled {
                    std::mem::swap(&mut **first, &mut second);
                }
                converter.fallback = Some(second.into());
                if is_enabled {
                    overrides
                } else {
                    format!(
                        "has no effect on the records that the worker's converter can read; {advice}, or {enable}=true in the worker"
                    )
                }
            }
            // Without an envelope, the worker's converter reads any JSON, and leaves nothing for a second one.
            Ok(_) => format!("has no effect: the worker's converter applies; {advice}, or {enable}=true in the worker"),
        };
        let either =
            format!("differs from the worker's option, so the sink reads records of either form; to choose, {advice}");
        for name in names {
            own.note(name, if name == "schemas.enable" && converter.fallback.is_some() { &either } else { &effect });
        }
        Ok(converter)
    }

    /// Warns of the connector's options that the worker's converter ignores, apart from `handled`.
    pub(crate) fn warn_of_ignored(setting: &str, connector: &Config, handled: &[&str]) {
        let own = connector.section(&format!("{setting}."));
        for name in
            own.values().keys().filter(|name| connector.get(setting).is_none() && !handled.contains(&name.as_str()))
        {
            own.warn(name, format!("the connector does not set {setting}, so the worker's converter applies"));
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::VALUE;
    use vltava_connect_api::{Data, Value};

    const PLAIN: &str = "value.converter.schemas.enable=false";
    const ENVELOPED: &str = "value.converter.schemas.enable=true";
    const ENVELOPE: &str = r#"{"schema":null,"payload":1}"#;

    fn converter(worker: &str, connector: &str, is_source: bool) -> (Converter, String) {
        let worker = Config::parse(&format!("value.converter=JsonConverter {worker}"));
        let connector = Config::parse(connector);
        let converter = Converter::for_task(VALUE, &connector, &worker, is_source).unwrap();
        (converter, connector.take_warnings().into_iter().collect())
    }

    #[test]
    fn a_sink_reads_what_either_release_read() {
        for (worker, connector) in [("", PLAIN), (&*format!("{PLAIN} {}=true", SETTING.name), ENVELOPED)] {
            let (mut sink, warning) = converter(worker, connector, false);
            assert!(warning.contains("either form"), "{warning}");
            for text in ["1", ENVELOPE, "1"] {
                assert_eq!(sink.decode(Some(&Bytes::from(text))).unwrap().value, Value::Int(1), "{text}");
            }
            for text in ["text", r#"{"schema":{"type":"int32"},"payload":"x"}"#] {
                assert!(sink.decode(Some(&Bytes::from(text))).is_err(), "{text}");
            }
        }
        let (mut sink, warning) = converter(PLAIN, ENVELOPED, false);
        assert!(warning.contains(SETTING.name), "{warning}");
        assert!(matches!(sink.decode(Some(&Bytes::from(ENVELOPE))).unwrap().value, Value::Object(_)));
        let (mut sink, _) = converter("", "value.converter.schemas.enable=maybe", false);
        assert!(sink.decode(Some(&Bytes::from("1"))).is_err());
        assert_eq!(converter(PLAIN, PLAIN, false).1, "");
    }

    #[test]
    fn only_the_envelope_has_two_forms() {
        for option in ["value.converter.decimal.format=NUMERIC", "value.converter.replace.null.with.default=false"] {
            for (worker, expected) in [("", "has no effect"), ("vltava.converter.override.enable=true", "overrides")] {
                let (_, warning) = converter(worker, option, false);
                assert!(warning.contains(expected) && !warning.contains("either form"), "{warning}");
                let (_, warnings) = converter(worker, &format!("{option} {PLAIN}"), false);
                assert_eq!(warnings.matches("either form").count(), 1, "{warnings}");
            }
        }
    }

    #[test]
    fn a_source_writes_the_form_that_the_worker_chooses() {
        for (worker, expected) in [("", ENVELOPE), ("vltava.converter.override.enable=true", "1")] {
            let (mut source, warning) = converter(worker, PLAIN, true);
            assert!(warning.contains(SETTING.name), "{warning}");
            assert_eq!(source.encode(Data { schema: None, value: Value::Int(1) }).unwrap().unwrap(), expected);
        }
    }
}
