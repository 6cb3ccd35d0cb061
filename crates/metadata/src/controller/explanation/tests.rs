//! Stories of brokers 0 and 1, which have the two partitions of one topic.

use expect_test::{Expect, expect};
use vltava_types::{IncarnationId, Uuid};

use super::*;
use crate::controller::tests::{heartbeat, small_cluster};
use crate::controller::{
    AlterPartition, AlterPartitions, ControllerConfig, ElectionType, Heartbeat, Reassignment, RegisterBroker,
};

struct World {
    controller: Controller,
    image: ClusterImage,
    pending: Coalescer,
    lines: String,
}

impl World {
    fn new(min_insync_replicas: i32) -> Self {
        let min_insync_replicas = Some(min_insync_replicas);
        let mut controller = Controller::new(ControllerConfig { min_insync_replicas, ..ControllerConfig::default() });
        let image = small_cluster(&mut controller);
        Self { controller, image, pending: Coalescer::default(), lines: String::new() }
    }

    fn commit(&mut self, trigger: Trigger<'_>, records: &[MetadataRecord]) {
        let decision = self.controller.explain(&self.image, trigger, records);
        self.image.replay_all(records);
        for event in self.pending.on_committed(decision).into_iter().chain(self.pending.take()) {
            let mark = if event.kind.is_warning { "!" } else { "" };
            self.lines += &format!("{}{mark} {}\n", event.kind.name, event.message);
        }
    }

    fn ask(&mut self, request: ControllerRequest) {
        let records = self.controller.handle(&self.image, &request, 0).records;
        self.commit(Trigger::Request(&request), &records);
    }

    fn beat(&mut self, id: i32, want_shutdown: bool) {
        self.ask(ControllerRequest::Heartbeat(Heartbeat { want_shutdown, ..heartbeat(&self.image, id) }));
    }

    fn kill(&mut self, id: i32) {
        let broker_epoch = self.image.brokers[&BrokerId(id)].broker_epoch;
        let records = self.controller.on_broker_down(&self.image, BrokerId(id), broker_epoch);
        self.commit(Trigger::BrokerDown, &records);
    }

    fn restart(&mut self, id: i32, is_clean: bool) {
        let known = self.image.brokers[&BrokerId(id)].clone();
        self.ask(ControllerRequest::RegisterBroker(RegisterBroker {
            broker_id: known.broker_id,
            cluster_id: String::new(),
            incarnation_id: IncarnationId(Uuid([7; 16])),
            listeners: BTreeMap::new(),
            peer: known.peer.clone(),
            rack: None,
            log_dirs: known.log_dirs.clone(),
            is_broker: true,
            previous_broker_epoch: if is_clean { known.broker_epoch } else { vltava_types::BrokerEpoch::NONE },
            last_broker_epoch: known.broker_epoch,
        }));
        self.beat(id, false);
    }

    /// The leader proposes all replicas as the ISR of its partitions.
    fn confirm(&mut self, id: i32) {
        let member = |id: &BrokerId| (*id, self.image.brokers[id].broker_epoch);
        let (broker_id, broker_epoch) = member(&BrokerId(id));
        let partitions = self.image.partitions_led_by(broker_id).map(|(partition, state)| AlterPartition {
            partition,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            new_isr: state.replicas.iter().map(member).collect(),
            leader_recovered: true,
        });
        let partitions = partitions.collect();
        self.ask(ControllerRequest::AlterPartitions(AlterPartitions { broker_id, broker_epoch, partitions }));
    }

    fn reassign(&mut self, replicas: Option<&[BrokerId]>) {
        let move_to = |(partition, _)| Reassignment { partition, replicas: replicas.map(<[_]>::to_vec) };
        let partitions = self.image.partitions().map(move_to).collect();
        self.ask(ControllerRequest::AlterPartitionReassignments { partitions, allow_replication_factor_change: true });
    }

    fn check(&self, expected: Expect) {
        expected.assert_eq(&self.lines);
    }
}

#[test]
fn a_clean_restart_gives_no_warning() {
    let mut world = World::new(1);
    world.beat(1, true);
    world.beat(1, true);
    world.restart(1, true);
    world.confirm(0);
    world.ask(ControllerRequest::ElectLeaders { election_type: ElectionType::Preferred, partitions: None });
    world.confirm(0);
    assert!(world.controller.requested_elections.is_empty());
    world.check(expect![[r#"
        broker-stopping broker 1 began a controlled shutdown
        broker-stopped broker 1 was fenced at the end of its controlled shutdown
        leader-elected broker 0 took the leadership of 1 partition from broker 1: broker 1 is shutting down
        isr-shrunk broker 1 left the ISR of 2 partitions: broker 1 is shutting down
        broker-registered broker 1 restarted after a clean shutdown
        broker-unfenced broker 1 was unfenced: it sends heartbeats and has the current metadata
        isr-expanded broker 1 joined the ISR of 2 partitions: the replicas are in sync
        leader-elected broker 1 took the leadership of 1 partition from broker 0: a client requested it
    "#]]);
}

#[test]
fn an_outage_names_each_cause() {
    let mut world = World::new(2);
    world.kill(1);
    world.controller.compensate_for_pause(2500);
    world.controller.on_heartbeat_queued(&heartbeat(&world.image, 0), 0);
    let records = world.controller.tick(&world.image, 2500);
    world.commit(Trigger::Tick, &records);
    world.beat(0, false);
    world.restart(1, false);
    world.check(expect![[r#"
        broker-fenced! broker 1 was fenced: a probe found that its process has ended
        leader-elected broker 0 took the leadership of 1 partition from broker 1: broker 1 was fenced
        under-min-isr! broker 1 left the ISR of 2 partitions, which is below min.insync.replicas and rejects acks=all: broker 1 was fenced
        broker-fenced! broker 0 was fenced: its session expired after 2500 ms without a heartbeat; it is frozen, overloaded or cut off
        partitions-offline! no replica could take the leadership of 2 partitions from broker 0: broker 0 was fenced
        broker-unfenced broker 0 was unfenced: it sends heartbeats and has the current metadata
        leader-elected broker 0 took the leadership of 2 partitions: a replica with every committed record is back
        unclean-restart! broker 1 restarted after an unclean shutdown
        broker-unfenced broker 1 was unfenced: it sends heartbeats and has the current metadata
    "#]]);
}

#[test]
fn an_unclean_election_is_a_warning() {
    let mut world = World::new(1);
    world.kill(1);
    world.confirm(0);
    world.kill(0);
    world.restart(1, false);
    world.lines.clear();
    world.ask(ControllerRequest::ElectLeaders { election_type: ElectionType::Unclean, partitions: None });
    world.check(expect![[r#"
        unclean-election! broker 1 took the leadership of 2 partitions in an unclean election, and may lack committed records: a client requested it
    "#]]);
}

#[test]
fn a_move_starts_and_completes_or_is_cancelled() {
    let mut world = World::new(1);
    world.kill(1);
    world.beat(1, false);
    world.lines.clear();
    world.reassign(Some(&[BrokerId(0)]));
    world.reassign(Some(&[BrokerId(1)]));
    world.reassign(None);
    world.check(expect![[r#"
        move-started began to move replicas of 2 partitions from broker 1: a client requested it
        move-completed moved replicas of 2 partitions from broker 1: the replicas are in sync
        move-started began to move replicas of 2 partitions from broker 0 to broker 1: a client requested it
        move-cancelled cancelled the move of 2 partitions from broker 0 to broker 1: a client requested it
    "#]]);
}
