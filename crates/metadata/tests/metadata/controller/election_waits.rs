//! What the controller tells operators about a partition without a leader.

use expect_test::{Expect, expect};
use vltava_metadata::controller::{ControllerConfig, WaitReason};

use crate::controller::world::World;

const COMPLETE: &str = "end=t-0:0:30:complete epochs=0@0";
const INCOMPLETE: &str = "end=t-0:0:20 epochs=0@0";

/// Brokers 3, 2 and 1 have crashed in this order. The first ones return with these flags, and 20 seconds pass.
fn after_outage(min_isr: i32, returned: &[&str]) -> World {
    let mut world = World::new(ControllerConfig::default());
    let script = format!("up 1 2 3; create t on=1,2,3 min.insync.replicas={min_isr}; down 3; down 2; down 1");
    script.split(';').for_each(|line| _ = world.run(line));
    for (id, flags) in (1..).zip(returned) {
        world.run(&format!("register {id} run=2 {flags}"));
        world.run(&format!("heartbeat {id} {flags}"));
    }
    pass(&mut world, returned, 20);
    world
}

fn pass(world: &mut World, returned: &[&str], seconds: u64) {
    for _ in 0..seconds {
        (1..).zip(returned).for_each(|(id, flags)| _ = world.run(&format!("heartbeat {id} {flags}")));
        world.run("wait 1000");
    }
}

fn check(min_isr: i32, returned: &[&str], expected: Expect) {
    let world = after_outage(min_isr, returned);
    let [wait] = &world.controller.election_waits(&world.image)[..] else { panic!("one partition waits") };
    let replicas = wait.replicas.iter().map(|it| {
        let end = it.log_end.map(|(epoch, end)| format!(" {epoch}@{end}")).unwrap_or_default();
        format!("{:?}{end}", it.verdict)
    });
    expected.assert_eq(&format!("{:?}: {}", wait.reason, Vec::from_iter(replicas).join(", ")));
}

#[test]
fn each_wait_has_its_reason_and_the_replicas_verdicts() {
    check(3, &[], expect!["NoCandidate: NotReported, NotReported, NotReported"]);
    check(3, &[COMPLETE, ""], expect!["Reports: Complete 0@30, NotReported, NotReported"]);
    check(
        3,
        &[COMPLETE, INCOMPLETE],
        expect!["AbsentReplicas { remaining_ms: 40000 }: Complete 0@30, PossiblyIncomplete 0@20, NotReported"],
    );
    check(3, &[INCOMPLETE], expect!["NoCompleteLog: PossiblyIncomplete 0@20, NotReported, NotReported"]);
    check(
        1,
        &[&format!("restored {COMPLETE}"), INCOMPLETE],
        expect!["DamagedLog: Damaged 0@30, OutOfSync 0@20, NotReported"],
    );
    check(1, &["wiped offline=t-0"], expect!["LostLogs: Offline, NotReported, NotReported"]);
    check(3, &["end=t-0:9:30 epochs=9@0"], expect!["StaleMetadata: PossiblyIncomplete 9@30, NotReported, NotReported"]);
}

#[test]
fn a_wait_ends_when_it_says_and_one_without_a_limit_does_not() {
    let restored = format!("restored {COMPLETE}");
    let logs = [COMPLETE, INCOMPLETE, &restored, "offline=t-0", "wiped end=t-0:-1:0"];
    let pairs = logs.iter().flat_map(|first| logs.map(|second| vec![*first, second]));
    let mut timed = 0;
    for returned in pairs.chain(logs.map(|log| vec![log])) {
        for min_isr in 1..=3 {
            let mut world = after_outage(min_isr, &returned);
            let Some(wait) = world.controller.election_waits(&world.image).pop() else { continue };
            let limit = match wait.reason {
                WaitReason::AbsentReplicas { remaining_ms } => Some(remaining_ms / 1000),
                _ => None,
            };
            let elected_after = (1..=70).find(|_second| {
                pass(&mut world, &returned, 1);
                world.partition(wait.partition).leader.is_some()
            });
            assert_eq!(elected_after, limit, "{min_isr} {returned:?} {wait:?}");
            timed += usize::from(limit.is_some());
        }
    }
    assert!(timed > 0);
}
