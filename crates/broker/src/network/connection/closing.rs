//! Decides which ends of a connection are its client's trouble if they repeat.

use vltava_protocol::frame::FrameError;

use super::Ended;
use super::reader::ReadError;
use super::writer::WriteError;
use crate::api::Refusal;
use crate::metrics::clients::{Closure, Kind};

/// The kind of trouble and its cause. The cause names no topic or group, because the doctor shows it.
pub(super) fn trouble(ended: &Ended, listener: &str) -> Option<(Kind, String)> {
    let closure = match ended {
        Ended::Read(error) if error.is_tls_handshake() => {
            return Some((Kind::TlsOnPlaintext, format!("listener {listener} does not use TLS")));
        }
        Ended::Read(error) if error.is_text() => {
            return Some((
                Kind::Closed(Closure::Malformed),
                format!("it sends text, such as HTTP, to listener {listener}"),
            ));
        }
        Ended::Refused { refusal, .. } | Ended::Write(WriteError::Refused(refusal)) => return of_refusal(refusal),
        Ended::Read(ReadError::NegativeLength(_)) => Closure::Malformed,
        Ended::Read(ReadError::TooLarge { .. }) | Ended::OverBudget => Closure::TooLarge,
        Ended::Read(ReadError::Stalled { .. } | ReadError::Slowed { .. })
        | Ended::Write(WriteError::SlowReader)
        | Ended::Evicted => Closure::Slow,
        Ended::SessionExpired => Closure::SessionExpired,
        Ended::Replaced => Closure::Replaced,
        // The client has closed it, or has not used it.
        Ended::Read(ReadError::Truncated | ReadError::Io(_)) | Ended::Idle => return None,
        // These are troubles of their own kinds.
        Ended::NotLoggedIn | Ended::OverLimit(_) => return None,
        // An administrator has asked for it.
        Ended::SessionRevoked => return None,
        // This sends every client to another broker, and the node reports its isolation.
        Ended::Isolated => return None,
    };
    Some((Kind::Closed(closure), ended.to_string()))
}

fn of_refusal(refusal: &Refusal) -> Option<(Kind, String)> {
    let closure = match refusal {
        Refusal::Frame(FrameError::UnsupportedVersion { api, version }) => {
            let (oldest, newest) = api.accepted_versions().into_inner();
            let closure = if *version < oldest { Closure::TooOld } else { Closure::Unsupported };
            return Some((Kind::Closed(closure), format!("{refusal}, only versions {oldest} to {newest}")));
        }
        Refusal::Frame(FrameError::UnknownApi { .. }) | Refusal::NotServed { .. } => Closure::Unsupported,
        Refusal::Frame(FrameError::TooLarge { .. }) => Closure::TooLarge,
        Refusal::Frame(FrameError::MalformedHeader(_) | FrameError::MalformedBody { .. }) => Closure::Malformed,
        Refusal::Unencodable(_) => Closure::BrokerFault,
        // Produce reports it, with the topic.
        Refusal::Unanswerable(_) => return None,
        // This close helps the client: see `crate::workarounds`.
        Refusal::UnconfirmedCoordinator => return None,
    };
    Some((Kind::Closed(closure), refusal.to_string()))
}

#[cfg(test)]
mod tests {
    use vltava_protocol::versions::ApiKey;

    use super::*;

    fn kind(ended: &Ended) -> Option<Kind> {
        trouble(ended, "PLAINTEXT").map(|(kind, _)| kind)
    }

    fn refused(refusal: Refusal) -> Ended {
        Ended::Refused { refusal, client_id: String::new() }
    }

    #[test]
    fn the_remedy_follows_the_reason() {
        let fetch = |version| refused(FrameError::UnsupportedVersion { api: ApiKey::Fetch, version }.into());
        let starting = |bytes| Ended::Read(ReadError::TooLarge { length: u32::from_be_bytes(bytes) as usize, max: 1 });
        assert_eq!(kind(&fetch(3)), Some(Kind::Closed(Closure::TooOld)));
        assert_eq!(kind(&fetch(99)), Some(Kind::Closed(Closure::Unsupported)));
        assert_eq!(kind(&starting(*b"GET ")), Some(Kind::Closed(Closure::Malformed)));
        assert_eq!(kind(&starting([7, 0, 0, 0])), Some(Kind::Closed(Closure::TooLarge)));
        assert_eq!(kind(&starting([0x16, 3, 1, 0])), Some(Kind::TlsOnPlaintext));
    }

    #[test]
    fn routine_and_deliberate_closes_are_no_trouble() {
        let deliberate = refused(Refusal::UnconfirmedCoordinator);
        for ended in [Ended::Idle, Ended::Isolated, Ended::Read(ReadError::Truncated), deliberate] {
            assert_eq!(kind(&ended), None, "{ended}");
        }
    }
}
