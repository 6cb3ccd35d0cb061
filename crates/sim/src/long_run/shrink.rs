//! Shrinks a failing plan to the parts that its failure needs.

use super::plan::Plan;

/// Removes steps and clients as long as the remaining plan still `fails`. Calls `fails` at most `attempts` times.
pub fn shrink(plan: &Plan, attempts: usize, mut fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut smallest = plan.clone();
    let mut left = attempts;
    let mut try_candidate = |candidate: Plan, smallest: &mut Plan| {
        if left == 0 {
            return false;
        }
        left -= 1;
        let still_fails = fails(&candidate);
        if still_fails {
            *smallest = candidate;
        }
        still_fails
    };
    // Remove large chunks first, because most steps are irrelevant to the failure.
    let mut size = smallest.steps.len().div_ceil(2);
    while size > 0 {
        let mut from = 0;
        while from < smallest.steps.len() {
            let mut candidate = smallest.clone();
            let to = (from + size).min(candidate.steps.len());
            candidate.steps.drain(from..to);
            if !try_candidate(candidate, &mut smallest) {
                from += size;
            }
        }
        size /= 2;
    }
    for index in (0..smallest.groups.len()).rev() {
        let mut candidate = smallest.clone();
        candidate.groups.remove(index);
        try_candidate(candidate, &mut smallest);
    }
    for index in (0..smallest.readers.len()).rev() {
        let mut candidate = smallest.clone();
        candidate.readers.remove(index);
        try_candidate(candidate, &mut smallest);
    }
    for index in (0..smallest.producers.len()).rev() {
        let mut candidate = smallest.clone();
        candidate.producers.remove(index);
        try_candidate(candidate, &mut smallest);
    }
    let mut candidate = smallest.clone();
    candidate.recreates = false;
    if candidate != smallest {
        try_candidate(candidate, &mut smallest);
    }
    if smallest.transactions.is_some() {
        try_candidate(Plan { transactions: None, ..smallest.clone() }, &mut smallest);
    }
    smallest
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::long_run::plan::{Action, Fault};

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        let plan = Plan::draw(3, Duration::from_secs(600));
        let kills = |plan: &Plan| {
            plan.steps.iter().filter(|step| matches!(step.action, Action::Fault(Fault::Kill(_), ..))).count()
        };
        assert!(kills(&plan) > 1, "the test needs a plan with several kills");
        let smallest = shrink(&plan, 500, |plan| kills(plan) > 0);
        assert_eq!((smallest.steps.len(), kills(&smallest)), (1, 1));
        assert!(smallest.producers.is_empty() && smallest.groups.is_empty());
    }
}
