//! Reaches the database: TCP, TLS and the login.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Buf as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;
use vltava_connect_api::{Config, ConfigError};

use super::connection::{Connection, Socket};
use crate::postgres::connection::predecessor::Predecessor;
use crate::postgres::connection::tls::Trust;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Fixes the text format of values, and lifts the time limits that would end a snapshot. Without `row_security`, a
/// policy fails the snapshot instead of hiding rows from it. No commit of the connector's waits for a standby, which could be
/// the connector itself. The server would end the stream at a byte of a `SQL_ASCII` database that is not UTF-8.
const SESSION: &str = "SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET IntervalStyle = 'postgres'; \
    SET extra_float_digits = 3; SET bytea_output = 'hex'; SET standard_conforming_strings = on; \
    SET row_security = off; SET synchronous_commit = local; \
    SELECT set_config('client_encoding', 'SQL_ASCII', false) WHERE current_setting('server_encoding') = 'SQL_ASCII'; \
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('statement_timeout', 'lock_timeout', \
    'transaction_timeout', 'idle_session_timeout', 'idle_in_transaction_session_timeout')";

/// The requests of an `Authentication` message.
const ACCEPTED: u32 = 0;
const CLEAR_TEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub(crate) struct Endpoint {
    database: String,
    host: String,
    port: u16,
    user: String,
    password: Option<String>,
    /// Absent if TLS is disabled.
    trust: Option<Trust>,
    requires_tls: bool,
    /// The client's certificate and key.
    identity: Option<(PathBuf, PathBuf)>,
    pub(crate) predecessor: Option<Predecessor>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Sql,
    /// Takes replication commands as well as SQL.
    Replication,
}

impl Endpoint {
    pub(crate) fn new(config: &Config) -> Result<Self, ConfigError> {
        let path = |name| config.get(name).map(|_| config.path(name)).transpose();
        let roots = path("database.sslrootcert")?;
        let (trust, requires_tls) = match config.text("database.sslmode")?.to_ascii_lowercase().as_str() {
            "disable" => (None, false),
            "allow" | "prefer" => (Some(Trust::Any), false),
            "require" => (Some(roots.map_or(Trust::Any, Trust::File)), true),
            "verify-ca" | "verify-full" => (Some(roots.map_or(Trust::System, Trust::File)), true),
            _ => {
                let problem = "must be one of: disable, allow, prefer, require, verify-ca, verify-full";
                return Err(config.invalid("database.sslmode", problem));
            }
        };
        let identity = match (path("database.sslcert")?, path("database.sslkey")?) {
            (None, None) => None,
            _ => Some((config.path("database.sslcert")?, config.path("database.sslkey")?)),
        };
        Ok(Self {
            database: config.text("database.dbname")?.to_owned(),
            host: config.text("database.hostname")?.trim_matches(['[', ']']).to_owned(),
            port: config.number("database.port", 1)?,
            user: config.text("database.user")?.to_owned(),
            password: config.get("database.password").map(str::to_owned),
            trust,
            requires_tls,
            identity,
            predecessor: Predecessor::new(config)?,
        })
    }

    pub(crate) async fn connect(&self, protocol: Protocol) -> anyhow::Result<Connection> {
        let connecting = async {
            let mut connection = Connection::new(self.open().await?);
            self.log_in(&mut connection, protocol).await?;
            connection.execute(SESSION).await?;
            if let Some(predecessor) = self.predecessor.as_ref().filter(|_| protocol == Protocol::Replication) {
                connection.execute(&predecessor.mark_statement()).await?;
            }
            anyhow::Ok(connection)
        };
        let outcome = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        outcome.unwrap_or_else(|elapsed| Err(elapsed.into())).with_context(|| {
            let Self { database, host, port, user, .. } = self;
            match protocol {
                Protocol::Sql => format!("cannot connect to database {database} at {host}:{port}"),
                Protocol::Replication => format!(
                    "cannot open a replication connection to {host}:{port}, which needs a free place in \
                     max_wal_senders and: ALTER ROLE \"{user}\" REPLICATION"
                ),
            }
        })
    }

    async fn open(&self) -> anyhow::Result<Box<dyn Socket>> {
        let mut socket = vltava_host::net::connect(&self.host, self.port).await?;
        socket.set_nodelay(true)?;
        let Some(trust) = &self.trust else { return Ok(Box::new(socket)) };
        let mut request = bytes::BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        if socket.read_u8().await? != b'S' {
            ensure!(!self.requires_tls, "the server does not offer TLS, which database.sslmode requires");
            return Ok(Box::new(socket));
        }
        let connector = TlsConnector::from(Arc::new(self.tls_config(trust).await?));
        Ok(Box::new(connector.connect(ServerName::try_from(self.host.clone())?, socket).await?))
    }

    async fn tls_config(&self, trust: &Trust) -> anyhow::Result<ClientConfig> {
        let builder = trust.builder("database.sslrootcert")?;
        let Some((certificate, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
        let key = tokio::fs::read(key).await.context("cannot read database.sslkey")?;
        let key = PrivateKeyDer::from_pem_slice(&key).ok().or_else(|| PrivateKeyDer::try_from(key).ok());
        Ok(builder.with_client_auth_cert(
            chain.context("cannot read database.sslcert")?,
            key.context("database.sslkey is not an unencrypted key in PEM or DER")?,
        )?)
    }

    async fn log_in(&self, connection: &mut Connection, protocol: Protocol) -> anyhow::Result<()> {
        let parameters = [
            ("user", self.user.as_str()),
            ("database", self.database.as_str()),
            ("client_encoding", "UTF8"),
            ("application_name", "vltava-connect"),
        ];
        let replication = (protocol == Protocol::Replication).then_some(("replication", "database"));
        connection.send(|out| frontend::startup_message(parameters.into_iter().chain(replication), out)).await?;
        let password = || self.password.as_deref().map(str::as_bytes).context("the server asks for database.password");
        let mut scram = None;
        loop {
            let (tag, mut body) = connection.reader.next().await?;
            match tag {
                b'Z' => break,
                b'R' => {}
                _ => continue,
            }
            match (body.try_get_u32()?, &mut scram) {
                (ACCEPTED, None) => {}
                (CLEAR_TEXT, None) => {
                    let password = password()?;
                    connection.send(|out| frontend::password_message(password, out)).await?;
                }
                (MD5, None) => {
                    let hash = md5_hash(self.user.as_bytes(), password()?, body.try_get_u32()?.to_be_bytes());
                    connection.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
                }
                (SASL, None) => {
                    let scram = scram.insert(ScramSha256::new(password()?, ChannelBinding::unsupported()));
                    connection.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
                }
                (SASL_CONTINUE, Some(scram)) => {
                    scram.update(&body)?;
                    connection.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                }
                (SASL_FINAL, Some(exchange)) => {
                    exchange.finish(&body)?;
                    scram = None;
                }
                (request, _) => bail!("authentication request {request} is not supported; use scram-sha-256"),
            }
        }
        ensure!(scram.is_none(), "the server did not finish the SCRAM exchange");
        Ok(())
    }
}
