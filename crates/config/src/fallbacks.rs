//! Replaces values with which no broker can work, but which Kafka or an earlier release starts with.

use vltava_metadata::configs::{broker_config, broker_conflicts};

use crate::reader::Reader;

/// Below these minimums the default applies.
const MINIMUMS: [(&str, i64); 13] = [
    ("broker.heartbeat.interval.ms", 1),
    ("broker.session.timeout.ms", 50),
    ("controller.quorum.election.timeout.ms", 10),
    ("default.replication.factor", 1),
    ("log.flush.offset.checkpoint.interval.ms", 1),
    ("log.flush.start.offset.checkpoint.interval.ms", 1),
    ("max.connections", 1),
    ("offsets.topic.segment.bytes", MIN_SEGMENT_BYTES),
    ("replica.fetch.response.max.bytes", 1),
    ("replica.high.watermark.checkpoint.interval.ms", 1),
    ("replica.lag.time.max.ms", 1),
    ("request.timeout.ms", 1),
    ("transaction.state.log.segment.bytes", MIN_SEGMENT_BYTES),
];

/// A topic cannot be created with smaller segments.
const MIN_SEGMENT_BYTES: i64 = 1 << 20;

const HEARTBEATS_PER_SESSION: i64 = 4;

/// The settings that earlier releases start with, whatever their values are.
const LENIENT_PREFIXES: [&str; 11] = [
    "controller.quota.",
    "errors.deadletterqueue.",
    "follower.fetch.last.",
    "group.share.",
    "group.streams.",
    "log.local.",
    "log.remote.",
    "max.connection.creation.",
    "max.decompressed.",
    "queued.max.",
    "remote.",
];

/// Runs before validation, which would refuse these values.
pub(super) fn replace_invalid_lenient_values(reader: &mut Reader) {
    let is_lenient = |name: &str| LENIENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    for (name, value) in reader.properties.clone() {
        let config = broker_config(&name).filter(|config| config.is_honoured && is_lenient(config.name));
        if let Some(Err(error)) = config.map(|config| config.parse(value.trim())) {
            reader.warning(format!("{error}; using the default"));
            reader.properties.remove(&name);
        }
    }
    // This ends because the defaults do not conflict.
    while let Some(conflict) = broker_conflicts(&reader.properties).into_iter().find(|it| is_lenient(it.names[0])) {
        reader.warning(format!("{}; using the defaults of both", conflict.message));
        reader.properties.retain(|name, _| !conflict.names.contains(&name.as_str()));
    }
}

pub(super) fn replace_unusable_values(reader: &mut Reader) {
    for (name, minimum) in MINIMUMS {
        if let Some(value) = reader.raw(name).and_then(|text| text.parse::<i64>().ok()).filter(|value| *value < minimum)
        {
            reader.warning(format!("{name}={value} is below the usable minimum of {minimum}; using the default"));
            reader.properties.remove(name);
        }
    }
    fit_heartbeats_into_session(reader);
    disable_tiering_without_store(reader);
}

/// A file from Kafka enables tiered storage with a plugin. A controller needs no store.
fn disable_tiering_without_store(reader: &mut Reader) {
    let name = "remote.log.storage.system.enable";
    let url = "vltava.remote.storage.url";
    let values = reader.values();
    if values.boolean(name) && values.text(url).is_none() && values.list("process.roles") != ["controller"] {
        reader.warning(format!(
            "tiered storage stays off: it loads no plugin, and needs {url}, which is s3://BUCKET/PREFIX or file:///PATH"
        ));
        reader.properties.remove(name);
    }
}

/// Shortens a heartbeat interval that is too long for the session timeout, as Kafka's default is for ours. The timeout
/// stays, because all nodes must agree on it and the controllers may have other properties files.
fn fit_heartbeats_into_session(reader: &mut Reader) {
    let name = "broker.heartbeat.interval.ms";
    let interval = reader.values().long(name);
    let session = reader.values().long("broker.session.timeout.ms");
    if interval > session / 2 {
        let shorter = session / HEARTBEATS_PER_SESSION;
        reader.warning(format!(
            "{name}={interval} is more than half of broker.session.timeout.ms={session}; using {shorter}"
        ));
        reader.properties.insert(name.to_owned(), shorter.to_string());
    }
}
