//! `vltava schemas`: the subjects and versions of the schema registry.

mod file;

use std::io::Write as _;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use vltava_admin::schemas::{self, Checked};
use vltava_schema::Level;
use vltava_schema::wire::{Part, SchemaId};
use vltava_schema_client::{Client, Error, Registered, Version};

use super::registry::Registry;
use super::report::{Format, Report, Selection};
use super::{Common, Outcome};
use crate::console::{Console, printable_lines};
use crate::failures::together;
use file::SchemaFile;

const CONCURRENT_REQUESTS: usize = 8;
const COLUMNS: &[&str] = &["subject", "version", "id", "type"];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the subjects with their latest versions, or all versions of one subject.
    List(List),
    /// Print a schema.
    #[command(alias = "describe")]
    Get(Get),
    /// Register a schema as the next version of a subject.
    #[command(alias = "create")]
    Register(Candidate),
    /// Check whether a schema is compatible with a subject. Exits with 1 if not.
    Check(Candidate),
    /// Show or set which changes a subject accepts.
    Compatibility(Compatibility),
    /// Delete a subject, or one of its versions.
    Delete(Delete),
}

#[derive(Debug, Args)]
struct Connection {
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub struct List {
    /// The subject whose versions to list.
    subject: Option<String>,
    /// Include what is soft-deleted.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
#[command(disable_version_flag = true)]
pub struct Get {
    /// The subject, such as orders-value.
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// A version number, or latest.
    #[arg(long, default_value_t)]
    version: Version,
    /// The schema with this id, instead of a subject's.
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<i32>,
    /// Also find a soft-deleted version.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub struct Candidate {
    /// The subject: usually TOPIC-value or TOPIC-key.
    subject: String,
    #[command(flatten)]
    file: SchemaFile,
    /// Ignore differences of order that have no meaning.
    #[arg(long)]
    normalize: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub struct Compatibility {
    /// The subject.
    #[arg(required_unless_present = "global")]
    subject: Option<String>,
    /// The new level: NONE, or BACKWARD, FORWARD or FULL with an optional _TRANSITIVE.
    level: Option<Level>,
    /// Show or set the level of all subjects that have none of their own.
    #[arg(long, value_name = "LEVEL", conflicts_with = "subject")]
    global: Option<Option<Level>>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
#[command(disable_version_flag = true)]
pub struct Delete {
    /// The subject.
    subject: String,
    /// Only this version: a number, or latest.
    #[arg(long)]
    version: Option<Version>,
    /// Also remove the schemas, so that their records can no longer be decoded.
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    connection: Connection,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List(arguments) => list(arguments, console).await,
        Command::Get(arguments) => get(arguments, console).await,
        Command::Register(arguments) => register(arguments, console).await,
        Command::Check(arguments) => check(arguments, console).await,
        Command::Compatibility(arguments) => compatibility(arguments, console).await,
        Command::Delete(arguments) => delete(arguments, console).await,
    }
}

impl Connection {
    async fn open(&self, console: &mut Console<'_>) -> anyhow::Result<Client> {
        if self.registry.named(&self.common.settings(&[])?).is_none() {
            // The registry is the cluster's, so a lost quorum concerns it too.
            self.common.admin(console).await?;
        }
        self.registry.connect(&self.common, &[]).await
    }

    fn show(&self, columns: &[&'static str], row: Vec<Value>, console: &mut Console<'_>) -> Outcome {
        let mut report = Report::new(columns);
        report.push(row);
        self.common.show(&report, console)
    }
}

async fn list(List { subject, deleted, selection, connection }: List, console: &mut Console<'_>) -> Outcome {
    let client = &connection.open(console).await?;
    let wanted: Vec<_> = match subject {
        None => client.subjects(deleted).await?.into_iter().map(|subject| (subject, Version::Latest)).collect(),
        Some(subject) => {
            let versions = client.versions(&subject, deleted).await?;
            versions.into_iter().map(|number| (subject.clone(), Version::Number(number))).collect()
        }
    };
    let fetch =
        |(subject, version): (String, Version)| async move { schemas::find(client, &subject, version, deleted).await };
    let mut versions = stream::iter(wanted).map(fetch).buffered(CONCURRENT_REQUESTS);
    let columns = [COLUMNS, deleted.then_some("deleted").as_slice()].concat();
    let mut report = Report::new(&columns);
    let mut denials = Vec::new();
    while let Some(outcome) = versions.next().await {
        match outcome {
            // It was deleted after it was listed.
            Err(error) if matches!(error.code(), Some(Error::SUBJECT_NOT_FOUND | Error::VERSION_NOT_FOUND)) => {}
            Err(error) if error.status() == Some(403) => denials.push(Err(error.into())),
            Err(error) => return Err(error.into()),
            Ok((found, is_deleted)) => {
                report.push(row(&found).into_iter().chain(deleted.then_some(is_deleted.into())).collect())
            }
        }
    }
    connection.common.show(&selection.apply(&report)?, console)?;
    together(denials)
}

async fn get(Get { subject, version, id, deleted, connection }: Get, console: &mut Console<'_>) -> Outcome {
    let client = connection.open(console).await?;
    let (mut cells, definition) = if let Some(id) = id {
        let definition = client.definition(SchemaId::Id(id)).await?;
        (vec![Value::Null, Value::Null, json!(id), json!(definition.format)], definition)
    } else {
        let subject = subject.unwrap_or_default();
        let found =
            if deleted { client.any_version(&subject, version).await } else { client.version(&subject, version).await };
        let of_values = Part::Value.subject(&subject);
        if found.as_ref().is_err_and(|error| error.code() == Some(Error::SUBJECT_NOT_FOUND))
            && client.versions(&of_values, false).await.is_ok()
        {
            bail!("the subject {subject} does not exist; did you mean {of_values}?");
        }
        let found = found?;
        (row(&found), found.definition)
    };
    if connection.common.output != Format::Table {
        cells.extend([json!(definition.references), json!(definition.text)]);
        return connection.show(&[COLUMNS, &["references", "schema"]].concat(), cells, console);
    }
    let text = vltava_schema::Json::parse(&definition.text).map_or(definition.text, |json| json.pretty());
    let text = if console.is_terminal { printable_lines(&text.replace("\r\n", "\n")) } else { text };
    Ok(writeln!(console.out, "{}", text.trim_end())?)
}

async fn register(Candidate { subject, file, normalize, connection }: Candidate, console: &mut Console<'_>) -> Outcome {
    let source = file.read()?;
    let client = connection.open(console).await?;
    let definition = file.with_references(source, &client).await?;
    let (id, version) = schemas::register(&client, &subject, &definition, normalize)
        .await
        .with_context(|| format!("cannot register {file}"))?;
    connection.show(COLUMNS, vec![json!(subject), json!(version), json!(id), json!(definition.format)], console)
}

async fn check(Candidate { subject, file, normalize, connection }: Candidate, console: &mut Console<'_>) -> Outcome {
    let source = file.read()?;
    let client = connection.open(console).await?;
    let definition = file.with_references(source, &client).await?;
    let Checked { problems, is_new_subject, .. } = match schemas::check(&client, &subject, &definition, normalize).await
    {
        Err(error @ Error::Schema(_)) => return Err(error).context(file.to_string()),
        checked => checked.with_context(|| format!("cannot check {file}"))?,
    };
    if is_new_subject {
        console
            .complain(format_args!("warning: the subject {subject} does not exist, so it accepts any valid schema"))?;
    }
    if problems.is_empty() || connection.common.output != Format::Table {
        let cells = vec![json!(subject), json!(problems.is_empty()), json!(problems)];
        connection.show(&["subject", "compatible", "problems"], cells, console)?;
    }
    if !problems.is_empty() {
        bail!("{file} is not compatible with {subject}:\n{}", problems.join("\n"));
    }
    Ok(())
}

async fn compatibility(
    Compatibility { subject, level, global, connection }: Compatibility,
    console: &mut Console<'_>,
) -> Outcome {
    let client = connection.open(console).await?;
    let Some(subject) = subject else {
        if let Some(level) = global.flatten() {
            client.set_global_compatibility(level).await?;
        }
        return connection.show(&["compatibility"], vec![json!(client.global_compatibility().await?)], console);
    };
    if let Some(level) = level {
        client.set_compatibility(&subject, level).await?;
    }
    let level = client.compatibility(&subject).await?;
    if client.versions(&subject, false).await.is_err_and(|error| error.code() == Some(Error::SUBJECT_NOT_FOUND)) {
        console
            .complain(format_args!("warning: the subject {subject} has no schemas; for all subjects, use --global"))?;
    }
    connection.show(&["subject", "compatibility"], vec![json!(subject), json!(level)], console)
}

async fn delete(Delete { subject, version, permanent, connection }: Delete, console: &mut Console<'_>) -> Outcome {
    let client = connection.open(console).await?;
    let deleted = schemas::delete(&client, &subject, version, permanent).await?;
    let result = if permanent { "deleted permanently" } else { "soft-deleted" };
    connection.show(&["subject", "versions", "result"], vec![json!(subject), json!(deleted), json!(result)], console)
}

fn row(found: &Registered) -> Vec<Value> {
    vec![json!(found.subject), json!(found.version), json!(found.id), json!(found.definition.format)]
}
