use std::fmt::Write as _;

use expect_test::{Expect, expect};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use vltava_types::BrokerId;

use super::*;
use crate::controller::{ControllerUnavailable, QuorumStatus};

/// A controller that returns one scripted response per request, and stops responding when the script ends.
struct Scripted {
    script: Mutex<Vec<Answer>>,
    log: Arc<Mutex<String>>,
    started_at: Instant,
    images: watch::Receiver<Arc<ClusterImage>>,
    leader: watch::Receiver<Option<BrokerId>>,
}

#[derive(Clone, Copy, Debug)]
enum Answer {
    Epoch(i64),
    Fenced,
    Unfenced,
    /// Unfenced, with a decided metadata offset that the broker has not applied.
    Ahead,
    Release,
    Error(ErrorCode),
    /// Unfenced, after a delay of this many milliseconds.
    Late(u64),
    /// Epoch 7, after a delay of this many milliseconds.
    LateEpoch(u64),
    Silence,
}

impl Controller for Scripted {
    fn images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.images.clone()
    }

    fn call(
        &self,
        request: ControllerRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ControllerResponse, ControllerUnavailable>> {
        let answer = {
            let mut script = self.script.lock();
            if script.is_empty() { Answer::Silence } else { script.remove(0) }
        };
        let at = self.started_at.elapsed().as_millis();
        let refused = |code| ControllerError { code, message: String::new() };
        let decided = MetadataOffset(if matches!(answer, Answer::Ahead) { 6 } else { 5 });
        let reply = |is_fenced, should_shut_down| {
            let reply = HeartbeatReply { is_caught_up: true, is_fenced, should_shut_down, decided };
            ControllerResponse::Heartbeat(Ok(reply))
        };
        let (text, response) = match (&request, answer) {
            (ControllerRequest::RegisterBroker(registration), answer) => {
                let text = format!("register, epoch before {}", registration.previous_broker_epoch);
                let response = match answer {
                    Answer::Epoch(epoch) => Ok(BrokerEpoch(epoch)),
                    Answer::LateEpoch(_) => Ok(BrokerEpoch(7)),
                    Answer::Error(code) => Err(refused(code)),
                    other => panic!("{other:?} does not answer a registration"),
                };
                (text, ControllerResponse::RegisterBroker(response))
            }
            (ControllerRequest::Heartbeat(heartbeat), answer) => {
                let leaving = if heartbeat.want_shutdown { ", leaving" } else { "" };
                let stuck = if heartbeat.want_fence { ", stuck" } else { "" };
                let text = format!("heartbeat of epoch {}{leaving}{stuck}", heartbeat.broker_epoch);
                let response = match answer {
                    Answer::Fenced => reply(true, false),
                    Answer::Unfenced | Answer::Ahead | Answer::Late(_) | Answer::Epoch(_) | Answer::Silence => {
                        reply(false, false)
                    }
                    Answer::Release => reply(true, true),
                    Answer::LateEpoch(_) => panic!("{answer:?} does not answer a heartbeat"),
                    Answer::Error(code) => ControllerResponse::Heartbeat(Err(refused(code))),
                };
                (text, response)
            }
            other => panic!("unexpected request from the lifecycle: {other:?}"),
        };
        let _ = writeln!(self.log.lock(), "{at:>5} {text} -> {answer:?}");
        async move {
            let delay = match answer {
                Answer::Silence => Duration::MAX,
                Answer::Late(ms) | Answer::LateEpoch(ms) => Duration::from_millis(ms),
                _ => return Ok(response),
            };
            timeout_at(deadline, sleep(delay)).await.map(|()| response).map_err(|_| ControllerUnavailable)
        }
        .boxed()
    }

    fn leader(&self) -> watch::Receiver<Option<BrokerId>> {
        self.leader.clone()
    }

    fn quorum_status(&self) -> QuorumStatus {
        unreachable!("the lifecycle does not read the quorum status")
    }
}

struct Logged {
    log: Arc<Mutex<String>>,
    started_at: Instant,
    images: watch::Receiver<Arc<ClusterImage>>,
}

impl Replicas for Logged {
    fn on_registered(&self, broker_epoch: BrokerEpoch) {
        let _ = writeln!(self.log.lock(), "      registered as {broker_epoch}");
    }

    fn set_fenced(&self, fenced: bool) {
        let word = if fenced { "fenced" } else { "unfenced" };
        let _ = write!(self.log.lock(), "      {word}");
    }

    fn extend_lease(&self, end: Instant) {
        let end = end.duration_since(self.started_at).as_millis();
        let _ = writeln!(self.log.lock(), ", session until {end}");
    }

    fn assigned_images(&self) -> watch::Receiver<Arc<ClusterImage>> {
        self.images.clone()
    }

    fn applied(&self) -> MetadataOffset {
        self.images.borrow().offset
    }

    fn offline_log_dirs(&self) -> Vec<DirectoryId> {
        vec![]
    }

    fn offline_changed(&self) -> Arc<Notify> {
        Arc::default()
    }

    fn offline_partitions(&self) -> Vec<TopicPartition> {
        vec![]
    }

    fn on_offline_known(&self, _partitions: &[TopicPartition], _decided: MetadataOffset) {}

    fn report_logs(&self) -> (Vec<LogEnd>, super::LogEvidence) {
        Default::default()
    }
}

/// The responses that bring a broker to the running state.
const BEGINNING: [Answer; 2] = [Answer::Epoch(7), Answer::Unfenced];

const BEGINNING_SHOWN: &str = "    0 register, epoch before -1 -> Epoch(7)
      fenced, session until 3000
      registered as 7
    0 heartbeat of epoch 7 -> Unfenced
      unfenced, session until 3000
";

/// Runs a lifecycle against the script for `run_ms`, then optionally requests a controlled shutdown.
async fn run(script: &[Answer], run_ms: u64, leave: bool) -> String {
    run_under(watch::channel(None).1, watch::channel(image_at(5)).1, script, run_ms, leave).await
}

fn image_at(offset: i64) -> Arc<ClusterImage> {
    Arc::new(ClusterImage { offset: MetadataOffset(offset), ..ClusterImage::default() })
}

async fn run_under(
    leader: watch::Receiver<Option<BrokerId>>,
    images: watch::Receiver<Arc<ClusterImage>>,
    script: &[Answer],
    run_ms: u64,
    leave: bool,
) -> String {
    let settings = LifecycleSettings {
        heartbeat_interval: Duration::from_millis(500),
        session_timeout: Duration::from_millis(3000),
        controlled_shutdown: true,
        controlled_shutdown_timeout: Duration::from_secs(5),
        min_insync_replicas: None,
    };
    let log = Arc::new(Mutex::new(String::new()));
    let started_at = Instant::now();
    let script = Mutex::new(script.to_vec());
    let controller = Scripted { script, log: Arc::clone(&log), started_at, images: images.clone(), leader };
    let replicas = Logged { log: Arc::clone(&log), started_at, images };
    let endpoint = Endpoint { host: "a".to_owned(), port: 1, security_protocol: "PLAINTEXT".to_owned() };
    let registration = vltava_testing::register_broker(BrokerId(1), "", IncarnationId::ZERO, endpoint);
    let lifecycle = Lifecycle::start_with(settings, Arc::new(controller), replicas, registration);
    sleep(Duration::from_millis(run_ms)).await;
    if leave {
        let is_released = lifecycle.shut_down().await;
        let _ = writeln!(log.lock(), "released: {is_released}");
    }
    let _ = writeln!(log.lock(), "{:?}", *lifecycle.state().borrow());
    std::mem::take(&mut log.lock())
}

/// Checks the log of a broker from the moment it is running.
async fn check(script: &[Answer], run_ms: u64, leave: bool, expected: Expect) {
    let shown = run(&[&BEGINNING, script].concat(), run_ms, leave).await;
    expected.assert_eq(shown.strip_prefix(BEGINNING_SHOWN).expect("the common start-up prefix"));
}

#[tokio::test(start_paused = true)]
async fn retries_registration_and_heartbeats_faster_while_fenced() {
    use Answer::*;
    let script =
        [Error(ErrorCode::DuplicateBrokerRegistration), Epoch(7), Fenced, Fenced, Unfenced, Unfenced, Unfenced];
    let shown = run(&script, 1200, false).await;
    expect![[r#"
            0 register, epoch before -1 -> Error(DuplicateBrokerRegistration)
          100 register, epoch before -1 -> Epoch(7)
              fenced, session until 3100
              registered as 7
          100 heartbeat of epoch 7 -> Fenced
              fenced, session until 3100
          150 heartbeat of epoch 7 -> Fenced
              fenced, session until 3150
          200 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3200
          700 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3700
        Running
    "#]]
    .assert_eq(&shown);
}

#[tokio::test(start_paused = true)]
async fn a_stop_during_the_start_awaits_the_registration_in_flight_and_begins_no_other() {
    let shown = run(&[Answer::LateEpoch(300)], 50, true).await;
    let position = |text| shown.find(text).expect(text);
    assert!(position("registered as 7") < position("released: false"));

    let shown = run(&[Answer::Error(ErrorCode::DuplicateBrokerRegistration), Answer::Epoch(7)], 50, true).await;
    expect![[r#"
            0 register, epoch before -1 -> Error(DuplicateBrokerRegistration)
        released: false
        Starting
    "#]]
    .assert_eq(&shown);
}

#[tokio::test(start_paused = true)]
async fn heartbeats_immediately_when_the_controller_changes() {
    use Answer::*;
    let (leader_sender, leader) = watch::channel(Some(BrokerId(1)));
    let election = async {
        sleep(Duration::from_millis(650)).await;
        leader_sender.send_replace(Some(BrokerId(2)));
    };
    let script = [Epoch(7), Unfenced, Unfenced, Unfenced, Unfenced];
    let (shown, ()) = tokio::join!(run_under(leader, watch::channel(image_at(5)).1, &script, 1600, false), election);
    expect![[r#"
          500 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3500
          650 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3650
         1150 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 4150
        Running
    "#]]
    .assert_eq(shown.strip_prefix(BEGINNING_SHOWN).expect("the common start-up prefix"));
}

#[tokio::test(start_paused = true)]
async fn lease_is_not_extended_until_decided_metadata_is_applied() {
    use Answer::*;
    let (image_sender, images) = watch::channel(image_at(5));
    let log = async {
        sleep(Duration::from_millis(1200)).await;
        image_sender.send_replace(image_at(6));
    };
    let script = [Epoch(7), Unfenced, Ahead, Ahead, Ahead];
    let (shown, ()) = tokio::join!(run_under(watch::channel(None).1, images, &script, 1700, false), log);
    expect![[r#"
          500 heartbeat of epoch 7 -> Ahead
              unfenced 1000 heartbeat of epoch 7 -> Ahead
              unfenced, session until 3500
         1500 heartbeat of epoch 7 -> Ahead
              unfenced, session until 4500
        Running
    "#]]
    .assert_eq(shown.strip_prefix(BEGINNING_SHOWN).expect("the common start-up prefix"));
}

/// Otherwise it would keep its session and its leaderships while serving no client.
#[tokio::test(start_paused = true)]
async fn a_broker_that_cannot_apply_metadata_asks_to_be_fenced_until_it_can() {
    use Answer::*;
    let (image_sender, images) = watch::channel(image_at(5));
    let disk = async {
        sleep(Duration::from_millis(4075)).await;
        image_sender.send_replace(image_at(6));
    };
    let script = [&BEGINNING[..], &[Ahead; 7], &[Fenced, Fenced, Unfenced]].concat();
    let (shown, ()) = tokio::join!(run_under(watch::channel(None).1, images, &script, 4300, false), disk);
    expect![[r#"
          500 heartbeat of epoch 7 -> Ahead
              unfenced 1000 heartbeat of epoch 7 -> Ahead
              unfenced 1500 heartbeat of epoch 7 -> Ahead
              unfenced 2000 heartbeat of epoch 7 -> Ahead
              unfenced 2500 heartbeat of epoch 7 -> Ahead
              unfenced 3000 heartbeat of epoch 7 -> Ahead
              unfenced 3500 heartbeat of epoch 7 -> Ahead
              unfenced 4000 heartbeat of epoch 7, stuck -> Fenced
              fenced 4050 heartbeat of epoch 7, stuck -> Fenced
              fenced, session until 3500
         4100 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 7100
        Running
    "#]]
    .assert_eq(shown.strip_prefix(BEGINNING_SHOWN).expect("the common start-up prefix"));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_was_only_slow_does_not_ask_to_be_fenced_again_at_once() {
    use Answer::*;
    let (image_sender, images) = watch::channel(image_at(5));
    let disk = async {
        sleep(Duration::from_millis(4075)).await;
        image_sender.send_replace(image_at(6));
        sleep(Duration::from_millis(200)).await;
        // The broker is behind the controller again.
        image_sender.send_replace(image_at(5));
    };
    let script = [&BEGINNING[..], &[Ahead; 7], &[Fenced, Fenced, Unfenced], &[Ahead; 12]].concat();
    let (shown, ()) = tokio::join!(run_under(watch::channel(None).1, images, &script, 10_300, false), disk);
    assert_eq!(shown.matches("stuck").count(), 2, "{shown}");
}

#[tokio::test(start_paused = true)]
async fn registers_again_with_its_previous_epoch_when_unknown() {
    use Answer::*;
    let script = [Error(ErrorCode::StaleBrokerEpoch), Epoch(9), Unfenced];
    check(
        &script,
        700,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Error(StaleBrokerEpoch)
          500 register, epoch before 7 -> Epoch(9)
              fenced, session until 3500
              registered as 9
          500 heartbeat of epoch 9 -> Unfenced
              unfenced, session until 3500
        Running
    "#]],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn each_response_extends_the_session_from_when_the_heartbeat_was_sent() {
    use Answer::*;
    check(
        &[Unfenced, Late(400), Unfenced],
        1900,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3500
         1000 heartbeat of epoch 7 -> Late(400)
              unfenced, session until 4000
         1500 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 4500
        Running
    "#]],
    )
    .await;
}

/// The disks of the quorum are slow.
#[tokio::test(start_paused = true)]
async fn a_broker_keeps_serving_when_every_response_takes_almost_half_a_session() {
    use Answer::*;
    check(
        &[Late(1400), Late(1400), Late(1400)],
        4600,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Late(1400)
              unfenced, session until 3500
         1900 heartbeat of epoch 7 -> Late(1400)
              unfenced, session until 4900
         3300 heartbeat of epoch 7 -> Late(1400)
        Running
    "#]],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn missing_and_rejected_heartbeats_do_not_extend_the_session() {
    use Answer::*;
    check(
        &[Silence, Error(ErrorCode::UnknownServerError), Unfenced],
        3900,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Silence
         3500 heartbeat of epoch 7 -> Error(UnknownServerError)
         3550 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 6550
        Running
    "#]],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn stops_serving_when_the_session_expires() {
    use Answer::*;
    check(
        &[Unfenced, Silence, Unfenced],
        3900,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3500
         1000 heartbeat of epoch 7 -> Silence
        Fenced
    "#]],
    )
    .await;
}

/// As after a long pause: other brokers lead by now, and the images that show it have not arrived yet.
#[tokio::test(start_paused = true)]
async fn does_not_serve_while_fenced() {
    use Answer::*;
    check(
        &[Fenced, Fenced, Unfenced],
        700,
        false,
        expect![[r#"
          500 heartbeat of epoch 7 -> Fenced
              fenced, session until 3500
          550 heartbeat of epoch 7 -> Fenced
              fenced, session until 3550
          600 heartbeat of epoch 7 -> Unfenced
              unfenced, session until 3600
        Running
    "#]],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn controlled_shutdown_waits_for_the_controllers_approval() {
    use Answer::*;
    check(
        &[Unfenced, Fenced, Release],
        400,
        true,
        expect![[r#"
          400 heartbeat of epoch 7, leaving -> Unfenced
              unfenced, session until 3400
          450 heartbeat of epoch 7, leaving -> Fenced
              fenced, session until 3450
          500 heartbeat of epoch 7, leaving -> Release
              fenced, session until 3500
        released: true
        Stopped
    "#]],
    )
    .await;
    check(
        &[Silence],
        400,
        true,
        expect![[r#"
          400 heartbeat of epoch 7, leaving -> Silence
         3400 heartbeat of epoch 7, leaving -> Silence
        released: false
        ShuttingDown
    "#]],
    )
    .await;
}
