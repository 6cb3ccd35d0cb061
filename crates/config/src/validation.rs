//! Checks names and values against the table of broker configs.
//!
//! Any file that Kafka starts with is accepted, with a warning for each setting that has no effect. The exceptions are
//! security settings that would be unsafe to ignore, near misses of protective settings, and unknown `vltava.*` names.

use vltava_metadata::configs::{self, ConfigDef, InvalidOverride};

use crate::reader::Reader;
use crate::{legacy, security};

pub(super) fn check(reader: &mut Reader) {
    for (name, value) in &reader.properties.clone() {
        let value = value.trim();
        match configs::broker_config(name) {
            Some(config) if config.is_honoured && config.is_security_setting() => {
                security::check_setting(reader, config, name, value);
            }
            Some(config) if config.is_honoured_as(name) => {
                if let Err(error) = config.parse(value) {
                    reader.problem(error.to_string());
                } else if value.starts_with(['"', '\'']) {
                    reader.warning(format!("{name} starts with a quotation mark, which is part of its value"));
                }
            }
            Some(config) if requests_security(config, value) => reader.problem(format!(
                "{name} is a security setting that Vltava does not enforce; remove it to run without that protection"
            )),
            Some(_) => {
                reader.warning(format!("{name} is a setting of Kafka's that is not honoured yet: it has no effect"))
            }
            None if name.starts_with("vltava.") => {
                reader.problem(format!("{name} is not a Vltava setting{}", suggestion(name)))
            }
            None => report_unknown(reader, name),
        }
    }
    for conflict in configs::broker_conflicts(&reader.properties) {
        reader.problem(conflict.message);
    }
    let overrides = reader.values().text("max.connections.per.ip.overrides").unwrap_or_default();
    for invalid in configs::per_ip_overrides(&overrides).filter_map(Result::err) {
        match invalid {
            InvalidOverride::Malformed(_) => reader.problem(invalid.to_string()),
            InvalidOverride::HostName(_) => reader.warning(invalid.to_string()),
        }
    }
}

/// A near miss does no harm if the setting that it stands for has the same value.
fn report_unknown(reader: &mut Reader, name: &str) {
    let value = |name: &str| reader.properties.get(name).map(|value| value.trim());
    let missed = configs::near_miss::of_name(name).filter(|meant| value(meant) != value(name));
    if let Some(meant) = missed {
        reader.problem(configs::near_miss::refusal(name, &meant));
    } else if !legacy::is_removed(name) {
        reader.warning(format!("{} is not a broker setting and is ignored{}", name.escape_default(), suggestion(name)));
    }
}

/// An empty or default value requests nothing that an unconfigured Kafka would enforce.
fn requests_security(config: &ConfigDef, value: &str) -> bool {
    config.is_security_setting()
        && config.adds_protection(value)
        && !value.is_empty()
        && config.default.is_none_or(|default| config.parse(default) != config.parse(value))
}

/// Suggests the broker's name for a topic config, or else the nearest name.
fn suggestion(name: &str) -> String {
    let synonym = configs::topic_config(name).and_then(|config| config.synonyms.first()).map(|synonym| synonym.name);
    synonym
        .or_else(|| configs::nearest_broker_config(name))
        .map_or_else(String::new, |name| format!("; did you mean {name}?"))
}
