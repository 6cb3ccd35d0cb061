//! `vltava connect`: manages the connectors of a worker.

use anyhow::Context as _;
use clap::Subcommand;
use hyper::Method;
use serde_json::{Value, json};
use vltava_cli::commands::report::{Format, Report, Selection};
use vltava_cli::console::Console;
use vltava_connect::TargetState;

use super::capture::{self, Request};
use super::read_connector;
use super::rest_client::RestClient;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RestClient,
    /// How to show results.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: Format,
}

#[derive(Subcommand)]
enum Action {
    /// Show all connectors and the states of their tasks.
    List(Selection),
    /// Show a connector's tasks, with their last progress and last error.
    Status(View),
    /// Create a connector from a properties file or a JSON file.
    Create { file: String },
    /// Replace a connector's settings by those in a file, or create it.
    Update { file: String },
    /// Show a connector's settings.
    Config(View),
    /// Pause a connector.
    Pause { name: String },
    /// Run a paused or stopped connector.
    Resume { name: String },
    /// Stop a connector, so that its offsets can be reset.
    Stop { name: String },
    /// Restart a connector's tasks.
    Restart { name: String },
    /// Delete a connector. Its offsets remain.
    Delete { name: String },
    /// Show a connector's committed offsets.
    Offsets(View),
    /// Delete a stopped connector's offsets, so that it starts from the beginning.
    ResetOffsets { name: String },
    /// Have a change capture connector read tables again, while it goes on streaming.
    Snapshot {
        name: String,
        /// Names or patterns, as schema.table.
        #[arg(required = true)]
        tables: Vec<String>,
    },
    /// Remove the gaps from a change capture connector's status, once you have dealt with them.
    AcknowledgeGaps { name: String },
    /// Show the connector classes of the worker.
    Plugins(Selection),
}

#[derive(clap::Args)]
struct View {
    name: String,
    #[command(flatten)]
    selection: Selection,
}

/// What to print.
enum Outcome {
    Found(Report, Selection),
    Done(String),
}

pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut console = Console::of_process();
    let printed = match runtime.block_on(perform(arguments.action, &arguments.client))? {
        Outcome::Found(report, selection) => {
            console.text(selection.apply(&report)?.show(arguments.output, console.colours))
        }
        Outcome::Done(message) => console.complain(message),
    };
    printed.or_else(|error| if error.kind() == std::io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error.into()) })
}

async fn perform(action: Action, client: &RestClient) -> anyhow::Result<Outcome> {
    let get = async |path: &[&str]| client.call(Method::GET, path, None).await;
    let change = async |method, name: &str, rest: &[&str], body, done: &str| {
        client.call(method, &[&["connectors", name], rest].concat(), body).await?;
        Ok(Outcome::Done(format!("{done} {name}")))
    };
    let request = async |name: &str, request| capture::send(client, name, request).await.map(Outcome::Done);
    match action {
        Action::List(selection) => {
            let mut statuses = Vec::new();
            for name in items(&get(&["connectors"]).await?).iter().filter_map(Value::as_str) {
                statuses.push(get(&["connectors", name, "status"]).await?);
            }
            let row = |status: &Value| {
                let tasks = items(&status["tasks"]).iter().map(|task| task["state"].clone()).collect();
                vec![status["name"].clone(), status["type"].clone(), status["connector"]["state"].clone(), tasks]
            };
            Ok(Outcome::Found(found(&["name", "type", "state", "tasks"], statuses.iter().map(row)), selection))
        }
        Action::Status(View { name, selection }) => {
            Ok(Outcome::Found(status(&get(&["connectors", &name, "status"]).await?), selection))
        }
        Action::Create { file } => {
            let connector = read_connector(&file)?;
            let name = connector.properties.get("name").with_context(|| format!("{file} does not set name"))?.trim();
            let mut body = json!({"name": name, "config": connector.properties});
            if connector.initial_state != TargetState::Running {
                body["initial_state"] = json!(connector.initial_state);
            }
            client.call(Method::POST, &["connectors"], Some(body)).await?;
            Ok(Outcome::Done(format!("created {name}")))
        }
        Action::Update { file } => {
            let properties = read_connector(&file)?.properties;
            let name = properties.get("name").with_context(|| format!("{file} does not set name"))?.trim();
            change(Method::PUT, name, &["config"], Some(json!(properties)), "updated").await
        }
        Action::Config(View { name, selection }) => {
            let config = get(&["connectors", &name, "config"]).await?;
            let settings = config.as_object().into_iter().flatten();
            let rows = settings.map(|(name, value)| vec![json!(name), value.clone()]);
            Ok(Outcome::Found(found(&["name", "value"], rows), selection))
        }
        Action::Pause { name } => change(Method::PUT, &name, &["pause"], None, "paused").await,
        Action::Resume { name } => change(Method::PUT, &name, &["resume"], None, "resumed").await,
        Action::Stop { name } => change(Method::PUT, &name, &["stop"], None, "stopped").await,
        Action::Restart { name } => {
            for task in items(&get(&["connectors", &name, "status"]).await?["tasks"]) {
                change(Method::POST, &name, &["tasks", &task["id"].to_string(), "restart"], None, "").await?;
            }
            Ok(Outcome::Done(format!("restarted {name}")))
        }
        Action::Delete { name } => change(Method::DELETE, &name, &[], None, "deleted").await,
        Action::Offsets(View { name, selection }) => {
            let response = get(&["connectors", &name, "offsets"]).await?;
            Ok(Outcome::Found(table(&response["offsets"], &["partition", "offset"]), selection))
        }
        Action::ResetOffsets { name } => {
            change(Method::DELETE, &name, &["offsets"], None, "reset the offsets of").await
        }
        Action::Snapshot { name, tables } => request(&name, Request::Snapshot { tables }).await,
        Action::AcknowledgeGaps { name } => request(&name, Request::AcknowledgeGaps).await,
        Action::Plugins(selection) => {
            Ok(Outcome::Found(table(&get(&["connector-plugins"]).await?, &["class", "type", "version"]), selection))
        }
    }
}

/// One row for each task, or one for a connector without tasks.
fn status(status: &Value) -> Report {
    let now = vltava_host::clock::now().0;
    let age =
        |time_ms: &Value| json!(time_ms.as_i64().map(|time_ms| format!("{} s ago", (now - time_ms).max(0) / 1000)));
    let row = |task: &Value| {
        let error = task["last_error"]["message"].as_str().or_else(|| task["trace"].as_str()?.lines().next());
        let progress = age(&task["last_progress_ms"]);
        let error_age = age(&task["last_error"]["time_ms"]);
        let counts = ["id", "state", "records", "skipped_records", "gaps"].map(|field| task[field].clone());
        let warnings = items(&task["warnings"]).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(". ");
        let warnings = Some(warnings.as_str()).filter(|warnings| !warnings.is_empty());
        let message = error.or_else(|| task["last_gap"]["message"].as_str()).or(warnings);
        counts.into_iter().chain([progress, error_age, json!(message)]).collect()
    };
    let tasks = Some(items(&status["tasks"]))
        .filter(|tasks| !tasks.is_empty())
        .unwrap_or(std::slice::from_ref(&status["connector"]));
    found(
        &["task", "state", "records", "skipped", "gaps", "last_progress", "last_error", "message"],
        tasks.iter().map(row),
    )
}

/// These fields of each object in a list.
fn table(list: &Value, columns: &[&'static str]) -> Report {
    found(columns, items(list).iter().map(|item| columns.iter().map(|column| item[column].clone()).collect()))
}

fn found(columns: &[&'static str], rows: impl Iterator<Item = Vec<Value>>) -> Report {
    let is_failed = |_: &str, cell: &Value| cell == "FAILED" || items(cell).iter().any(|state| state == "FAILED");
    let mut report = Report::new(columns).with_alarm(is_failed);
    rows.for_each(|row| report.push(row));
    report
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
