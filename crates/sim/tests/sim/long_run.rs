//! A few short seeds of the long run. `cargo xtask sim --seeds 200` runs more and longer ones.

use std::process::Command;
use std::time::Duration;

use vltava_sim::long_run::{self, Plan};
use vltava_sim::show_events;
use vltava_testing::alone;

fn check(seed: u64, duration: Duration) {
    show_events();
    let plan = Plan::draw(seed, duration);
    let report = long_run::run(&plan);
    println!("seed {seed}: {report}");
    assert!(report.violations.is_empty(), "{:#?}\n{plan}", report.violations);
    assert!(report.acknowledged > 0, "no write was acknowledged");
}

#[test]
fn a_minute_of_faults_causes_no_violation() {
    alone(|| {
        for seed in 100..103 {
            check(seed, Duration::from_secs(60));
        }
        let early_commits = vltava_storage::EARLY_COMMITS.get();
        println!("{early_commits} early commits");
        assert!(early_commits > 0, "no run has reached the journal's early commits");
    });
}

/// The suite also runs these seeds with every rule enabled.
#[test]
#[allow(clippy::disallowed_methods, reason = "a rule is disabled for a whole process")]
fn availability_runs_detect_disabled_rules() {
    for (rule, seed, violation) in [
        ("follower-promises", "0", "unavailable"),
        ("promise-wait", "1", "watermark-went-back"),
        ("leader-lease", "1", "watermark-went-back"),
        ("leader-handover", "2", "unavailable"),
        ("cut-follower", "2", "unavailable"),
        ("slow-disk", "6", "unavailable"),
        ("log-eviction", "29", "log-grows"),
        ("node-identity", "30", "not-live"),
    ] {
        let mut simulator = Command::new(env!("CARGO_BIN_EXE_vltava-sim"));
        let output = simulator.args(["--availability", "--seed", seed, "--without", rule]).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains(&format!("s {violation}: ")), "without {rule}: {report}");
    }
}
