//! Replaces values that pass Kafka's validation but with which no broker can work.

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

pub(super) fn replace_unusable_values(reader: &mut Reader) {
    for (name, minimum) in MINIMUMS {
        if let Some(value) = reader.raw(name).and_then(|text| text.parse::<i64>().ok()).filter(|value| *value < minimum)
        {
            reader.warning(format!("{name}={value} is below the usable minimum of {minimum}; using the default"));
            reader.properties.remove(name);
        }
    }
    fit_heartbeats_into_session(reader);
}

/// Shortens a heartbeat interval that is too long for the session timeout, as Kafka's default is for ours. The timeout
/// stays, because all nodes must agree on it and the controllers may have other properties files.
fn fit_heartbeats_into_session(reader: &mut Reader) {
    let name = "broker.heartbeat.interval.ms";
    let (interval, session) = (reader.values().long(name), reader.values().long("broker.session.timeout.ms"));
    if interval > session / 2 {
        let shorter = session / HEARTBEATS_PER_SESSION;
        reader.warning(format!(
            "{name}={interval} is more than half of broker.session.timeout.ms={session}; using {shorter}"
        ));
        reader.properties.insert(name.to_owned(), shorter.to_string());
    }
}
