//! Declared settings and typed access to their values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use regex::Regex;
use vltava_types::spelling;

use crate::FileAccess;
use crate::claims::ClaimLog;
use crate::mask::mask;

/// Advice for whatever Vltava's worker does not do.
pub const JAVA_WORKERS: &str =
    "For Java plugins, run Apache Kafka's own Connect workers against this cluster (docs/develop/java-connect.md).";

/// Names and values, as a properties file holds them.
pub type Properties = BTreeMap<String, String>;

/// The settings of a worker, a connector or one of its parts. Values are trimmed, and an empty value counts as absent.
#[derive(Clone, Default)]
pub struct Config {
    values: Properties,
    /// What [`Config::section`] removed from the names. Errors restore it.
    prefix: String,
    files: FileAccess,
    task_id: Option<String>,
    claim_log: Option<Arc<dyn ClaimLog>>,
    /// The names whose values [`Config::with_defaults`] has filled in.
    defaulted: Vec<&'static str>,
    /// Shared with the sections.
    warnings: Arc<Mutex<BTreeSet<String>>>,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The setting's full name.
    pub name: String,
    pub message: String,
}

/// The declaration of a setting, or of all with a prefix if the name ends in `.*`. An undeclared setting is logged.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Setting {
    pub name: &'static str,
    pub kind: Kind,
    #[doc(hidden)]
    pub presence: Presence,
    pub documentation: &'static str,
}

/// The type that the REST API reports for a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    String,
    /// Masked in responses.
    Password,
    Long,
    Boolean,
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Required,
    Optional,
    Default(&'static str),
    Superseded,
    /// Refused, unless it has this value.
    Unsupported(&'static str),
}

impl ConfigError {
    pub fn new(name: impl Into<String>, message: impl Into<String>) -> Self {
        Self { name: name.into(), message: message.into() }
    }
}

impl Setting {
    #[must_use]
    pub const fn required(name: &'static str, kind: Kind, documentation: &'static str) -> Self {
        Self { name, kind, presence: Presence::Required, documentation }
    }

    #[must_use]
    pub const fn optional(name: &'static str, kind: Kind, documentation: &'static str) -> Self {
        Self { name, kind, presence: Presence::Optional, documentation }
    }

    #[must_use]
    pub const fn with_default(
        name: &'static str,
        kind: Kind,
        default: &'static str,
        documentation: &'static str,
    ) -> Self {
        Self { name, kind, presence: Presence::Default(default), documentation }
    }

    /// A setting of Kafka's that has no effect here. Its use is logged with `reason`.
    #[must_use]
    pub const fn superseded(name: &'static str, reason: &'static str) -> Self {
        Self { name, kind: Kind::String, presence: Presence::Superseded, documentation: reason }
    }

    /// A setting of Kafka's that is not implemented, and that would change data or security if it were ignored. Any
    /// value but `harmless`, which may be empty, is refused with `advice`.
    #[must_use]
    pub const fn unsupported(name: &'static str, harmless: &'static str, advice: &'static str) -> Self {
        Self { name, kind: Kind::String, presence: Presence::Unsupported(harmless), documentation: advice }
    }

    fn covers(&self, name: &str) -> bool {
        self.name.strip_suffix('*').map_or(self.name == name, |prefix| name.starts_with(prefix))
    }

    /// Whether the same data is copied as safely without it.
    fn is_tuning(&self) -> bool {
        const WORDS: [&str; 8] = ["tasks", "batch", "size", "poll", "retry", "retries", "backoff", "attempts"];
        self.presence == Presence::Superseded || self.name.split('.').any(|word| WORDS.contains(&word))
    }
}

impl Config {
    /// Settings that may name any file.
    #[must_use]
    pub fn new(values: Properties) -> Self {
        Self { values, ..Self::default() }
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// As [`Config::get`], for a setting that must have a value.
    pub fn text(&self, name: &str) -> Result<&str, ConfigError> {
        self.get(name).ok_or_else(|| {
            self.error(
                name,
                format!("Missing required configuration \"{}{name}\" which has no default value.", self.prefix),
            )
        })
    }

    /// A number of at least `minimum`.
    pub fn number<T: FromStr + PartialOrd + Display>(&self, name: &str, minimum: T) -> Result<T, ConfigError> {
        let number: T =
            self.text(name)?.parse().map_err(|_| self.invalid(name, "not a number in the allowed range"))?;
        if number < minimum {
            return Err(self.invalid(name, format!("must be at least {minimum}")));
        }
        Ok(number)
    }

    /// A duration of at least `minimum` milliseconds and at most 49 days.
    pub fn millis(&self, name: &str, minimum: u32) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.number(name, minimum)?.into()))
    }

    pub fn flag(&self, name: &str) -> Result<bool, ConfigError> {
        self.choice(name, &[("true", true), ("false", false)])
    }

    /// One of `choices`, in upper or lower case.
    pub fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T, ConfigError> {
        let value = self.text(name)?;
        let chosen = choices.iter().find(|(choice, _)| choice.eq_ignore_ascii_case(value));
        chosen.map(|(_, chosen)| *chosen).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(choice, _)| *choice).collect();
            self.invalid(name, format!("must be one of: {}", names.join(", ")))
        })
    }

    /// The items between commas; none if the setting is absent.
    #[must_use]
    pub fn list(&self, name: &str) -> Vec<String> {
        let items = self.get(name).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// A Java regular expression that matches whole strings only. Look-around and backreferences are errors.
    pub fn pattern(&self, name: &str) -> Result<Regex, ConfigError> {
        vltava_pattern::linear_regex(self.text(name)?).map_err(|error| self.invalid(name, error))
    }

    /// A Java regular expression, with look-around and backreferences.
    #[doc(hidden)]
    pub fn java_pattern(&self, name: &str) -> Result<vltava_pattern::Pattern, ConfigError> {
        vltava_pattern::Pattern::new(self.text(name)?).map_err(|error| self.invalid(name, error))
    }

    /// A path that [`Config::files`] allows now. Check it again before each use: links can change.
    pub fn path(&self, name: &str) -> Result<PathBuf, ConfigError> {
        let path = PathBuf::from(self.text(name)?);
        self.files.check(&path).map_err(|error| self.invalid(name, error))?;
        Ok(path)
    }

    /// The files that these settings may name.
    #[must_use]
    pub const fn files(&self) -> &FileAccess {
        &self.files
    }

    /// An error that names the setting and its value, with secrets masked.
    pub fn invalid(&self, name: &str, problem: impl Display) -> ConfigError {
        let value = mask(name, self.get(name).unwrap_or_default());
        self.error(name, format!("Invalid value {value} for configuration {}{name}: {problem}", self.prefix))
    }

    /// An error about a setting, with the whole message given.
    pub fn error(&self, name: &str, message: String) -> ConfigError {
        ConfigError { name: format!("{}{name}", self.prefix), message }
    }

    /// As [`Config::get`], for a setting whose empty value has a meaning.
    #[doc(hidden)]
    pub fn get_or_empty(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|value| value.trim())
    }

    #[doc(hidden)]
    pub fn text_or_empty(&self, name: &str) -> Result<&str, ConfigError> {
        self.get_or_empty(name).map_or_else(|| self.text(name), Ok)
    }

    /// As [`Config::list`], for a list that must have items.
    #[doc(hidden)]
    pub fn items(&self, name: &str) -> Result<Vec<String>, ConfigError> {
        Some(self.list(name)).filter(|items| !items.is_empty()).ok_or_else(|| self.invalid(name, "the list is empty"))
    }

    /// Records that a setting has no effect. The warning is logged when the settings are accepted, not at each restart.
    pub fn warn(&self, name: &str, reason: impl Display) {
        self.note(name, format!("has no effect: {reason}"));
    }

    /// As [`Config::warn`], for any statement about a setting.
    pub fn note(&self, name: &str, statement: impl Display) {
        let warning = format!("{}{name} {statement}", self.prefix);
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).insert(warning);
    }

    #[doc(hidden)]
    pub fn take_warnings(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }

    #[doc(hidden)]
    pub fn with_files(self, files: FileAccess) -> Self {
        Self { files, ..self }
    }

    #[doc(hidden)]
    pub fn with_task_id(self, task_id: String) -> Self {
        Self { task_id: Some(task_id), ..self }
    }

    /// Identifies a task that can move between workers, among those of all groups and clusters.
    pub fn task_id(&self) -> Option<&str> {
        self.task_id.as_deref()
    }

    #[doc(hidden)]
    pub fn with_claim_log(self, claim_log: Arc<dyn ClaimLog>) -> Self {
        Self { claim_log: Some(claim_log), ..self }
    }

    /// Present for a task that has a [`Config::task_id`].
    #[doc(hidden)]
    pub const fn claim_log(&self) -> Option<&Arc<dyn ClaimLog>> {
        self.claim_log.as_ref()
    }

    /// Takes the values of these settings from `other`, which also receives the warnings.
    #[doc(hidden)]
    pub fn with_values_of(mut self, other: &Self, names: &[&str]) -> Self {
        self.values.extend(names.iter().filter_map(|name| Some(((*name).to_owned(), other.get(name)?.to_owned()))));
        Self { warnings: Arc::clone(&other.warnings), ..self }
    }

    /// Other settings with the same files and warnings.
    pub fn with_values(&self, values: Properties) -> Self {
        Self { values, ..self.clone() }
    }

    /// Whether the value is the setting's default because none was given.
    #[doc(hidden)]
    pub fn is_defaulted(&self, name: &str) -> bool {
        self.defaulted.contains(&name)
    }

    pub const fn values(&self) -> &Properties {
        &self.values
    }

    /// The settings that start with `prefix`, without it.
    #[doc(hidden)]
    pub fn section(&self, prefix: &str) -> Self {
        let values =
            self.values.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone())));
        let files = self.files.clone();
        let warnings = Arc::clone(&self.warnings);
        Self {
            values: values.collect(),
            prefix: format!("{}{prefix}", self.prefix),
            files,
            task_id: None,
            claim_log: None,
            defaulted: Vec::new(),
            warnings,
        }
    }

    /// Fills in defaults, and fails if a required setting is absent.
    pub fn with_defaults(mut self, settings: &[Setting]) -> Result<Self, ConfigError> {
        for setting in settings {
            match setting.presence {
                Presence::Required => _ = self.text(setting.name)?,
                Presence::Default(default) if self.get(setting.name).is_none() => {
                    self.values.insert(setting.name.to_owned(), default.to_owned());
                    self.defaulted.push(setting.name);
                }
                Presence::Unsupported(harmless)
                    if self.get(setting.name).is_some_and(|value| !value.eq_ignore_ascii_case(harmless)) =>
                {
                    return Err(self.invalid(setting.name, format!("not supported; {}", setting.documentation)));
                }
                Presence::Superseded if self.get(setting.name).is_some() => {
                    self.warn(setting.name, setting.documentation)
                }
                Presence::Default(_) | Presence::Optional | Presence::Superseded | Presence::Unsupported(_) => {}
            }
        }
        Ok(self)
    }

    /// As [`Config::with_defaults`], and warns of each name that is neither declared nor starts with one of `prefixes`.
    /// Fails if it is a misspelling of an absent setting that bears on the data, such as `exclud` for `exclude`.
    #[doc(hidden)]
    pub fn declared(self, settings: &[Setting], prefixes: &[String]) -> Result<Self, ConfigError> {
        for name in self.undeclared(settings, prefixes) {
            let candidates =
                settings.iter().filter_map(|setting| Some((spelling::distance(name, setting.name)?, setting)));
            let nearest = candidates.min_by_key(|(distance, _)| *distance);
            let Some((_, meant)) = nearest else {
                self.warn(name, "it is not a known setting");
                continue;
            };
            let hint = format!("did you mean {}{}?", self.prefix, meant.name);
            let is_set = self.get(meant.name).or_else(|| self.get(&format!("{}.regex", meant.name))).is_some();
            if !is_set && !meant.is_tuning() {
                return Err(self.error(name, format!("{}{name} is not a supported setting; {hint}", self.prefix)));
            }
            self.warn(name, format!("it is not a known setting; {hint}"));
        }
        self.with_defaults(settings)
    }

    pub fn undeclared<'a>(
        &'a self,
        settings: &[Setting],
        prefixes: &[String],
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let is_declared = |name: &str| {
            settings.iter().any(|setting| setting.covers(name))
                || prefixes.iter().any(|prefix| name.starts_with(prefix))
        };
        self.values.keys().map(String::as_str).filter(|name| !is_declared(name)).collect::<Vec<_>>().into_iter()
    }

    /// Settings from `name=value` words, for tests.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Self {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("a name and a value"));
        Self::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &[Setting] =
        &[Setting::required("topic", Kind::String, ""), Setting::with_default("size", Kind::Long, "5", "")];

    fn size(text: &str) -> Result<u8, String> {
        let config = Config::parse(text).section("a.").declared(SETTINGS, &[]);
        config.and_then(|config| config.number("size", 1)).map_err(|error| error.message)
    }

    #[test]
    fn errors_name_the_whole_setting() {
        assert_eq!(size("a.topic=t"), Ok(5));
        assert_eq!(
            size("a.topic=t a.size=0").unwrap_err(),
            "Invalid value 0 for configuration a.size: must be at least 1"
        );
        assert_eq!(size("a.topics=t").unwrap_err(), "a.topics is not a supported setting; did you mean a.topic?");
        assert_eq!(size("a.topic=t a.topics=u a.sise=1 a.other=1"), Ok(5));
        assert_eq!(
            size("a.topic=").unwrap_err(),
            "Missing required configuration \"a.topic\" which has no default value."
        );
    }
}
