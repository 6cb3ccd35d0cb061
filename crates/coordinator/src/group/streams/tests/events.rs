use expect_test::expect;

use super::{Client, World};

#[test]
fn a_member_that_keeps_its_tasks_blocks_the_others() {
    let mut world = World::with_topics(2);
    let [mut a, mut b] = [Client::new("a", "one"), Client::new("b", "two")];
    a.beat(&mut world);
    b.beat(&mut world);
    a.beat(&mut world);
    world.advance(12_000);
    world.check_story(expect![[r#"
        member a joined
        rebalanced in 0 s to epoch 2 with 1 member; causes: 1 joined
        member b joined
        now: member a has yet to give up its old assignment, for 12 s now; its rebalance timeout (max.poll.interval.ms) ends in 48 s
    "#]]);
    a.beat(&mut world);
    b.beat(&mut world);
    world.check_story(expect![[r#"
        rebalanced in 12 s to epoch 3 with 2 members; causes: 1 joined; waited 12 s for member a
    "#]]);
}
