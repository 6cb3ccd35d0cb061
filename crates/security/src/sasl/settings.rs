//! Reading SASL settings by Kafka's names, with the prefixes of a listener and a mechanism.

use std::io::Read as _;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use vltava_host::fs;

use crate::sasl::Mechanism;

/// Returns the value of a setting by its full name, or `None` if the user did not set it. It supplies no defaults.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A setting or file that cannot be used. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {problem}")]
pub struct ConfigError {
    /// The name of the setting, or the path of the file.
    pub origin: String,
    pub problem: String,
}

impl ConfigError {
    pub(super) fn new(origin: impl Into<String>, problem: impl ToString) -> Self {
        Self { origin: origin.into(), problem: problem.to_string() }
    }
}

/// The largest JAAS file, key set, token file or token response.
pub(super) const MAX_DOCUMENT_BYTES: usize = 1024 * 1024;

/// Reads a file of at most [`MAX_DOCUMENT_BYTES`] as UTF-8, or as UTF-16 if it has that byte order mark.
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    read_decoded(path, |bytes| str::from_utf8(bytes).ok().map(str::to_owned))
}

/// The same, but replaces bytes that are not UTF-8, as Java does in a JAAS file.
pub(super) fn read_text_lossy(path: &Path) -> Result<String, String> {
    read_decoded(path, |bytes| Some(String::from_utf8_lossy(bytes).into_owned()))
}

fn read_decoded(path: &Path, utf8: fn(&[u8]) -> Option<String>) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = fs::OpenOptions::new().read(true).open(path);
    file.and_then(|file| file.take(MAX_DOCUMENT_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read the file: {error}"))?;
    if bytes.len() > MAX_DOCUMENT_BYTES {
        return Err(format!("the file is larger than {MAX_DOCUMENT_BYTES} bytes"));
    }
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| match bytes.as_chunks() {
        (units, []) => char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>().ok(),
        _ => None,
    };
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => utf8(rest),
    };
    text.filter(|text| !text.contains('\0')).ok_or_else(|| "the file is not UTF-8 text; save it as UTF-8".to_owned())
}

/// A view of the settings in which the most specific name wins.
#[derive(Clone)]
pub(super) struct Settings<'a> {
    lookup: Lookup<'a>,
    /// The most specific first. The last one is empty.
    prefixes: Vec<String>,
}

/// A value and the full name under which it was found.
pub(super) struct Setting {
    pub name: String,
    pub value: String,
}

impl Setting {
    pub fn error(&self, problem: impl ToString) -> ConfigError {
        ConfigError::new(&self.name, problem)
    }
}

impl<'a> Settings<'a> {
    pub fn of_client(lookup: Lookup<'a>) -> Self {
        Self { lookup, prefixes: vec![String::new()] }
    }

    pub fn of_listener(lookup: Lookup<'a>, listener: &str) -> Self {
        Self { lookup, prefixes: vec![format!("listener.name.{}.", listener.to_lowercase()), String::new()] }
    }

    pub fn with_mechanism(mut self, mechanism: Mechanism) -> Self {
        self.prefixes.insert(0, format!("{}{}.", self.prefixes[0], mechanism.name().to_lowercase()));
        self
    }

    /// The most specific name of a setting.
    pub fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefixes[0])
    }

    /// A setting under its most specific name only.
    pub fn get_specific(&self, name: &str) -> Option<Setting> {
        self.get_exact(self.full_name(name))
    }

    /// An empty value counts as not set.
    pub fn get(&self, name: &str) -> Option<Setting> {
        self.prefixes.iter().find_map(|prefix| self.get_exact(format!("{prefix}{name}")))
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.get(name).map(|setting| setting.value)
    }

    pub fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        let Some(setting) = self.get(name) else { return Ok(false) };
        setting.value.to_ascii_lowercase().parse().map_err(|_| setting.error("expected true or false"))
    }

    pub fn number(&self, name: &str, default: u64, range: RangeInclusive<u64>) -> Result<u64, ConfigError> {
        let Some(setting) = self.get(name) else { return Ok(default) };
        let number = setting.value.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| setting.error(format!("expected a number from {} to {}", range.start(), range.end())))
    }

    pub fn millis(&self, name: &str, default: u64) -> Result<Duration, ConfigError> {
        self.number(name, default, 0..=i64::MAX.unsigned_abs()).map(Duration::from_millis)
    }

    /// Refuses any class but those whose behavior is built in. They are named relative to Kafka's security package.
    pub fn class(&self, name: &str, built_in: &[&'static str]) -> Result<Option<&'static str>, ConfigError> {
        let Some(setting) = self.get(name) else { return Ok(None) };
        let relative = setting.value.strip_prefix(SECURITY_PACKAGE);
        match built_in.iter().find(|class| Some(**class) == relative) {
            Some(class) => Ok(Some(class)),
            None => Err(setting.error(format!(
                "Vltava cannot load the Java class {}; remove the setting to use the built-in behavior",
                setting.value
            ))),
        }
    }

    fn get_exact(&self, name: String) -> Option<Setting> {
        let value = (self.lookup)(&name)?.trim().to_owned();
        (!value.is_empty()).then_some(Setting { name, value })
    }
}

pub(super) const SECURITY_PACKAGE: &str = "org.apache.kafka.common.security.";

/// The items of a list setting.
pub(crate) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
