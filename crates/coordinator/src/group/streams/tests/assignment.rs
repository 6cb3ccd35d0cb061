//! Where the assignor puts tasks.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::super::assignor::assign;
use super::super::members::Member;
use super::super::partitioning::TaskRange;
use super::*;

/// A process's name begins with its zone.
fn member(process: &str) -> Member {
    let mut member = Member::default();
    member.metadata.process_id = process.into();
    member.metadata.client_tags.insert("zone".to_owned(), process[..1].to_owned());
    member
}

/// One stateful subtopology.
fn reassign(members: &mut [Member], count: i32, config: &StreamsConfig) {
    let subtopologies = BTreeMap::from([(Arc::from("0"), TaskRange { count, is_stateful: true })]);
    let targets = assign(&Vec::from_iter(members.iter().map(|member| (member, None))), &subtopologies, config);
    members.iter_mut().zip(targets).for_each(|(member, target)| member.target = target);
}

fn with_standbys(standby_replicas: usize) -> StreamsConfig {
    StreamsConfig { standby_replicas, ..StreamsConfig::default() }
}

fn active(member: &Member) -> Tasks {
    member.target.iter().filter(|task| task.role == Role::Active).cloned().collect()
}

#[test]
fn the_tasks_of_a_lost_process_go_to_their_standbys() {
    let mut members = ["a", "b", "c"].map(member);
    reassign(&mut members, 3, &with_standbys(1));
    for lost in 0..3 {
        let mut others = members.to_vec();
        others.remove(lost);
        let before = others.clone();
        reassign(&mut others, 3, &with_standbys(1));
        for (before, after) in before.iter().zip(&others) {
            let has_state = |task: &Task| before.target.iter().any(|held| held.partition == task.partition);
            assert!(active(after).iter().all(has_state), "{} after {}", show(&after.target), show(&before.target));
        }
    }
}

#[test]
fn a_new_process_gets_work_although_the_first_has_idle_threads() {
    let mut members = vec![member("a"); 4];
    reassign(&mut members, 4, &with_standbys(0));
    members.extend(vec![member("b"); 4]);
    reassign(&mut members, 4, &with_standbys(0));
    assert_eq!(members[4..].iter().map(|member| member.target.len()).sum::<usize>(), 2);
}

#[test]
fn a_task_returns_to_the_process_with_the_most_state_on_disk() {
    let members = ["a", "b"].map(member);
    let task = |partition| Task { role: Role::Active, subtopology: "0".into(), partition };
    let positions = [BTreeMap::from([(task(0), 5), (task(1), 90)]), BTreeMap::from([(task(0), 70)])];
    let subtopologies = BTreeMap::from([(Arc::from("0"), TaskRange { count: 2, is_stateful: true })]);
    let assignees = [(&members[0], Some(&positions[0])), (&members[1], Some(&positions[1]))];
    let targets = assign(&assignees, &subtopologies, &with_standbys(0));
    assert_eq!(Vec::from_iter(targets.iter().map(show)), ["0_1", "0_0"]);
}

#[test]
fn copies_are_spread_over_zones() {
    let mut members = ["x1", "x2", "x3", "y1", "y2", "z1"].map(member);
    reassign(&mut members, 12, &with_standbys(2));
    reassign(&mut members, 12, &StreamsConfig { rack_tags: vec!["zone".to_owned()], ..with_standbys(2) });
    let copies = members.iter().flat_map(|it| it.target.iter().map(|task| (task.partition, &it.metadata.client_tags)));
    assert_eq!(copies.collect::<BTreeSet<_>>().len(), 36);
}

proptest! {
    #[test]
    fn assignments_are_complete_balanced_and_sticky(
        processes in prop::collection::vec("[a-e]", 2..12),
        count in 1..40,
        standbys in 0..3_usize,
    ) {
        let mut members = Vec::from_iter(processes.iter().map(|it| member(it)));
        let config = with_standbys(standbys);
        reassign(&mut members[1..], count, &config);
        reassign(&mut members, count, &config);
        let actives = Vec::from_iter(members.iter().map(active));
        let loads = BTreeSet::from_iter(actives.iter().map(Tasks::len));
        prop_assert!(loads.last().unwrap() - loads.first().unwrap() <= 1);
        prop_assert_eq!(actives.iter().map(Tasks::len).sum::<usize>(), count as usize);
        prop_assert_eq!(actives.iter().flatten().collect::<BTreeSet<_>>().len(), count as usize);

        let copies = members.iter().flat_map(|it| it.target.iter().map(|task| (task.partition, &it.metadata.process_id)));
        let expected = count as usize * BTreeSet::from_iter(&processes).len().min(1 + standbys);
        prop_assert_eq!((copies.clone().count(), copies.collect::<BTreeSet<_>>().len()), (expected, expected));

        reassign(&mut members, count, &config);
        prop_assert_eq!(Vec::from_iter(members.iter().map(active)), actives);
    }
}
