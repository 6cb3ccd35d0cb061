//! Finds out whether a throttled producer still waits for its next request, before that is appended.
//!
//! librdkafka ignores `throttle_time_ms` and sends ahead. After `socket.timeout.ms` it closes the connection, and sends
//! the unanswered requests again on a new one. Its FIN waits behind those requests, so the broker would append the next
//! one, and learn of the close only from writing the response. Without idempotence that batch is then stored twice.
//!
//! Only a write reveals such a close. So after a long delay the broker sends the first two bytes of the response early,
//! which are the zeros of a short length. A closed socket answers the first with a reset, and the second then fails.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use vltava_protocol::frame::{Header, MeasuredBody};
use vltava_protocol::versions::ApiKey;

use crate::api::{Answer, Refusal};
use crate::network::connection::writer::ResponseQueue;

/// After a shorter delay, a close is unlikely, and the next request is small compared with the quota.
const MIN_DELAY: Duration = Duration::from_secs(1);

/// The longest wait for the reset. A quota's debt is paid meanwhile, so the wait costs no throughput.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(250);

/// The response to a request with more topics and partitions, or longer names, might not begin with [`EARLY_BYTES`].
const MAX_ENTRIES: usize = 100;
const MAX_NAME_BYTES: usize = 16 << 10;

const EARLY_BYTES: [u8; 2] = [0, 0];

/// Whether a request that has waited for `delay` is worth the check.
pub(super) fn is_possible(header: &Header, body: &Bytes, delay: Duration) -> bool {
    delay >= MIN_DELAY
        && header.api == ApiKey::Produce
        && is_answered_without_transaction(header.version, body)
        && MeasuredBody::new(header, body.clone())
            .is_ok_and(|body| body.footprint().entries <= MAX_ENTRIES && body.footprint().value_bytes <= MAX_NAME_BYTES)
}

/// A producer with `acks=0` may close its connection at any time, and expects its records to be stored.
fn is_answered_without_transaction(version: i16, body: &[u8]) -> bool {
    let null_transactional_id: &[u8] = match version {
        ..3 => &[],
        3..9 => &[0xff, 0xff],
        9.. => &[0],
    };
    body.strip_prefix(null_transactional_id).is_some_and(|acks| !acks.starts_with(&[0, 0]))
}

/// Never returns if the client has gone; the writer then ends the connection. The response must go through [`rest_of`].
pub(super) async fn rule_out(responses: &ResponseQueue, delay: Duration) {
    responses.send(Answer::Frame(Bytes::from_static(&[0]))).await;
    tokio::time::sleep((delay / 50).min(MAX_ROUND_TRIP)).await;
    responses.send(Answer::Frame(Bytes::from_static(&[0]))).await;
    responses.wait_until_below(0).await;
}

/// The response without the bytes that [`rule_out`] has sent.
pub(super) fn rest_of(answer: Answer) -> Result<Answer, Refusal> {
    match answer {
        Answer::Frame(frame) => strip(frame).map(Answer::Frame),
        Answer::Later(later) => Ok(Answer::Later(Box::pin(async move { strip(later.await?) }))),
        Answer::Pieces(_) | Answer::Nothing => Err(cannot_complete()),
    }
}

/// Produce has shortened a response that was too long, so the check only guards the framing.
fn strip(mut frame: Bytes) -> Result<Bytes, Refusal> {
    if !frame.starts_with(&EARLY_BYTES) {
        return Err(cannot_complete());
    }
    frame.advance(EARLY_BYTES.len());
    Ok(frame)
}

const fn cannot_complete() -> Refusal {
    Refusal::NotServed { name: "a throttled Produce request with a response of 64 KiB or more" }
}

#[cfg(test)]
mod tests {
    use super::is_answered_without_transaction;

    #[test]
    fn requests_without_acks_or_with_a_transaction_are_not_checked() {
        for (version, body, expected) in [
            (2, &[0_u8, 1][..], true),
            (2, &[0, 0], false),
            (8, &[0xff, 0xff, 0xff, 0xff], true),
            (8, &[0xff, 0xff, 0, 0], false),
            (8, &[0, 1, b't', 0xff, 0xff], false),
            (9, &[0, 0, 1], true),
            (9, &[0, 0, 0], false),
            (9, &[2, b't', 0xff, 0xff], false),
        ] {
            assert_eq!(is_answered_without_transaction(version, body), expected, "v{version} {body:?}");
        }
    }
}
