//! Share groups on three brokers under faults, compared with a model of each offset.
//! `VLTAVA_SHARE_SEEDS` sets the seeds, as in `0..100`.

mod faults;
mod members;
mod model;
mod scenarios;
mod topics;

use std::cell::{Cell, RefCell};
use std::process::Command;
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use vltava_host::random::Generator;
use vltava_sim::{Cluster, ClusterOptions, show_events};
use vltava_testing::alone;
use vltava_types::mutation;

use crate::nemesis::Action;

const SEEDS: &str = "VLTAVA_SHARE_SEEDS";

/// The variable that names a rule to disable.
const WITHOUT: &str = "VLTAVA_SHARE_WITHOUT";

const GROUP: &str = "workers";
const SECOND: Duration = Duration::from_secs(1);
const LOCK: Duration = Duration::from_secs(2);
const BACKOFF: Duration = Duration::from_millis(200);
const DELIVERY_LIMIT: i16 = 4;

/// What a scenario shares with its members and with the loop that steps the cluster.
#[derive(Default)]
struct World {
    model: RefCell<model::Model>,
    has_faults: Cell<bool>,
    /// This broker stays without power.
    down: Cell<Option<i32>>,
    /// A fault for the next step, with its broker. It is not repaired.
    next_fault: Cell<Option<(Action, i32)>>,
    are_members_idle: Cell<bool>,
}

#[test]
fn every_record_is_accounted_for() {
    alone(|| check_with_balancer("continuous", scenarios::work_under_faults));
}

#[test]
fn a_reset_replaces_the_state_that_a_leader_has_loaded() {
    alone(|| check(scenarios::reset_offsets));
}

#[test]
fn offsets_that_an_unclean_election_reuses_are_delivered() {
    alone(|| check(scenarios::elect_uncleanly));
}

#[test]
fn a_pending_dead_letter_outlives_its_member_and_its_leader() {
    alone(|| check(scenarios::block_a_dead_letter));
}

#[test]
fn a_leader_that_misses_its_replacement_delivers_no_accepted_record() {
    alone(|| {
        // As below `controller.version` 4. A leader that is cut off could not confirm a planned election.
        set_up(Some("planned-election"));
        check(scenarios::replace_a_running_leader);
    });
}

#[test]
fn deliveries_resume_without_waiting_for_the_lease_of_a_stopped_leader() {
    alone(|| {
        check(|random, world| scenarios::stop_the_leader(random, world, Cluster::kill));
        check(|random, world| scenarios::stop_the_leader(random, world, |cluster, id| cluster.request_shutdown(id)));
    });
}

/// A rule is disabled for a whole process, so each seed runs in its own. Any change of the broker shifts the schedules, so
/// the test searches for a seed with the symptom.
#[test]
fn disabling_any_rule_is_detected() {
    for (rule, test, symptom) in [
        ("share-durable-acknowledgement", "every_record", "after its confirmed"),
        ("share-durable-dead-letter", "a_pending", "has no dead letter"),
        ("share-locks", "every_record", "delivered while another member holds it"),
        ("share-lock-owner", "every_record", "acknowledged while another member holds it"),
        ("share-stored-locks", "every_record", "is lost"),
        ("share-aborted", "every_record", "is aborted"),
        ("share-delivery-limit", "every_record", "exceeds the delivery limit"),
        ("share-former-leader", "a_leader_that_misses", "the old leader delivers"),
        ("share-fencing", "a_reset", "the reset was undone"),
    ] {
        let seed = (0..40).find(|seed| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.arg(format!("share_groups::{test}")).env(WITHOUT, rule).env(SEEDS, format!("{seed}..{}", seed + 1));
            let output = command.output().unwrap();
            !output.status.success()
                && String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(symptom)
        });
        println!("{rule}: seed {}", seed.unwrap_or_else(|| panic!("no seed fails without {rule}")));
    }
}

/// Only the first call has an effect.
fn set_up(without: Option<&str>) {
    static SETUP: Once = Once::new();
    SETUP.call_once(|| {
        show_events();
        let rules = std::env::var(WITHOUT).into_iter().chain(without.map(str::to_owned));
        mutation::switch_off(&Vec::from_iter(rules).join("+"));
    });
}

/// For a scenario that decides who leads.
fn check<F: Future<Output = turmoil::Result> + 'static>(scenario: fn(Generator, Rc<World>) -> F) {
    check_with_balancer("off", scenario);
}

fn check_with_balancer<F: Future<Output = turmoil::Result> + 'static>(
    mode: &str,
    scenario: fn(Generator, Rc<World>) -> F,
) {
    set_up(None);
    let seeds = std::env::var(SEEDS).unwrap_or_else(|_| "0..4".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    for seed in first.parse().expect("a number")..end.parse().expect("a number") {
        println!("seed {seed}");
        let mut cluster = cluster(seed, mode);
        let world = Rc::default();
        let mut random = Generator::new(seed);
        cluster.client("clients", scenario(Generator::new(random.u64()), Rc::clone(&world)));
        faults::run(cluster, &world, random).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

fn cluster(seed: u64, balancer_mode: &str) -> Cluster {
    let properties = [
        ("vltava.balancer.mode", balancer_mode),
        ("min.insync.replicas", "2"),
        ("offsets.topic.num.partitions", "1"),
        ("offsets.topic.segment.bytes", "16384"),
        ("transaction.state.log.num.partitions", "1"),
        ("log.cleaner.backoff.ms", "1000"),
        ("log.cleaner.min.cleanable.ratio", "0.01"),
        ("log.retention.check.interval.ms", "1000"),
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.min.partition.max.record.locks", "1"),
        ("vltava.disk.reserve.bytes", "65536"),
        ("vltava.metadata.reserve.bytes", "262144"),
    ];
    Cluster::new(&ClusterOptions {
        duration: 900 * SECOND,
        tick: Duration::from_millis(5),
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..ClusterOptions::new(seed)
    })
}

fn now() -> Duration {
    turmoil::sim_elapsed().expect("a simulated host")
}

async fn sleep_up_to(limit: Duration, random: &mut Generator) {
    tokio::time::sleep(Duration::from_millis(random.below(limit.as_millis() as u64))).await;
}
