//! The properties of PostgreSQL's JDBC driver that do not concern the login or TLS, and the session's time zone.

use std::borrow::Cow;
use std::time::Duration;

use tokio_postgres::config::TargetSessionAttrs;
use vltava_connect_api::mask::mask;
use vltava_connect_api::{Config, ConfigError, Kind, Setting};

use super::settings::{ATTEMPTS, BACKOFF, PASSWORD, TIME_ZONE, URL, USER};
use crate::postgres::values::calendar;

pub(crate) const PROPERTIES: Setting =
    Setting::optional("connection.*", Kind::String, "A parameter of connection.url, such as connection.sslmode.");
pub(crate) const CREDENTIALS_PROVIDER: Setting = Setting::unsupported(
    "jdbc.credentials.provider.class",
    "io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider",
    "use connection.user and connection.password",
);
pub(crate) const CALENDAR: Setting =
    Setting::superseded("date.calendar.system", "dates are in the proleptic Gregorian calendar, as in PostgreSQL");

/// Properties with these beginnings decide who is trusted or what may be written, so they cannot be ignored.
const PROTECTIVE_PREFIXES: [&str; 10] = [
    "ssl",
    "gss",
    "sspi",
    "kerberos",
    "jaas",
    "channelbinding",
    "requireauth",
    "authentication",
    "socketfactory",
    "readonly",
];

/// The zone of columns that have none.
#[derive(Clone)]
pub(crate) struct TimeZone(String);

impl TimeZone {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let name = config.text(TIME_ZONE.name)?.trim_start_matches("Etc/");
        if ["UTC", "GMT", "Z"].iter().any(|utc| utc.eq_ignore_ascii_case(name)) {
            return Ok(Self("UTC".to_owned()));
        }
        let name = config.text(TIME_ZONE.name)?;
        let offset = name.trim_start_matches("UTC").trim_start_matches("GMT");
        if !offset.starts_with(['+', '-']) {
            return Ok(Self(name.to_owned()));
        }
        // Java counts east of Greenwich as positive, and PostgreSQL's POSIX zones count west.
        let seconds = calendar::offset_seconds(offset).filter(|seconds| seconds % 60 == 0);
        let minutes = seconds.ok_or_else(|| config.invalid(TIME_ZONE.name, "write an offset as +02:00"))? / 60;
        let sign = if minutes > 0 { '-' } else { '+' };
        Ok(Self(format!("UTC{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)))
    }

    /// As PostgreSQL's `TimeZone`.
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_utc(&self) -> bool {
        self.0 == "UTC"
    }
}

/// The properties that are given as `connection.NAME`, followed by those of the URL, which take precedence.
pub(crate) fn properties<'a>(config: &'a Config, query: &'a str) -> impl Iterator<Item = (Cow<'a, str>, Cow<'a, str>)> {
    let names = config.values().keys().map(String::as_str);
    names
        .filter(|name| [URL, USER, PASSWORD, ATTEMPTS, BACKOFF].iter().all(|setting| setting.name != *name))
        .filter_map(|name| Some((name.strip_prefix("connection.")?.into(), config.get(name)?.into())))
        .chain(form_urlencoded::parse(query.as_bytes()))
}

/// Applies a property, or logs that it has no effect.
pub(crate) fn apply(
    settings: &Config,
    config: &mut tokio_postgres::Config,
    name: &str,
    value: &str,
) -> Result<(), String> {
    let is_protective = PROTECTIVE_PREFIXES.iter().any(|prefix| name.to_ascii_lowercase().starts_with(prefix));
    // A name has its value in it if the equals sign was escaped.
    let shown = mask("", name);
    match (name, value) {
        ("options", _) => _ = config.options(value),
        ("connectTimeout", _) => match value.parse().map_err(|_| "connectTimeout must be a number of seconds")? {
            0 => {}
            seconds => _ = config.connect_timeout(Duration::from_secs(seconds)),
        },
        ("targetServerType", "primary" | "master") => _ = config.target_session_attrs(TargetSessionAttrs::ReadWrite),
        ("targetServerType", "secondary" | "slave") => _ = config.target_session_attrs(TargetSessionAttrs::ReadOnly),
        // The connectors behave like this anyway.
        ("tcpKeepAlive", "true")
        | ("readOnly", "false")
        | ("gssEncMode", "disable" | "allow" | "prefer")
        | ("channelBinding", "disable" | "prefer") => {}
        _ if is_protective => return Err(format!("the parameter {shown} is not supported")),
        _ => settings.warn(&shown, "it is a property of the JDBC driver"),
    }
    Ok(())
}
