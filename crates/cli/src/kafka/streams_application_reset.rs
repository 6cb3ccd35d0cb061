//! kafka-streams-application-reset: rewinds a stream application's input and deletes its internal topics.

use vltava_admin::reset::streams::Reset;
use vltava_client::admin::{EARLIEST, LATEST};
use vltava_host::clock;

use super::connection::reach;
use super::options::{OptionSpec, Options, flag, value};
use crate::bootstrap::{Target, local_cluster};
use crate::console::Console;
use crate::error::Failure;
use crate::place::Place;
use crate::time::{parse_datetime, parse_duration};

const OPTIONS: &[OptionSpec] = &[
    value("application-id", "id", "REQUIRED: The application.id."),
    value(
        "bootstrap-server",
        "server to connect to",
        "The brokers, host:port, separated by commas. Default: the local cluster.",
    ),
    value("input-topics", "list", "The topics to rewind, separated by commas."),
    value("internal-topics", "list", "The internal topics to delete, separated by commas. Default: all."),
    flag("to-earliest", "Rewind to the earliest offsets. This is the default."),
    flag("to-latest", "Skip to the latest offsets."),
    value("to-offset", "Long", "Go to this offset."),
    value("to-datetime", "String", "Go to the first record at or after YYYY-MM-DDThh:mm:ss[.sss]."),
    value("by-duration", "String", "Go back from now by PnDTnHnMnS."),
    flag("dry-run", "Show the actions without performing them."),
    value("command-config", "file name", "A properties file with settings of the client."),
    value("config-file", "file name", "The former name of --command-config."),
];

const PLACES: [&str; 5] = ["to-earliest", "to-latest", "to-offset", "to-datetime", "by-duration"];

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool resets a stopped stream application, so that it processes its input again.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    options.require(&["application-id"])?;
    options.conflict("command-config", &["config-file"])?;
    let id = options.value("application-id")?.unwrap_or_default();
    let list = |name| options.values(name).flat_map(|list| list.split(',')).map(str::to_owned).collect::<Vec<_>>();
    let inputs = list("input-topics");
    let chosen = list("internal-topics");
    let to = place(&options)?;
    let bootstrap = options.value("bootstrap-server")?.map_or_else(local_cluster::default_bootstrap, str::to_owned);
    let target = Target::new(&bootstrap, options.value("command-config")?.or(options.value("config-file")?))?;
    let mut admin = reach(&target, console).await?;
    let failed = |error| Failure::Message(format!("ERROR: {error:#}"));

    let mut reset = Reset::plan(&mut admin, id, Some(&inputs), to, &mut Vec::<String>::new()).await.map_err(failed)?;
    if let Some(other) = chosen.iter().find(|topic| !reset.internal_topics.contains(topic)) {
        return Err(Failure::Message(format!("ERROR: {other} is not an internal topic of {id}")));
    }
    reset.internal_topics.retain(|topic| chosen.is_empty() || chosen.contains(topic));
    if options.has("dry-run") {
        console.line("----Dry run displays the actions which will be performed when running Streams Reset Tool----")?;
    } else {
        reset.execute(&mut admin, id).await.map_err(failed)?;
    }
    if inputs.is_empty() {
        console.line("No input or intermediate topics specified. Skipping seek.")?;
    } else {
        console.line(format_args!("Reset-offsets for input topics [{}]", inputs.join(", ")))?;
        console.line(format_args!("Following input topics offsets will be reset to (for consumer group {id})"))?;
        for ((topic, partition), offset) in &reset.offsets {
            console.line(format_args!("Topic: {topic} Partition: {partition} Offset: {offset}"))?;
        }
        console.line("Done.")?;
    }
    let kind = if chosen.is_empty() { "inferred" } else { "specified" };
    console.line(format_args!("Deleting {kind} internal topics [{}]", reset.internal_topics.join(", ")))?;
    console.line("Done.")?;
    Ok(0)
}

fn place(options: &Options) -> Result<Place, Failure> {
    for (index, name) in PLACES.iter().enumerate() {
        options.conflict(name, &PLACES[index + 1..])?;
    }
    let invalid = |name, text| options.usage(&format!("Cannot parse argument '{text}' of option {name}"));
    if let Some(offset) = options.number::<i64>("to-offset")? {
        return Ok(Place::Offset(offset.max(0)));
    }
    let time = match (options.value("to-datetime")?, options.value("by-duration")?) {
        (Some(text), _) => parse_datetime(text).ok_or_else(|| invalid("to-datetime", text))?.max(0),
        (_, Some(text)) => {
            clock::now().0.saturating_sub(parse_duration(text).ok_or_else(|| invalid("by-duration", text))?).max(0)
        }
        _ if options.has("to-latest") => LATEST,
        _ => EARLIEST,
    };
    Ok(Place::Time(time))
}
