//! The connection settings that the source and the sink share.

use vltava_connect_api::{Kind, Setting};

pub(crate) const URL_NAME: &str = "connection.url";
const RESTARTS: &str = "a failed task restarts with back-off";

pub(crate) const URL: Setting = Setting::required(URL_NAME, Kind::String, "jdbc:postgresql://host:port/database");
pub(crate) const USER: Setting = Setting::optional("connection.user", Kind::String, "The database user.");
pub(crate) const PASSWORD: Setting = Setting::optional("connection.password", Kind::Password, "The user's password.");
pub(crate) const ATTEMPTS: Setting = Setting::superseded("connection.attempts", RESTARTS);
pub(crate) const BACKOFF: Setting = Setting::superseded("connection.backoff.ms", RESTARTS);
pub(crate) const DIALECT: Setting =
    Setting::with_default("dialect.name", Kind::String, "PostgreSqlDatabaseDialect", "The only dialect.");
pub(crate) const TIME_ZONE: Setting =
    Setting::with_default("db.timezone", Kind::String, "UTC", "The zone of timestamp columns that have none.");
pub(crate) const QUOTING: Setting = Setting::with_default(
    "quote.sql.identifiers",
    Kind::String,
    "always",
    "With never, names are folded to lower case.",
);
