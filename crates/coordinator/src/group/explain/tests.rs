//! Stories of group `g`, as its operator reads them. Those of streams groups are in `streams::tests`.

use expect_test::{Expect, expect};
use vltava_protocol::make;
use vltava_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use vltava_protocol::messages::leave_group_request::MemberIdentity;
use vltava_protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ShareGroupHeartbeatRequest,
    SyncGroupRequest,
};
use vltava_types::Uuid;

use crate::group::consumer::tests::{World, consumer_heartbeat};
use crate::group::{Caller, ConsumerGroupConfig, GroupEvent, ServiceEvent, ServiceResponse, ShareEvent};
use crate::records::consumer_group::Partitions;

/// Ends the id of every classic member.
const ZERO: &str = "-00000000-0000-0000-0000-000000000000";

impl World {
    /// Checks the events since the last call, and then who holds the group up.
    pub(in crate::group) fn check_story(&mut self, expected: Expect) {
        let token = self.send(|_, token| ServiceEvent::Troubles { token, group_id: None, min_wait_ms: 0 });
        let Some(Ok(ServiceResponse::Troubles(troubles))) = self.replies.remove(&token) else { panic!("no response") };
        let mut lines = std::mem::take(&mut self.events);
        for trouble in troubles {
            lines.extend(trouble.blockers.iter().map(|blocker| format!("now: {blocker}")));
            lines.extend(trouble.refusals.map(|refusals| format!("refusing: {refusals}")));
            lines.extend(trouble.repetition.map(|repetition| format!("again: {repetition}")));
        }
        expected
            .assert_eq(&lines.iter().map(|line| line.replace(" (member ...000000)", "") + "\n").collect::<String>());
    }

    /// As a worker of Kafka Connect, whose metadata the coordinator cannot read.
    fn classic_join(&mut self, client: &str, is_member: bool, protocol: &str) {
        let request = make!(JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            member_id: if is_member { format!("{client}{ZERO}").into() } else { "".into() },
            protocol_type: "connect".into(),
            protocols: vec![make!(JoinGroupRequestProtocol { name: protocol.into() })],
        });
        let caller = caller(client);
        let new_member = Uuid([0; 16]);
        self.send(|_, token| ServiceEvent::Classic(GroupEvent::JoinGroup { token, caller, request, new_member }));
    }

    fn classic_sync(&mut self, client: &str, generation_id: i32) {
        let member_id = format!("{client}{ZERO}").into();
        let request = make!(SyncGroupRequest { group_id: "g".into(), member_id, generation_id });
        self.send(|_, token| ServiceEvent::Classic(GroupEvent::SyncGroup { token, request }));
    }

    fn classic_leave(&mut self, client: &str, reason: Option<&str>) {
        let member =
            make!(MemberIdentity { member_id: format!("{client}{ZERO}").into(), reason: reason.map(Into::into) });
        let request = make!(LeaveGroupRequest { group_id: "g".into(), members: vec![member] });
        self.send(|_, token| ServiceEvent::Classic(GroupEvent::LeaveGroup { token, request }));
    }

    /// Without `topic`, it confirms nothing.
    fn consumer_beat(&mut self, member: &str, member_epoch: i32, topic: Option<&str>) {
        let request = make!(ConsumerGroupHeartbeatRequest {
            member_id: member.into(),
            member_epoch,
            rebalance_timeout_ms: 30_000,
            subscribed_topic_names: topic.map(|topic| vec![topic.into()]),
        });
        self.send(|_, token| consumer_heartbeat(token, request, topic.map(|_| Partitions::new()).as_ref()));
    }

    fn share_beat(&mut self, member: &str, member_epoch: i32) {
        let group_id = "g".into();
        let member_id = member.into();
        let subscribed_topic_names = Some(vec!["t".into()]);
        let request = make!(ShareGroupHeartbeatRequest { group_id, member_id, member_epoch, subscribed_topic_names });
        self.send(|_, token| ServiceEvent::Share(token, ShareEvent::Heartbeat { caller: caller(member), request }));
    }
}

fn caller(client: &str) -> Caller {
    Caller { version: 3, client_id: client.to_owned(), client_host: "/h".to_owned() }
}

fn world() -> World {
    World::new(ConsumerGroupConfig::default())
}

#[test]
fn a_classic_member_that_does_not_rejoin_blocks_the_others() {
    let mut world = world();
    world.classic_join("a", false, "p");
    world.classic_sync("a", 1);
    world.classic_join("b", false, "p");
    world.classic_join("c", false, "other");
    world.advance(20_000);
    let request =
        make!(HeartbeatRequest { group_id: "g".into(), member_id: format!("a{ZERO}").into(), generation_id: 1 });
    world.send(|_, token| ServiceEvent::Classic(GroupEvent::Heartbeat { token, request }));
    world.check_story(expect![[r#"
        client a at h joined
        rebalanced in 0 s to generation 1 with 1 member; causes: 1 joined
        client b at h joined
        !refused client c at h with INCONSISTENT_GROUP_PROTOCOL: its protocol is other, but the group uses p
        now: client a at h has yet to rejoin, for 20 s now; the rebalance timeout ends in 40 s
    "#]]);
    world.advance(40_000);
    world.classic_sync("b", 2);
    world.classic_leave("b", Some("consumer poll timeout has expired."));
    world.check_story(expect![[r#"
        !client a at h did not rejoin within the rebalance timeout of 60 s (max.poll.interval.ms in a consumer)
        rebalanced in 60 s to generation 2 with 1 member; causes: 1 joined, 1 rebalance-timeout; waited 60 s for client a at h
        !client b at h left because it exceeded its max.poll.interval.ms of 60000
        rebalanced in 0 s to generation 3 with 0 members; causes: 1 poll-timeout
    "#]]);
}

#[test]
fn a_consumer_that_does_not_revoke_blocks_the_others() {
    let mut world = world();
    world.consumer_beat("a", 0, Some("t"));
    world.consumer_beat("b", 0, Some("t"));
    world.consumer_beat("a", 2, None);
    world.advance(10_000);
    world.check_story(expect![[r#"
        member a joined
        rebalanced in 0 s to epoch 2 with 1 member; causes: 1 joined
        member b joined
        now: member a has yet to give up its old assignment, for 10 s now; its rebalance timeout (max.poll.interval.ms) ends in 20 s
    "#]]);
    world.advance(20_000);
    world.consumer_beat("b", 3, Some("t"));
    world.set_topic("t", 5);
    world.consumer_beat("b", 4, Some("t"));
    world.consumer_beat("b", 5, Some("u"));
    world.check_story(expect![[r#"
        !member a did not give up its old assignment within the rebalance timeout of 30 s (max.poll.interval.ms in a consumer)
        rebalanced in 30 s to epoch 4 with 1 member; causes: 1 joined, 1 rebalance-timeout; waited 30 s for member a
        topic metadata or settings of the assignment changed
        rebalanced in 0 s to epoch 5 with 1 member; causes: 1 topics-changed
        member b changed its subscription
        rebalanced in 0 s to epoch 6 with 1 member; causes: 1 subscription-changed
    "#]]);
}

#[test]
fn a_share_member_expires() {
    let mut world = world();
    world.share_beat("a", 0);
    world.advance(5_000);
    world.share_beat("b", 0);
    world.advance(5_000);
    world.check_story(expect![[r#"
        client a at h (member a) joined
        rebalanced in 0 s to epoch 2 with 1 member; causes: 1 joined
        client b at h (member b) joined
        now: client a at h (member a) has yet to fetch its new assignment, for 5 s now; its session timeout ends in 35 s
    "#]]);
    world.advance(35_000);
    world.share_beat("b", -1);
    world.check_story(expect![[r#"
        client a at h (member a) sent no heartbeat within its session timeout of 45 s
        client b at h (member b) left
        rebalanced in 40 s to epoch 5 with 0 members; causes: 1 joined, 1 left, 1 session-timeout; waited 40 s for client a at h (member a)
    "#]]);
}

#[test]
fn refused_records_and_replay_report_nothing() {
    let mut world = world();
    world.consumer_beat("a", 0, Some("t"));
    world.events.clear();
    world.append_limit = Some(0);
    world.consumer_beat("b", 0, Some("t"));
    world.append_limit = None;
    world.failover();
    assert_eq!(world.events, [""; 0]);
}

#[test]
fn a_thousand_members_give_a_few_lines() {
    let mut world = world();
    world.classic_join("a", false, "p");
    (0..1_000).for_each(|index| world.classic_join(&format!("m{index}"), false, "p"));
    world.classic_join("a", true, "p");
    world.classic_sync("a", 2);
    world.check_story(expect![[r#"
        client a at h joined
        client m0 at h joined
        client m1 at h joined
        rebalanced in 0 s to generation 2 with 1001 members; causes: 1001 joined
    "#]]);
}

#[test]
fn only_a_client_that_disturbs_its_group_again_and_again_is_reported() {
    let story = |clients: [&str; 7], stay_ms: u64| {
        let mut world = world();
        for (round, client) in (0..).zip(clients) {
            world.classic_join(client, false, "p");
            world.classic_sync(client, 2 * round + 1);
            for _ in 0..2 {
                world.advance(stay_ms / 2);
                let member_id = format!("{client}{ZERO}").into();
                let generation_id = 2 * round + 1;
                let request = make!(HeartbeatRequest { group_id: "g".into(), member_id, generation_id });
                world.send(|_, token| ServiceEvent::Classic(GroupEvent::Heartbeat { token, request }));
            }
            world.classic_leave(client, None);
        }
        world.events.clear();
        world
    };
    story(["a", "b", "c", "d", "e", "f", "g"], 62_000).check_story(expect![""]);
    story(["console"; 7], 10_000).check_story(expect![""]);
    let mut slow = story(["slow"; 7], 62_000);
    slow.check_story(expect![[r#"
        again: one client has disturbed it 7 times in 372 s, mostly like this: client slow at h joined 0 s after it had left: it has restarted, or exceeded its max.poll.interval.ms of 60000
    "#]]);
    slow.advance(15 * 60_000);
    slow.check_story(expect![""]);
}

#[test]
fn a_client_that_is_refused_again_and_again_gives_one_event_and_is_reported_while_it_lasts() {
    let mut world = world();
    world.classic_join("a", false, "p");
    world.classic_sync("a", 1);
    world.events.clear();
    for _ in 0..10 {
        world.classic_join("b", false, "other");
        world.advance(2_000);
    }
    world.check_story(expect![[r#"
        !refused client b at h with INCONSISTENT_GROUP_PROTOCOL: its protocol is other, but the group uses p
        refusing: 10 times in 18 s, last 2 s ago: client b at h with INCONSISTENT_GROUP_PROTOCOL: its protocol is other, but the group uses p
    "#]]);
    world.classic_leave("a", None);
    world.advance(60_000);
    world.events.clear();
    world.check_story(expect![""]);
}

#[test]
fn a_member_that_gives_up_waiting_is_not_blamed() {
    let mut world = world();
    world.classic_join("a", false, "p");
    world.classic_sync("a", 1);
    world.classic_join("b", false, "p");
    world.advance(20_000);
    world.classic_leave("b", None);
    world.classic_join("a", true, "p");
    world.events.clear();
    world.classic_sync("a", 2);
    world.check_story(expect![[r#"
        rebalanced in 20 s to generation 2 with 1 member; causes: 1 joined, 1 left; waited 20 s for client a at h
    "#]]);
}
