//! Single-fault scenarios on three simulated brokers.

use std::time::Duration;

use vltava_client::{Connection, Options};
use vltava_protocol::messages::ApiVersionsRequest;
use vltava_sim::{Cluster, ClusterOptions, Fault, InFlight, Outcome, Scenario, Victim, show_events};
use vltava_testing::alone;

/// The default seeds. `VLTAVA_SEEDS` overrides them.
const SEEDS: std::ops::Range<u64> = 100..120;

/// The limit that docs/reference/durability.md gives for a silent network partition with default settings.
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

fn run(seed: u64, fault: Fault, victim: Victim) -> Outcome {
    show_events();
    let outcome = Scenario::new(seed, fault, victim).run();
    let pause = outcome.history.longest_pause();
    let recovery = outcome.recovery;
    let led_both = outcome.led_both;
    println!("{fault:?} of {victim:?}, seed {seed}: pause {pause:?}, recovery {recovery:?}, led both: {led_both}");
    outcome
}

#[test]
fn a_healthy_cluster_acknowledges_and_keeps_everything() {
    alone(|| {
        let history = run(1, Fault::None, Victim::PartitionLeader).history;
        assert!(history.longest_pause() < Duration::from_secs(1), "{:?}", history.longest_pause());
    });
}

/// Applies the fault to the partition leader and to the controller, which are often the same broker.
fn check(fault: Fault) {
    for seed in [1, 7] {
        for victim in [Victim::PartitionLeader, Victim::Controller] {
            let pause = run(seed, fault, victim).history.longest_pause();
            assert!(pause < LONGEST_PAUSE, "{fault:?} of {victim:?}, seed {seed}: {pause:?}");
        }
    }
}

#[test]
fn nothing_acknowledged_is_lost_when_a_leader_loses_power() {
    alone(|| check(Fault::PowerLoss));
}

#[test]
fn nothing_acknowledged_is_lost_when_a_leader_is_isolated_from_brokers() {
    alone(|| {
        check(Fault::Isolation(InFlight::Delivered));
        check(Fault::Isolation(InFlight::Lost));
    });
}

#[test]
fn nothing_acknowledged_is_lost_when_a_leader_is_isolated_from_brokers_and_clients() {
    alone(|| {
        check(Fault::Disconnection(InFlight::Delivered));
        check(Fault::Disconnection(InFlight::Lost));
    });
}

#[test]
fn a_paused_broker_answers_only_after_it_resumes() {
    alone(|| {
        let mut cluster = Cluster::new(&ClusterOptions { tick: Duration::from_millis(10), ..ClusterOptions::new(1) });
        let address = cluster.addresses().remove(0);
        let machine = cluster.machine(1).clone();
        cluster.client("client", async move {
            tokio::time::sleep(Duration::from_secs(5)).await;
            let mut connection = Connection::connect(&address, Options::default()).await?;
            let request = ApiVersionsRequest::default();
            connection.call(0, &request).await?;
            machine.pause();
            let mut response = Box::pin(connection.call(0, &request));
            assert!(tokio::time::timeout(Duration::from_secs(1), &mut response).await.is_err());
            machine.resume();
            response.await?;
            Ok(())
        });
        cluster.run().unwrap();
    });
}

/// All brokers at once in `flush` mode, all but one in `page-cache` mode.
#[test]
fn a_simultaneous_power_loss_loses_no_acknowledged_record() {
    alone(|| {
        show_events();
        for seed in seeds() {
            let scenario = Scenario::power_loss_from_seed(seed);
            let outcome = scenario.run();
            println!("{scenario:?}: {} values, recovery {:?}", outcome.history.acknowledged.len(), outcome.recovery);
        }
    });
}

#[test]
fn any_fault_at_any_moment_loses_nothing() {
    alone(|| seeds().for_each(check_seed));
}

/// Both followers' election timers expire in the same millisecond. In a past bug, each granted the other's pre-vote and
/// neither was elected.
#[test]
fn writes_resume_in_time_when_both_followers_time_out_together() {
    alone(|| check_seed(266));
}

fn check_seed(seed: u64) {
    show_events();
    let scenario = Scenario::from_seed(seed);
    let outcome = scenario.run();
    let pause = outcome.history.longest_pause();
    let recovery = outcome.recovery;
    let led_both = outcome.led_both;
    println!("{scenario:?}: pause {pause:?}, recovery {recovery:?}, led both: {led_both}");
    assert!(pause < LONGEST_PAUSE, "seed {seed}: {pause:?}");
}

/// The seeds from a variable such as `VLTAVA_SEEDS=500..1000`, or the default ones.
fn seeds() -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("VLTAVA_SEEDS") else { return SEEDS };
    let (from, to) = range.split_once("..").expect("VLTAVA_SEEDS has the form from..to");
    let number = |text: &str| text.parse().expect("a seed is a number");
    number(from)..number(to)
}
