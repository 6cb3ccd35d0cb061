//! Connects with a JDBC URL.

use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio_postgres::Client;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tracing::warn;
use vltava_connect_api::{Config, ConfigError};
use vltava_host::task;

use super::Connection;
use super::driver::{self, TimeZone};
use super::settings::{DIALECT, PASSWORD, URL_NAME, USER};
use super::tls::Trust;

/// For a URL with one host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// The JDBC driver's default `connectTimeout`, after which the next host is tried.
const NEXT_HOST_TIMEOUT: Duration = Duration::from_secs(10);

/// How soon a server that has vanished is noticed.
const TCP_TIMEOUT: Duration = Duration::from_secs(60);

/// Fixes the text format of values.
const FORMATS: [(&str, &str); 4] =
    [("DateStyle", "ISO"), ("IntervalStyle", "postgres"), ("extra_float_digits", "3"), ("bytea_output", "hex")];

pub(crate) struct Database {
    /// With their ports. There is at least one.
    hosts: Vec<(String, u16)>,
    /// Has no host, because the client would wait without end for one that accepts a connection and does not answer.
    config: tokio_postgres::Config,
    trust: Trust,
    search_path: Option<String>,
    time_zone: TimeZone,
    may_prepare: bool,
}

impl Database {
    pub(crate) fn new(settings: &Config) -> Result<Self, ConfigError> {
        settings.choice(DIALECT.name, &[("PostgreSqlDatabaseDialect", ())])?;
        let invalid = |problem: &str| settings.invalid(URL_NAME, problem);
        let url = settings.text(URL_NAME)?.trim_start_matches("jdbc:");
        let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
        let (hosts, mut config) = parse_address(address)
            .ok_or_else(|| invalid("write jdbc:postgresql://host:port/database; other databases need a Java worker"))?;
        config.application_name("vltava-connect").keepalives_idle(TCP_TIMEOUT / 2).tcp_user_timeout(TCP_TIMEOUT);
        let mut may_prepare = true;
        let mut mode = None;
        let mut default_mode = "prefer";
        let mut roots = None;
        let mut search_path = None;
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
        Ok(Self { hosts, config, trust, search_path, time_zone: TimeZone::new(settings)?, may_prepare })
    }

    /// Passes over the standbys among several hosts.
    pub(crate) fn for_writing(mut self) -> Self {
        if self.hosts.len() > 1 {
            self.config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        self
    }

    /// The hosts and the database, without credentials.
    pub(crate) fn address(&self) -> String {
        let hosts = Vec::from_iter(self.hosts.iter().map(|(host, port)| format!("{host}:{port}"))).join(",");
        format!("{hosts}/{}", self.config.get_dbname().unwrap_or_default())
    }

    /// The connection closes when it is dropped.
    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let client = self.connect_to_any_host().await.context("cannot connect to the database at connection.url")?;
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

    async fn connect_to_any_host(&self) -> anyhow::Result<Client> {
        if let [(host, port)] = &self.hosts[..] {
            return self.connect_to(host, *port, CONNECT_TIMEOUT).await;
        }
        let timeout = self.config.get_connect_timeout().copied().unwrap_or(NEXT_HOST_TIMEOUT);
        let mut failures = Vec::new();
        for (host, port) in &self.hosts {
            match self.connect_to(host, *port, timeout).await {
                Ok(client) => return Ok(client),
                Err(error) => failures.push(format!("host {}: {error:#}", failures.len() + 1)),
            }
        }
        bail!(failures.join("; "))
    }

    async fn connect_to(&self, host: &str, port: u16, timeout: Duration) -> anyhow::Result<Client> {
        let mut config = self.config.clone();
        let connecting = config.host(host).port(port).connect(self.trust.connector()?);
        let (client, connection) = tokio::time::timeout(timeout, connecting).await??;
        task::spawn(async move {
            if let Err(error) = connection.await {
                warn!("the database connection ended: {:#}", anyhow::Error::from(error));
            }
        });
        Ok(client)
    }
}

/// Divides a URL without parameters into its hosts and the rest.
fn parse_address(address: &str) -> Option<(Vec<(String, u16)>, tokio_postgres::Config)> {
    let parsed: tokio_postgres::Config = address.parse().ok()?;
    let hosts = parsed.get_hosts().iter().zip(parsed.get_ports()).map(|(host, port)| match host {
        Host::Tcp(name) => Some((name.clone(), *port)),
        Host::Unix(_) => None,
    });
    let hosts: Vec<_> = hosts.collect::<Option<_>>()?;
    let mut config = tokio_postgres::Config::new();
    if let Some(user) = parsed.get_user() {
        config.user(user);
    }
    if let Some(password) = parsed.get_password() {
        config.password(password);
    }
    if let Some(name) = parsed.get_dbname() {
        config.dbname(name);
    }
    (address.starts_with("postgres") && address.contains("://") && !hosts.is_empty()).then_some((hosts, config))
}
