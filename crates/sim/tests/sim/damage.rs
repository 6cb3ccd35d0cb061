//! Damage to one broker's files never spreads to the intact replicas, and the cluster heals by itself.
//!
//! `VLTAVA_DAMAGE` selects the cases: `sample`, `matrix` or `all`, followed by words that a case's name must contain,
//! and by a range. For example: `matrix`, `matrix 0..100`, `all disk/samerun /outage-vab/ /short`.

mod audit;
mod cases;
mod clients;
pub mod files;
mod run;

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use vltava_testing::alone;
use vltava_types::mutation;

use cases::Case;

const SECOND: Duration = Duration::from_secs(1);

const SELECTION: &str = "VLTAVA_DAMAGE";

/// The variable that names a rule to disable.
const WITHOUT: &str = "VLTAVA_DAMAGE_WITHOUT";

#[test]
fn damage_does_not_spread() {
    alone(|| {
        vltava_sim::show_events();
        std::env::var(WITHOUT).iter().for_each(|rule| mutation::switch_off(rule));
        let cases = select(&std::env::var(SELECTION).unwrap_or("sample".to_owned()));
        assert!(!cases.is_empty(), "{SELECTION} selects no case");
        let mut failures: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for case in &cases {
            match std::panic::catch_unwind(|| run::run(*case)) {
                Ok(outcome) => println!("{case}: {outcome:?}"),
                Err(panic) => {
                    let message = panic.downcast_ref::<String>().map(String::as_str);
                    let message = message.or(panic.downcast_ref().copied()).unwrap_or_default();
                    println!("{case}: FAILED {message}");
                    let (symptom, detail) = message.split_once(": ").unwrap_or((message, ""));
                    failures.entry(symptom.to_owned()).or_default().push(format!("  {case}: {detail:.200}\n"));
                }
            }
        }
        let report = failures.iter().map(|(symptom, cases)| format!("{symptom} ({})\n{}", cases.len(), cases.concat()));
        assert!(failures.is_empty(), "of {} cases, these failed:\n{}", cases.len(), String::from_iter(report));
    });
}

/// One follower is so far behind that it would copy the shortened log, and would be elected before the intact one.
#[test]
fn no_follower_copies_a_log_without_its_first_segment() {
    alone(|| {
        let cases = select("all /first-segment/remove/voters/crash-abv/start-vab/short");
        assert_eq!(Vec::from_iter(cases.into_iter().map(run::run)), [run::Outcome::Healed]);
    });
}

/// A rule is disabled for a whole process, so each case runs in its own.
#[test]
fn disabling_any_rule_is_detected() {
    for (rule, case, symptom) in RULES {
        let run = |without: &str| {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.arg("damage::damage_does_not_spread").env(SELECTION, format!("all {case}")).env(WITHOUT, without);
            let output = child.env("RUST_BACKTRACE", "0").output().unwrap();
            (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let (passes, output) = run("");
        assert!(passes, "{output}");
        let (passes, output) = run(rule);
        assert!(!passes && output.contains(symptom), "the lack of {rule} is not detected: {output}");
    }
}

/// Each rule, a case that needs it, and the failure without it.
const RULES: &[(&str, &str, &str)] = &[
    ("log-evidence", "disk/samerun/controller/crash-abv/start-vab/short", "a record is no longer served"),
    ("keep-committed", "disk/samerun/controller/crash-abv/start-vba/idle", "a record is"),
    ("set-aside", "disk/samerun/controller/crash-abv/start-vba/long", "a record is lost"),
    ("witnessed-commits", "disk/samerun/voters/clean-abv/start-vab/idle", "the cluster does not heal"),
    ("voter-comparison", "disk/samerun/voters/crash-abv/start-avb/short", "FAILED"),
];

fn select(selection: &str) -> Vec<Case> {
    let mut words = selection.split_whitespace();
    let mut cases = match words.next() {
        Some("sample") => cases::sample(),
        Some("matrix") => cases::matrix(),
        Some("all") => cases::all(),
        _ => panic!("{SELECTION} must begin with sample, matrix or all"),
    };
    for word in words {
        if let Some((first, end)) = word.split_once("..") {
            let number = |text: &str| text.parse().expect("a range of cases");
            cases = cases.into_iter().take(number(end)).skip(number(first)).collect();
        } else {
            cases.retain(|case| format!("/{case}").contains(word));
        }
    }
    cases
}
