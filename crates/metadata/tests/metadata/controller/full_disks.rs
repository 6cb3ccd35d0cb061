//! Brokers that report full log directories.

use expect_test::expect;

use crate::controller::world::check;

#[test]
fn a_full_replica_leads_only_if_no_other_can() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        full 1 t-0
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3 successor 2
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2,3 leader 2 epoch 1 isr 1,2,3
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        down 2
            t-0: 1,2,3 leader 3 epoch 2 isr 1,3
        full 3 t-0
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        down 3
            t-0: 1,2,3 leader 1 epoch 3 isr 1
        heartbeat 2 -> unfenced
        isr t-0 1,2 -> isr 1,2 at 7
            t-0: 1,2,3 leader 1 epoch 3 isr 1,2 successor 2
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2,3 leader 2 epoch 4 isr 1,2
        full 1
        elect preferred t-0 -> t-0 NONE
            t-0: 1,2,3 leader 2 epoch 4 isr 1,2 successor 1
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2,3 leader 1 epoch 5 isr 1,2
    "#]]);
}

#[test]
fn a_stalled_follower_leaves_the_isr_if_that_unblocks_producers() {
    check(expect![[r#"
        up 1 2 3
        create t on=1,2,3 min.insync.replicas=2 -> 1x3
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        create u on=1,2,3 -> 1x3
            u-0: 1,2,3 leader 1 epoch 0 isr 1,2,3
        full 3 t-0
        full 3 t-0:stalled
            t-0: 1,2,3 leader 1 epoch 0 isr 1,2
        full 2 t-0:stalled u-0
        full 3 u-0
        full 1 u-0
        full 3 u-0:stalled
    "#]]);
}

#[test]
fn a_report_that_is_not_repeated_expires() {
    check(expect![[r#"
        up 1 2
        create t on=1,2 -> 1x2
            t-0: 1,2 leader 1 epoch 0 isr 1,2
        full 1 t-0
            t-0: 1,2 leader 1 epoch 0 isr 1,2 successor 2
        confirm t-0 -> NEW_LEADER_ELECTED
            t-0: 1,2 leader 2 epoch 1 isr 1,2
        away 9999
        elect preferred t-0 -> t-0 PREFERRED_LEADER_NOT_AVAILABLE
        away 1
        elect preferred t-0 -> t-0 NONE
            t-0: 1,2 leader 2 epoch 1 isr 1,2 successor 1
    "#]]);
}
