//! The groups that hang in a rebalance, keep rebalancing, or keep refusing clients.

use crate::groups::rebalances::{Trouble, hang, refusals, repetition};
use crate::health::facts::{Check, Facts};
use crate::health::finding::Finding;

pub fn findings(facts: &Facts) -> Vec<Finding> {
    facts.troubles.iter().flat_map(of_group).flatten().collect()
}

fn of_group(trouble: &Trouble) -> [Option<Finding>; 3] {
    let finding = |problem: String, advice: &str| {
        let finding = Finding::warning(Check::Groups, problem, format!("{advice} To see its latest rebalances:"));
        finding.with_command(["groups", "describe"]).with_operands([&trouble.group])
    };
    let unblock =
        "Find out why that client does not poll, or restart it. The group goes on without it after the timeout.";
    let advice = advice(trouble.repetition.as_ref().map_or("", |repetition| repetition.reason.as_str()));
    let admit = "That client reads nothing. Correct its settings or the group's, or give it another group.id.";
    [
        hang(trouble, 1).map(|it| finding(it, unblock)),
        repetition(trouble).map(|it| finding(it, advice)),
        refusals(trouble).map(|it| finding(it, admit)),
    ]
}

fn advice(reason: &str) -> &'static str {
    match reason {
        "poll-timeout" | "rebalance-timeout" | "returned" => {
            "Unless that client is restarting, it takes too long between two polls: lower its max.poll.records, or raise \
             its max.poll.interval.ms."
        }
        "session-timeout" => "Find out why that client crashes, pauses or loses its network.",
        "replaced" => "Give each process its own group.instance.id, or find out why that client restarts.",
        "subscription-changed" => "Subscribe once, or narrow a pattern that matches short-lived topics.",
        _ => "Keep that client's consumer open, or find out why it restarts.",
    }
}

#[cfg(test)]
mod tests {
    use super::{Facts, Trouble, findings};
    use crate::groups::rebalances::Repetition;

    #[test]
    fn a_hang_names_one_blocker_and_a_repetition_gets_advice_for_its_reason() {
        let repetition = Some(Repetition { reason: "poll-timeout".to_owned(), description: "slow".to_owned() });
        let blockers = vec!["member a".to_owned(), "member b".to_owned()];
        let troubles = vec![Trouble { group: "g".to_owned(), blockers, blocker_count: 9, repetition, refusals: None }];
        let found = findings(&Facts { troubles, ..Facts::default() });
        assert_eq!(
            Vec::from_iter(found.iter().map(|finding| finding.problem.as_str())),
            ["group g waits in a rebalance: member a; and 8 more", "group g keeps rebalancing: slow"]
        );
        assert!(found[1].fix.contains("max.poll.records"));
    }
}
