//! Clients of streams group `g`. The topology reads `t` and writes `r`; its second subtopology reads `r` and has changelog `c`.

mod assignment;
mod events;
mod fleets;
mod growth;
mod model;
mod stories;

use std::sync::Arc;

use vltava_protocol::make;
use vltava_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use vltava_protocol::messages::{StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response};

use super::state::StreamsGroup;
use super::{StreamsConfig, StreamsHeartbeat};
use crate::group::consumer::tests::{World, caller};
use crate::group::epoch_group::EpochGroup as _;
use crate::group::{ConsumerGroupConfig, ServiceEvent, ServiceResponse};
use crate::records::streams_group::{Role, Task, Tasks, by_subtopology, of_subtopology};

#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    process: String,
    instance: Option<String>,
    epoch: i32,
    assigned: Tasks,
    /// Also has the tasks that it has yet to revoke.
    running: Tasks,
}

impl Client {
    fn new(id: &str, process: &str) -> Self {
        Self { id: id.to_owned(), process: process.to_owned(), ..Self::default() }
    }

    fn request(&self) -> Request {
        let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
            let listed = by_subtopology(&self.running, role).into_iter();
            Some(listed.map(|(id, partitions)| make!(TaskIds { subtopology_id: id.into(), partitions })).collect())
        });
        make!(Request {
            group_id: "g".into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            instance_id: self.instance.as_deref().map(Into::into),
            process_id: Some(self.process.as_str().into()),
            rebalance_timeout_ms: 60_000,
            topology: (self.epoch == 0).then(topology),
            active_tasks,
            standby_tasks,
            warmup_tasks,
        })
    }

    /// Starts new tasks at once, and revokes none.
    fn on_response(&mut self, response: &Response) {
        self.epoch = response.member_epoch;
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            let lists = [(Role::Active, active), (Role::Standby, standby)].into_iter();
            let tasks = lists.flat_map(|(role, list)| {
                list.iter().flat_map(move |it| of_subtopology(role, &it.subtopology_id, &it.partitions))
            });
            self.assigned = tasks.collect();
            self.running.extend(self.assigned.clone());
        }
    }

    /// A successful heartbeat, after the client has revoked what it must.
    fn beat(&mut self, world: &mut World) -> Response {
        self.running = self.assigned.clone();
        let response = world.heartbeat(self.request()).expect("the log accepts it").response;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        self.on_response(&response);
        response
    }

    fn leave(&self, world: &mut World, member_epoch: i32) {
        world.heartbeat(Self { epoch: member_epoch, ..self.clone() }.request());
    }
}

impl World {
    /// All topics exist, and no assignment is delayed.
    fn with_topics(partitions: i32) -> Self {
        let mut world = Self::new(ConsumerGroupConfig::default());
        world.set_partitions(partitions);
        world.configure(|config| (config.initial_rebalance_delay_ms, config.timings.assignment_interval_ms) = (0, 0));
        world
    }

    fn set_partitions(&mut self, count: i32) {
        ["t", "r", "c"].into_iter().for_each(|name| self.set_topic(name, count));
    }

    fn configure(&mut self, edit: impl FnOnce(&mut StreamsConfig)) {
        edit(Arc::make_mut(&mut self.cluster.lock().unwrap().default_streams_config));
    }

    /// `None` if the log has refused its records.
    fn heartbeat(&mut self, request: Request) -> Option<StreamsHeartbeat> {
        let token = self.send(|_, token| ServiceEvent::StreamsGroupHeartbeat {
            token,
            caller: caller(1),
            request: Box::new(request),
        });
        match self.replies.remove(&token).expect("a reply").ok()? {
            ServiceResponse::StreamsGroupHeartbeat(result) => Some(*result),
            other => panic!("unexpected response {other:?}"),
        }
    }

    fn group(&self) -> &StreamsGroup {
        self.service.0.streams_group("g").expect("a streams group")
    }

    fn settle(&mut self, clients: &mut [Client]) {
        for _ in 0..4 {
            clients.iter_mut().for_each(|client| drop(client.beat(self)));
        }
        assert_eq!(self.group().state_name(), "Stable");
    }
}

fn topology() -> Topology {
    let internal = |name: &str| vec![make!(TopicInfo { name: name.into() })];
    let first = make!(Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        repartition_sink_topics: vec!["r".into()]
    });
    let second = make!(Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("r"),
        state_changelog_topics: internal("c")
    });
    make!(Topology { subtopologies: vec![first, second] })
}

/// As in `0_1 1_1 (1_0)`, with standbys in parentheses.
fn show(tasks: &Tasks) -> String {
    let shown = tasks.iter().map(|Task { role, subtopology, partition }| match role {
        Role::Active => format!("{subtopology}_{partition}"),
        Role::Standby | Role::Warmup => format!("({subtopology}_{partition})"),
    });
    shown.collect::<Vec<_>>().join(" ")
}
