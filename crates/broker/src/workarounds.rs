//! Answers that differ from Kafka's for particular clients, each with the client's bug that it avoids.
//!
//! Every other client gets Kafka's answer, because one client's remedy can be another's failure. franz-go, for example,
//! takes a closed connection for a missing SASL login, and does not retry.
//!
//! One remedy suits all clients, and is therefore in `fetch::read_replica`: a follower in the wrong rack names the leader.

use std::sync::OnceLock;

use vltava_protocol::messages::ApiVersionsRequest;
use vltava_types::ErrorCode;

/// Wrappers of librdkafka that name it neither in their software name nor in their version.
const LIBRDKAFKA_WRAPPERS: [&str; 3] = ["confluent-kafka-", "karafka", "ClickHouse"];

/// The default client ids.
const LIBRDKAFKA_CLIENT_ID: &str = "rdkafka";
const AIOKAFKA_CLIENT_ID_PREFIX: &str = "aiokafka-";

/// What a connection's first ApiVersions request has shown of its client.
#[derive(Debug, Default)]
pub(crate) struct ClientSoftware(OnceLock<Introduction>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Introduction {
    Librdkafka,
    /// Version 0, which has no software name.
    Oldest,
    Other,
}

/// An OffsetFetch request for named partitions of one group, which is how a consumer asks for its assignment's offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedOffsetFetch<'a> {
    pub version: i16,
    pub client_id: Option<&'a str>,
    pub error: ErrorCode,
}

impl ClientSoftware {
    pub(crate) fn on_api_versions(&self, version: i16, request: &ApiVersionsRequest) {
        let name = request.client_software_name.as_str();
        let release = request.client_software_version.as_str();
        self.0.get_or_init(|| match version {
            0 => Introduction::Oldest,
            _ if name.contains("rdkafka") || release.contains("rdkafka") => Introduction::Librdkafka,
            _ if LIBRDKAFKA_WRAPPERS.iter().any(|wrapper| name.starts_with(wrapper)) => Introduction::Librdkafka,
            _ => Introduction::Other,
        });
    }

    /// Whether to close the connection instead of returning the error. Both clients then look for the coordinator, and
    /// repeat the request.
    pub(crate) fn needs_close(&self, fetch: FailedOffsetFetch<'_>) -> bool {
        match fetch.error {
            // librdkafka does not repeat the request after NOT_COORDINATOR, and never reads the assigned partitions:
            // https://github.com/confluentinc/librdkafka/issues/5586
            ErrorCode::NotCoordinator => self.is_librdkafka(fetch) || self.is_aiokafka(fetch),
            // aiokafka 0.14 and 0.15 ignore the top-level error code. They conclude that the group has no offsets and
            // apply `auto_offset_reset`, which skips or repeats records.
            ErrorCode::CoordinatorLoadInProgress => self.is_aiokafka(fetch),
            _ => false,
        }
    }

    fn is_librdkafka(&self, fetch: FailedOffsetFetch<'_>) -> bool {
        self.0.get() == Some(&Introduction::Librdkafka) || fetch.client_id == Some(LIBRDKAFKA_CLIENT_ID)
    }

    /// aiokafka sends no software name, and applications set their own client ids. No other tested consumer combines
    /// ApiVersions 0 with OffsetFetch 3. Before version 2 each partition has the error, which aiokafka handles.
    fn is_aiokafka(&self, fetch: FailedOffsetFetch<'_>) -> bool {
        let has_default_id = fetch.client_id.is_some_and(|id| id.starts_with(AIOKAFKA_CLIENT_ID_PREFIX));
        (has_default_id && fetch.version >= 2) || (self.0.get() == Some(&Introduction::Oldest) && fetch.version == 3)
    }
}

#[cfg(test)]
mod tests {
    use vltava_protocol::make;

    use super::*;

    #[test]
    fn only_librdkafka_and_aiokafka_are_disconnected() {
        // The version of ApiVersions, the software, the client id, the version of OffsetFetch, and whether the
        // connection closes after a move and during a load.
        for (api_versions, name, release, client_id, version, expected) in [
            (3, "librdkafka", "2.16.0", "app", 9, [true, false]),
            (3, "confluent-kafka-dotnet", "2.6.1", "app", 9, [true, false]),
            (3, "wrapper", "1.0-librdkafka-2.6.1", "app", 9, [true, false]),
            (3, "wrapper", "1.0", "rdkafka", 9, [true, false]),
            (0, "", "", "app", 3, [true, true]),
            (3, "unknown", "1.0", "aiokafka-1.0", 5, [true, true]),
            (0, "", "", "aiokafka-0.12.0", 1, [false, false]),
            (4, "kgo", "1.22.2", "kgo", 9, [false, false]),
            (4, "apache-kafka-java", "4.3.1", "app", 9, [false, false]),
            (2, "", "", "kafkajs", 4, [false, false]),
            (0, "", "", "kafka-go", 5, [false, false]),
        ] {
            let software = ClientSoftware::default();
            let request = make!(ApiVersionsRequest {
                client_software_name: name.into(),
                client_software_version: release.into(),
            });
            software.on_api_versions(api_versions, &request);
            let closes = |error| software.needs_close(FailedOffsetFetch { version, client_id: Some(client_id), error });
            let errors = [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoadInProgress];
            assert_eq!(errors.map(closes), expected, "{name} {client_id}");
            assert!(!closes(ErrorCode::GroupAuthorizationFailed));
        }
    }
}
