//! kafka-console-share-consumer: shows the records of a topic as a member of a share group.

use std::io::Write as _;
use std::time::Duration;

use vltava_client::{Acknowledgement, ClientError, ShareConsumer, ShareError};

use super::client_settings::{deprecated, read, warn_of_unused};
use super::console_consumer::formatter;
use super::formatters::Formatter;
use super::options::{OptionSpec, Options, flag, value};
use crate::bootstrap;
use crate::console::Console;
use crate::error::Failure;
use crate::signals::Signals;

const OPTIONS: &[OptionSpec] = &[
    value("bootstrap-server", "server to connect to", "REQUIRED: A comma-separated list of host:port."),
    value("topic", "topic", "REQUIRED: The topic to consume."),
    value("group", "share group id", "The share group. (default: console-share-consumer)"),
    value("command-property", "consumer_prop", "name=value, a setting of the consumer."),
    value("consumer-property", "consumer_prop", "(DEPRECATED) As --command-property."),
    value("command-config", "config file", "A properties file with settings of the consumer."),
    value("consumer-config", "config file", "(DEPRECATED) As --command-config."),
    value("formatter", "class", "How records are shown. (default: DefaultMessageFormatter)"),
    value("formatter-property", "prop", "name=value: print.delivery, or a property of kafka-console-consumer."),
    value("property", "prop", "(DEPRECATED) As --formatter-property."),
    value("formatter-config", "config file", "A properties file for showing records."),
    value("key-deserializer", "deserializer for keys", "As --formatter-property key.deserializer."),
    value("value-deserializer", "deserializer for values", "As --formatter-property value.deserializer."),
    value("max-messages", "num_messages", "Stop after this many records."),
    value("timeout-ms", "timeout_ms", "Stop when no record arrives for this long."),
    flag("reject", "Reject each record instead of accepting it."),
    flag("release", "Release each record instead of accepting it."),
    flag("reject-message-on-error", "Reject a record that cannot be formatted, and continue."),
    flag("enable-systest-events", "Print shutdown_complete at the end."),
];

const DEFAULT_ID: &str = "console-share-consumer";

struct Printer {
    formatter: Formatter,
    acknowledgement: Acknowledgement,
    rejects_errors: bool,
    limit: usize,
    count: usize,
}

pub async fn run(arguments: &[String], console: &mut Console<'_>) -> Result<u8, Failure> {
    let purpose = "This tool reads a topic as a member of a share group, and prints its records.";
    let Some(options) = Options::read(OPTIONS, arguments, purpose, console)? else { return Ok(0) };
    options.require(&["topic", "bootstrap-server"])?;
    options.conflict("reject", &["release"])?;
    deprecated(&options, console, "consumer-property", "command-property")?;
    deprecated(&options, console, "consumer-config", "command-config")?;
    deprecated(&options, console, "property", "formatter-property")?;
    let mut printer = Printer::new(&options)?;
    let timeout = options.number::<i64>("timeout-ms")?.and_then(|ms| ms.try_into().ok()).map(Duration::from_millis);
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    let mut consumer = consumer(&options, servers, console)?;
    bootstrap::fail_if_refused(servers, timeout.unwrap_or(bootstrap::DEFAULT_TIMEOUT), console).await?;
    let mut signals = Signals::new()?;
    let outcome = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        outcome = printer.run(&mut consumer, timeout.unwrap_or(Duration::MAX), console) => outcome,
    };
    if let Err(error) = consumer.close().await {
        console.complain(format_args!("WARN {error}"))?;
    }
    console.complain(format_args!("Processed a total of {} messages", printer.count))?;
    if options.has("enable-systest-events") {
        console.line("shutdown_complete")?;
    }
    outcome.map(|()| 0)
}

impl Printer {
    fn new(options: &Options) -> Result<Self, Failure> {
        Ok(Self {
            formatter: formatter(options)?,
            acknowledgement: match (options.has("reject"), options.has("release")) {
                (true, _) => Acknowledgement::Reject,
                (_, true) => Acknowledgement::Release,
                _ => Acknowledgement::Accept,
            },
            rejects_errors: options.has("reject-message-on-error"),
            limit: options.number::<i64>("max-messages")?.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX),
            count: 0,
        })
    }

    /// As in Kafka, a timeout, a closed output and most errors of a poll end the tool with exit code 0.
    async fn run(
        &mut self,
        consumer: &mut ShareConsumer,
        timeout: Duration,
        console: &mut Console<'_>,
    ) -> Result<(), Failure> {
        const ENDING: &str = "ERROR Error processing message, terminating consumer process";
        while self.count < self.limit {
            let records = match consumer.poll_up_to(self.limit - self.count, timeout).await {
                Ok(records) if !records.is_empty() => records,
                Ok(_) => return Ok(console.complain(format_args!("{ENDING}: timeout of {} ms", timeout.as_millis()))?),
                Err(ShareError::Client(ClientError::Authentication(cause))) => return Err(Failure::Message(cause)),
                Err(error) => return Ok(console.complain(format_args!("{ENDING}: {error}"))?),
            };
            for record in records {
                self.count += 1;
                let mut text = Vec::new();
                match self.formatter.write_delivery(&record, Some(record.delivery_count), &mut text) {
                    Ok(()) => {
                        if console.out.write_all(&text).and_then(|()| console.out.flush()).is_err() {
                            return Ok(console.complain("Unable to write to standard out, closing consumer.")?);
                        }
                        consumer.acknowledge(&record, self.acknowledgement);
                    }
                    Err(problem) if self.rejects_errors => {
                        console.complain(format_args!("ERROR Error processing message, rejecting it: {problem}"))?;
                        consumer.acknowledge(&record, Acknowledgement::Reject);
                    }
                    Err(problem) => return Err(Failure::Message(problem)),
                }
            }
            if let Err(error) = consumer.commit().await {
                console.complain(format_args!("WARN {error}"))?;
            }
        }
        Ok(())
    }
}

fn consumer(options: &Options, servers: &str, console: &mut Console<'_>) -> Result<ShareConsumer, Failure> {
    let mut settings =
        read(options, &["consumer-config", "command-config"], &["consumer-property", "command-property"])?;
    let group = options.value("group")?;
    if let Some((group, other)) = group.zip(settings.get("group.id")).filter(|(group, other)| group != other) {
        return Err(options.usage(&format!("The group ids '{group}' and '{other}' do not match.")));
    }
    settings.set("bootstrap.servers", servers);
    settings.set("share.acknowledgement.mode", "explicit");
    settings.set_default("group.id", group.unwrap_or(DEFAULT_ID));
    settings.set_default("client.id", DEFAULT_ID);
    if options.has("max-messages") {
        // Otherwise each run would count a delivery for the rest of the batch.
        settings.set_default("share.acquire.mode", "record_limit");
    }
    let mut consumer =
        ShareConsumer::from_settings(&mut settings).map_err(|error| Failure::Message(error.to_string()))?;
    warn_of_unused(&settings, console)?;
    consumer.subscribe(options.value("topic")?);
    Ok(consumer)
}
