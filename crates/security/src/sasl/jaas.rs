//! JAAS configuration: the value of `sasl.jaas.config`, and the file that the JVM's options name.

mod java_options;
mod parser;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use java_options::{Program, SystemProperties};

use crate::sasl::settings::{self, ConfigError, SECURITY_PACKAGE, Setting, Settings};

const FILE_PROPERTY: &str = "java.security.auth.login.config";

/// The container image lists here where Bitnami's image finds a JAAS file that no option names.
const MOUNTED_FILES: &str = "VLTAVA_MOUNTED_JAAS_FILES";

pub(super) const PLAIN_MODULE: &str = "plain.PlainLoginModule";
pub(super) const SCRAM_MODULE: &str = "scram.ScramLoginModule";
pub(super) const OAUTHBEARER_MODULE: &str = "oauthbearer.OAuthBearerLoginModule";

/// The system properties that Kafka's broker would have in this environment.
pub(super) fn server_properties() -> BTreeMap<String, String> {
    java_options::from_environment(Program::Server)
}

/// The sections of a JAAS file. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JaasFile {
    path: String,
    sections: BTreeMap<String, Vec<LoginModule>>,
    /// Why the file cannot be used. As in Kafka, that matters only to a listener that has no entry of its own.
    error: Option<ConfigError>,
}

/// One entry: a class, a control flag and options. `Debug` omits the options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, String>,
    /// The line on which the entry begins, from 1.
    pub line: usize,
}

/// A syntax error. It quotes nothing from the text, because any part of a malformed entry may be a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct JaasError {
    pub line: usize,
    pub problem: &'static str,
}

impl JaasFile {
    /// Reads the file that `KAFKA_OPTS` or another variable with a client's JVM options names, if one does.
    pub fn from_environment() -> Result<Self, ConfigError> {
        Self::from_properties(&java_options::from_environment(Program::Client))
    }

    /// The same for a node, which also reads `EXTRA_ARGS` and [`Self::mounted`]. An error is reported when a section is
    /// looked up.
    #[must_use]
    pub fn of_server() -> Self {
        let mut properties = server_properties();
        if let Some(path) = Self::mounted() {
            properties.entry(FILE_PROPERTY.to_owned()).or_insert_with(|| path.display().to_string());
        }
        Self::from_properties(&properties).unwrap_or_else(|error| Self { error: Some(error), ..Self::default() })
    }

    /// The file that is mounted into the container at one of Bitnami's paths.
    #[must_use]
    pub fn mounted() -> Option<PathBuf> {
        std::env::split_paths(&std::env::var_os(MOUNTED_FILES)?).find(|path| path.exists())
    }

    /// Reads the file that `-Djava.security.auth.login.config=` names among these options, if they name one. The other
    /// `-D` options supply the values of `${name}` in the file.
    pub fn from_java_options(options: &str) -> Result<Self, ConfigError> {
        Self::from_properties(&java_options::parse(options))
    }

    /// Parses the text of a file. `properties` supplies the values of `${name}`.
    pub fn parse(text: &str, properties: settings::Lookup<'_>) -> Result<Self, JaasError> {
        Ok(Self { sections: parser::sections(text, properties)?, ..Self::default() })
    }

    /// The sections and their entries, by name.
    #[must_use]
    pub fn sections(&self) -> &BTreeMap<String, Vec<LoginModule>> {
        &self.sections
    }

    fn from_properties(properties: &SystemProperties) -> Result<Self, ConfigError> {
        let Some(location) = properties.get(FILE_PROPERTY) else { return Ok(Self::default()) };
        // To Java, a second `=` means "this file only".
        let location = location.trim_start_matches('=');
        let path = location.strip_prefix("file://").or_else(|| location.strip_prefix("file:")).unwrap_or(location);
        let error = |problem: String| ConfigError::new(format!("JAAS file {path}"), problem);
        let text = settings::read_text_lossy(Path::new(path)).map_err(error)?;
        let file = Self::parse(&text, &|name| properties.get(name).cloned());
        Ok(Self { path: path.to_owned(), ..file.map_err(|syntax| error(syntax.to_string()))? })
    }

    fn context(&self, section: &str) -> Option<Result<JaasContext, ConfigError>> {
        if let Some(error) = &self.error {
            return Some(Err(error.clone()));
        }
        let modules = self.sections.get(section)?.clone();
        Some(JaasContext::new(format!("section {section} of JAAS file {}", self.path), modules))
    }
}

impl LoginModule {
    /// Parses a value of `sasl.jaas.config`, which has exactly one entry.
    pub fn parse(text: &str) -> Result<Self, JaasError> {
        parser::single_module(text)
    }

    pub(super) fn is(&self, module: &str) -> bool {
        self.class.strip_prefix(SECURITY_PACKAGE) == Some(module)
    }

    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// The options whose names begin with `prefix`, without it.
    pub(super) fn options_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.options.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("LoginModule").field("class", &self.class).finish_non_exhaustive()
    }
}

/// The entries that apply to one client, or to one mechanism of a listener. All are of built-in classes.
pub(super) struct JaasContext {
    origin: String,
    modules: Vec<LoginModule>,
}

impl JaasContext {
    /// Kafka's precedence: the setting with both prefixes, the section `<listener>.KafkaServer`, then `KafkaServer`.
    pub fn of_listener(settings: &Settings<'_>, listener: &str, file: &JaasFile) -> Result<Option<Self>, ConfigError> {
        if let Some(inline) = settings.get_specific("sasl.jaas.config") {
            return Self::inline(&inline).map(Some);
        }
        let own_section = format!("{}.KafkaServer", listener.to_lowercase());
        file.context(&own_section).or_else(|| file.context("KafkaServer")).transpose()
    }

    /// Kafka's precedence: the setting, then the section `KafkaClient`.
    pub fn of_client(settings: &Settings<'_>, file: &JaasFile) -> Result<Option<Self>, ConfigError> {
        match settings.get("sasl.jaas.config") {
            Some(inline) => Self::inline(&inline).map(Some),
            None => file.context("KafkaClient").transpose(),
        }
    }

    pub fn modules<'a>(&'a self, module: &'a str) -> impl Iterator<Item = &'a LoginModule> {
        self.modules.iter().filter(move |entry| entry.is(module))
    }

    pub fn error(&self, problem: impl ToString) -> ConfigError {
        ConfigError::new(&self.origin, problem)
    }

    fn inline(setting: &Setting) -> Result<Self, ConfigError> {
        let module = LoginModule::parse(&setting.value).map_err(|error| setting.error(error))?;
        Self::new(setting.name.clone(), vec![module])
    }

    /// Entries of other classes, such as Kerberos, only log the JVM itself in. They are skipped if a built-in one remains.
    fn new(origin: String, modules: Vec<LoginModule>) -> Result<Self, ConfigError> {
        let built_in = [PLAIN_MODULE, SCRAM_MODULE, OAUTHBEARER_MODULE];
        let (modules, others): (Vec<_>, Vec<_>) =
            modules.into_iter().partition(|entry| built_in.iter().any(|module| entry.is(module)));
        let has_curly_quotes = |entry: &&LoginModule| entry.options.values().any(|value| value.starts_with('\u{201c}'));
        if let Some(entry) = modules.iter().find(has_curly_quotes) {
            tracing::warn!("{origin}: line {}: curly quotes are part of a value; use straight ones", entry.line);
        }
        let Some(other) = others.first() else { return Ok(Self { origin, modules }) };
        let class = if other.class.ends_with("Module") { &other.class } else { "on this line" };
        let built_in = built_in.map(|module| format!("{SECURITY_PACKAGE}{module}")).join(", ");
        let problem = format!("line {}: Vltava cannot load the login module {class}; it has {built_in}", other.line);
        if modules.is_empty() {
            return Err(ConfigError::new(origin, problem));
        }
        tracing::warn!("{origin}: {problem}. The entry has no effect");
        Ok(Self { origin, modules })
    }
}
