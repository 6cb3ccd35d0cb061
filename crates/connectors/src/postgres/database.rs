//! Connects with a JDBC URL.

use std::time::Duration;

use anyhow::Context as _;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use vltava_connect_api::{Config, ConfigError};
use vltava_host::task;

use super::connection::Connection;
use super::driver::{self, TimeZone};
use super::settings::{DIALECT, PASSWORD, URL_NAME, USER};
use super::tls::Trust;

/// For each host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The JDBC driver's default `connectTimeout`, after which the next host is tried.
const NEXT_HOST_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon a server that has vanished is noticed.
const TCP_TIMEOUT: Duration = Duration::from_secs(60);

/// Fixes the text format of values.
const FORMATS: [(&str, &str); 4] =
    [("DateStyle", "ISO"), ("IntervalStyle", "postgres"), ("extra_float_digits", "3"), ("bytea_output", "hex")];

pub(super) struct Database {
    config: tokio_postgres::Config,
    trust: Trust,
    search_path: Option<String>,
    time_zone: TimeZone,
    may_prepare: bool,
}

impl Database {
    pub(super) fn new(settings: &Config) -> Result<Self, ConfigError> {
        settings.choice(DIALECT.name, &[("PostgreSqlDatabaseDialect", ())])?;
        let invalid = |problem: &str| settings.invalid(URL_NAME, problem);
        let url = settings.text(URL_NAME)?.trim_start_matches("jdbc:");
        let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
        let config = address.parse::<tokio_postgres::Config>().ok().filter(|config| {
            let hosts = config.get_hosts();
            let has_hosts = !hosts.is_empty() && hosts.iter().all(|host| matches!(host, Host::Tcp(_)));
            address.starts_with("postgres") && address.contains("://") && has_hosts
        });
        let mut config = config
            .ok_or_else(|| invalid("write jdbc:postgresql://host:port/database; other databases need a Java worker"))?;
        config.application_name("vltava-connect").keepalives_idle(TCP_TIMEOUT / 2).tcp_user_timeout(TCP_TIMEOUT);
        if config.get_hosts().len() > 1 {
            config.connect_timeout(NEXT_HOST_TIMEOUT);
        }
        let mut may_prepare = true;
        let (mut mode, mut default_mode, mut roots, mut search_path) = (None, "prefer", None, None);
        for (name, value) in driver::properties(settings, parameters) {
            match &*name {
                "user" => _ = config.user(value),
                "password" => _ = config.password(&*value),
                "ApplicationName" => _ = config.application_name(value),
                "currentSchema" => search_path = Some(value.into_owned()),
                "prepareThreshold" => may_prepare = value != "0",
                "ssl" if value != "false" => default_mode = "verify-full",
                "sslmode" => mode = Some(value),
                "sslrootcert" => {
                    settings.files().check((*value).as_ref()).map_err(|error| invalid(&error.to_string()))?;
                    roots = Some(value.into_owned().into());
                }
                // Parameters always take the type of their column.
                "ssl" | "stringtype" => {}
                _ => driver::apply(settings, &mut config, &name, &value).map_err(|problem| invalid(&problem))?,
            }
        }
        let (ssl_mode, trust) = match mode.as_deref().unwrap_or(default_mode) {
            "disable" => (SslMode::Disable, Trust::Any),
            "prefer" => (SslMode::Prefer, Trust::Any),
            "require" => (SslMode::Require, roots.map_or(Trust::Any, Trust::File)),
            "verify-ca" | "verify-full" => (SslMode::Require, roots.map_or(Trust::System, Trust::File)),
            _ => return Err(invalid("sslmode must be disable, prefer, require, verify-ca or verify-full")),
        };
        config.ssl_mode(ssl_mode);
        if let Some(user) = settings.get(USER.name) {
            config.user(user);
        }
        if let Some(password) = settings.get(PASSWORD.name) {
            config.password(password);
        }
        Ok(Self { config, trust, search_path, time_zone: TimeZone::new(settings)?, may_prepare })
    }

    /// Passes over the standbys among several hosts.
    pub(super) fn for_writing(mut self) -> Self {
        if self.config.get_hosts().len() > 1 {
            self.config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        self
    }

    /// The connection closes when it is dropped.
    pub(super) async fn connect(&self) -> anyhow::Result<Connection> {
        let timeout = CONNECT_TIMEOUT * self.config.get_hosts().len() as u32;
        let connecting = tokio::time::timeout(timeout, self.config.connect(self.trust.connector()?));
        let connected = connecting.await.map_err(anyhow::Error::from).and_then(|connected| Ok(connected?));
        let (client, connection) = connected.context("cannot connect to the database at connection.url")?;
        task::spawn(async move {
            if let Err(error) = connection.await {
                tracing::warn!("the database connection ended: {:#}", anyhow::Error::from(error));
            }
        });
        let application_name = self.config.get_application_name().unwrap_or_default();
        let mut connection = Connection::new(client, application_name, self.may_prepare).await?;
        for (name, value) in FORMATS {
            connection.set(name, value).await?;
        }
        connection.set("TimeZone", self.time_zone.name()).await.context("invalid db.timezone")?;
        if let Some(search_path) = &self.search_path {
            connection.set("search_path", search_path).await?;
        }
        Ok(connection)
    }
}
