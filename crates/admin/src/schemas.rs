//! Checks, registers and deletes the schemas of a registry.

use vltava_acl::Operation;
use vltava_schema::Reference;
use vltava_schema_client::{Client, Definition, Error, Registered, Version};

/// The topic in which a registry stores its schemas.
pub const TOPIC: &str = "_schemas";

/// The config without which the brokers refuse to delete that topic.
pub(crate) const DELETABLE: &str = "vltava.schema.registry.deletable";

/// What registering a schema would do.
#[derive(Debug, Default)]
pub struct Checked {
    /// Why the registry would refuse it.
    pub problems: Vec<String>,
    pub is_new_subject: bool,
    /// The version that already has this schema. Registering it again changes nothing.
    pub existing_version: Option<i32>,
}

/// The changes that the registry would not refuse whatever the input.
#[derive(Debug, serde::Serialize)]
pub struct Offers {
    register: bool,
    configure: bool,
    delete: bool,
}

/// The mode of a subject or of the registry, such as `READWRITE`. Empty if it is unknown.
#[derive(Debug)]
struct Mode(String);

/// A version, and whether it is soft-deleted. Such a version is found only with `deleted`.
pub async fn find(
    client: &Client,
    subject: &str,
    version: Version,
    deleted: bool,
) -> Result<(Registered, bool), Error> {
    match client.version(subject, version).await {
        Err(error) if deleted && error.status() == Some(404) => Ok((client.any_version(subject, version).await?, true)),
        live => live.map(|found| (found, false)),
    }
}

/// Resolves `target`, which is `SUBJECT` or `SUBJECT:VERSION`.
pub async fn reference(client: &Client, name: &str, target: &str) -> Result<Reference, Error> {
    let (subject, version) = subject_and_version(target);
    let found = client.version(subject, version).await?;
    Ok(Reference { name: name.to_owned(), subject: found.subject, version: found.version })
}

pub async fn check(client: &Client, subject: &str, definition: &Definition, normalize: bool) -> Result<Checked, Error> {
    let mut checked = match client.versions(subject, false).await {
        Err(error) if error.code() == Some(Error::SUBJECT_NOT_FOUND) => {
            client.parse(definition).await?.validate(normalize).map_err(Error::Schema)?;
            Checked { is_new_subject: true, ..Checked::default() }
        }
        Err(error) => return Err(error),
        Ok(_) => match client.lookup(subject, definition, normalize).await {
            Ok(found) => return Ok(Checked { existing_version: Some(found.version), ..Checked::default() }),
            Err(_) => Checked { problems: client.check(subject, definition, normalize).await?, ..Checked::default() },
        },
    };
    let mode = Mode::of(client, Some(subject)).await?;
    if !mode.allows_registration() {
        checked.problems.push(format!("the subject's mode is {}, so a new schema cannot be registered", mode.0));
    }
    Ok(checked)
}

/// Returns the schema's id, and its version if this user may look that up.
pub async fn register(
    client: &Client,
    subject: &str,
    definition: &Definition,
    normalize: bool,
) -> Result<(i32, Option<i32>), Error> {
    let id = client.register(subject, definition, normalize).await?;
    Ok((id, client.lookup(subject, definition, normalize).await.ok().map(|found| found.version)))
}

/// Deletes one version or all, and returns their numbers. A permanent deletion includes the soft one that must precede it.
pub async fn delete(
    client: &Client,
    subject: &str,
    version: Option<Version>,
    permanent: bool,
) -> Result<Vec<i32>, Error> {
    // Both steps must mean the same version.
    let version = match version {
        Some(Version::Latest) => Some(Version::Number(client.version(subject, Version::Latest).await?.version)),
        other => other,
    };
    let mut deleted = client.delete(subject, version, false).await;
    let code = deleted.as_ref().err().map(Error::code);
    if permanent && matches!(code, None | Some(Some(Error::SUBJECT_SOFT_DELETED | Error::VERSION_SOFT_DELETED))) {
        deleted = client.delete(subject, version, true).await;
    }
    deleted
}

/// `SUBJECT` or `SUBJECT:VERSION`. A subject may itself have colons.
#[must_use]
pub fn subject_and_version(text: &str) -> (&str, Version) {
    let versioned = text.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    versioned.unwrap_or((text, Version::Latest))
}

impl Offers {
    /// Without a subject, only the registry's mode counts.
    pub async fn of(client: &Client, subject: Option<&str>) -> Result<Self, Error> {
        let mode = Mode::of(client, subject).await?;
        let allowed = match subject {
            Some(subject) => Some(client.operations(subject).await?),
            None => None,
        };
        let may = |operation: Operation| allowed.as_ref().is_none_or(|all| all.iter().any(|it| it == operation.name()));
        Ok(Self {
            register: mode.allows_registration() && may(Operation::Write),
            configure: mode.allows_changes() && may(Operation::AlterConfigs),
            delete: mode.allows_changes() && may(Operation::Delete),
        })
    }
}

impl Mode {
    /// Without a subject, the registry's mode.
    async fn of(client: &Client, subject: Option<&str>) -> Result<Self, Error> {
        let mode = match subject {
            Some(subject) => client.mode(subject).await,
            None => client.global_mode().await,
        };
        match mode {
            Err(error) if error.is_retriable() => Err(error),
            // Another registry may have no modes, or hide them from this user.
            mode => Ok(Self(mode.unwrap_or_default())),
        }
    }

    fn allows_changes(&self) -> bool {
        !self.0.starts_with("READONLY")
    }

    fn allows_registration(&self) -> bool {
        self.allows_changes() && self.0 != "IMPORT"
    }
}
