//! A link against a scripted broker. `tests/security` covers logins and TLS with real brokers.

mod old_kafka;

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};
use vltava_host::net::{self, TcpStream};
use vltava_protocol::frame::{self, Header, Incoming};
use vltava_protocol::make;
use vltava_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, KafkaResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use vltava_types::ErrorCode;

use crate::link::{Link, PendingResponse};
use crate::{ClientError, Options, Security, Settings};

const PLAIN_LOGIN: &[(&str, &str)] = &[
    ("security.protocol", "sasl_plaintext"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "alice"),
    ("sasl.password", "hunter2"),
];
const PAUSE: Duration = Duration::from_millis(300);
const LONG: Duration = Duration::from_secs(60);

struct Broker(TcpStream);

impl Broker {
    async fn with_link(settings: &[(&str, &str)]) -> (Self, Link) {
        let listener = net::bind("127.0.0.1", 0).await.unwrap();
        let security = Security::from_settings(&mut settings.iter().copied().collect()).unwrap();
        let link = Link::open(listener.local_addr().unwrap().to_string(), Options::default(), security);
        (Self(listener.accept().await.unwrap().0), link)
    }

    async fn expect(&mut self, api: &str) -> Header {
        let mut request = vec![0; timeout(LONG, self.0.read_u32()).await.unwrap().unwrap() as usize];
        self.0.read_exact(&mut request).await.unwrap();
        let Ok(Incoming::Request { header, .. }) = frame::read_header(Bytes::from(request)) else {
            panic!("no request")
        };
        assert_eq!(header.api.name(), api);
        header
    }

    async fn answer(&mut self, header: &Header, response: &(impl KafkaResponse + 'static)) {
        let frame = frame::encode_response(header.api, header.version, header.correlation_id, response).unwrap();
        self.0.write_all(&frame).await.unwrap();
    }

    async fn serve(&mut self, api: &str, response: &(impl KafkaResponse + 'static)) {
        let header = self.expect(api).await;
        self.answer(&header, response).await;
    }

    async fn serve_versions(&mut self) {
        self.serve("ApiVersions", &old_kafka::versions()).await;
    }

    /// The session has expired by the time that the client learns its lifetime.
    async fn serve_short_login(&mut self) {
        self.serve("SaslHandshake", &SaslHandshakeResponse::default()).await;
        sleep(PAUSE / 10).await;
        self.serve("SaslAuthenticate", &make!(SaslAuthenticateResponse { session_lifetime_ms: 1 })).await;
    }

    async fn serve_login(&mut self, outcome: SaslAuthenticateResponse) {
        self.serve("SaslHandshake", &SaslHandshakeResponse::default()).await;
        self.serve("SaslAuthenticate", &outcome).await;
    }
}

fn submit(link: &mut Link, timeout: Duration) -> PendingResponse<HeartbeatRequest> {
    link.submit(4, &HeartbeatRequest::default(), Instant::now() + timeout).unwrap()
}

#[tokio::test]
async fn a_throttled_link_pauses_and_its_requests_do_not_time_out_meanwhile() {
    let (mut broker, mut link) = Broker::with_link(&[]).await;
    let first = submit(&mut link, LONG);
    broker.serve_versions().await;
    broker.serve("Heartbeat", &make!(HeartbeatResponse { throttle_time_ms: crate::wire_millis(PAUSE) })).await;
    let throttled_at = Instant::now();
    first.receive_throttled(|response| response.throttle_time_ms).await.unwrap();

    let second = submit(&mut link, PAUSE / 10);
    let header = broker.expect("Heartbeat").await;
    assert!(PAUSE <= throttled_at.elapsed());
    sleep(PAUSE / 10).await;
    broker.answer(&header, &HeartbeatResponse::default()).await;
    second.receive().await.unwrap();
}

#[tokio::test]
async fn an_expiring_session_is_renewed_once_earlier_requests_are_answered() {
    let (mut broker, mut link) = Broker::with_link(PLAIN_LOGIN).await;
    let first = submit(&mut link, LONG);
    // Each login is due again at once.
    broker.serve_short_login().await;
    broker.serve_short_login().await;
    broker.serve_versions().await;
    broker.serve_short_login().await;
    let unanswered = broker.expect("Heartbeat").await;
    sleep(PAUSE / 10).await;

    let second = submit(&mut link, LONG);
    assert!(
        timeout(PAUSE, broker.0.read_u8()).await.is_err(),
        "a request was sent before the earlier response arrived"
    );
    broker.answer(&unanswered, &HeartbeatResponse::default()).await;
    first.receive().await.unwrap();
    broker.serve_login(SaslAuthenticateResponse::default()).await;
    broker.serve("Heartbeat", &HeartbeatResponse::default()).await;
    second.receive().await.unwrap();
}

#[tokio::test]
async fn a_broker_that_withholds_its_versions_delays_no_failure() {
    let (_broker, mut link) = Broker::with_link(&[]).await;
    let late = timeout(LONG / 3, submit(&mut link, PAUSE / 10).receive()).await;
    assert!(matches!(late, Ok(Err(ClientError::TimedOut))));

    let (mut broker, mut link) = Broker::with_link(&[]).await;
    let abandoned = submit(&mut link, LONG);
    broker.expect("ApiVersions").await;
    drop(link);
    assert!(matches!(abandoned.receive().await, Err(ClientError::Closed)));
}

#[tokio::test]
async fn a_refused_login_fails_every_request_with_its_cause() {
    let (mut broker, mut link) = Broker::with_link(PLAIN_LOGIN).await;
    let answers = [submit(&mut link, LONG), submit(&mut link, LONG)];
    let error_code = ErrorCode::SaslAuthenticationFailed.code();
    broker.serve_login(make!(SaslAuthenticateResponse { error_code, error_message: Some("no".into()) })).await;
    for answer in answers {
        let error = answer.receive().await.unwrap_err();
        assert!(matches!(error, ClientError::Authentication(_)) && !error.is_retriable());
        assert_eq!(error.to_string(), "the broker refused the SASL login: no");
    }
}

#[test]
fn security_settings_are_never_shown_or_dropped() {
    let mut settings: Settings = PLAIN_LOGIN.iter().copied().collect();
    settings.set("bootstrap.servers", "localhost:9092");
    assert!(!format!("{settings:?}").contains("hunter2"));
    assert!(crate::ProducerConfig::from_settings(&mut settings.clone()).is_err());
    assert!(!format!("{:?}", Security::from_settings(&mut settings).unwrap()).contains("hunter2"));
    assert!(settings.names().eq(["bootstrap.servers"]));
}
