//! A stream thread that sends its own heartbeats. It starts tasks at once and revokes them late.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vltava_client::{Connection, Options};
use vltava_host::random::Generator;
use vltava_protocol::make;
use vltava_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use vltava_protocol::messages::{
    FindCoordinatorRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_heartbeat_response,
};
use vltava_types::ErrorCode;

use crate::streams_groups::{SECOND, Task, Tasks, World, now};

const GROUP: &str = "application";

/// A member runs its tasks for this long after it sent its last successful heartbeat. Sessions last 10 s.
const LEASE: Duration = Duration::from_secs(7);

struct Member {
    index: usize,
    id: String,
    epoch: i32,
    assigned: Tasks,
    running: Tasks,
    lease_end: Duration,
}

/// One member after the other, each until it crashes, leaves or is fenced.
pub async fn run(world: Rc<World>, index: usize, mut random: Generator) {
    let mut connection = None;
    loop {
        let (assigned, running) = Default::default();
        let mut member =
            Member { index, id: random.u64().to_string(), epoch: 0, assigned, running, lease_end: now() + LEASE };
        while now() < member.lease_end && !(world.has_faults.get() && random.below(60) == 0) {
            if random.below(3) == 0 {
                member.running = member.assigned.clone();
                world.run(index, &member.running, member.lease_end);
            }
            let sent = now();
            match call(&mut connection, &member.request(), &mut random).await {
                Some(response) if response.error_code == 0 => member.on_response(&response, sent),
                Some(_) => break,
                // A join that arrives late would report that the member runs nothing.
                None if member.epoch == 0 => break,
                None => {}
            }
            world.run(index, &member.running, member.lease_end);
            sleep(Duration::from_millis(100 + random.below(600))).await;
        }
        world.run(index, &Tasks::default(), now());
        if random.below(3) != 0 {
            member.epoch = -1;
            call(&mut connection, &member.request(), &mut random).await;
        }
        sleep(Duration::from_millis(200 + random.below(2000))).await;
    }
}

impl Member {
    fn request(&self) -> StreamsGroupHeartbeatRequest {
        let listed = |(id, partition): &Task| {
            make!(TaskIds { subtopology_id: id.as_str().into(), partitions: vec![*partition] })
        };
        make!(StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.as_str().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 60_000,
            process_id: Some(format!("process-{}", self.index / 2).into()),
            topology: (self.epoch == 0).then(topology),
            active_tasks: Some(self.running.active.iter().map(listed).collect()),
            standby_tasks: Some(self.running.standby.iter().map(listed).collect()),
            warmup_tasks: Some(Vec::new()),
        })
    }

    fn on_response(&mut self, response: &StreamsGroupHeartbeatResponse, sent: Duration) {
        (self.epoch, self.lease_end) = (response.member_epoch, sent + LEASE);
        let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) else { return };
        let tasks = |list: &[streams_group_heartbeat_response::TaskIds]| {
            list.iter()
                .flat_map(|it| it.partitions.iter().map(|index| (it.subtopology_id.to_string(), *index)))
                .collect()
        };
        self.assigned = Tasks { active: tasks(active), standby: tasks(standby) };
        self.running.active.extend(self.assigned.active.clone());
        self.running.standby.extend(self.assigned.standby.clone());
    }
}

/// `None` if the request should be sent again. It may have had its effect.
async fn call(
    coordinator: &mut Option<Connection>,
    request: &StreamsGroupHeartbeatRequest,
    random: &mut Generator,
) -> Option<StreamsGroupHeartbeatResponse> {
    let attempt = async {
        let mut connection = match coordinator.take() {
            Some(connection) => connection,
            None => find_coordinator(1 + random.below(3)).await?,
        };
        let response = connection.call(1, request).await.ok()?;
        match ErrorCode::from_code(response.error_code).expect("a known code") {
            ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable | ErrorCode::CoordinatorLoadInProgress => {
                return None;
            }
            ErrorCode::None | ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {}
            // The leave of a member whose join never arrived.
            ErrorCode::GroupIdNotFound if request.member_epoch < 0 => {}
            other => panic!("{other}: {:?}", response.error_message),
        }
        *coordinator = Some(connection);
        Some(response)
    };
    timeout(2 * SECOND, attempt).await.ok()?
}

async fn find_coordinator(broker: u64) -> Option<Connection> {
    let mut connection = Connection::connect(&format!("broker-{broker}:9092"), Options::default()).await.ok()?;
    let found = connection.call(3, &make!(FindCoordinatorRequest { key: GROUP.into() })).await.ok()?;
    let address = (found.error_code == 0).then(|| format!("{}:{}", found.host, found.port))?;
    Connection::connect(&address, Options::default()).await.ok()
}

fn topology() -> Topology {
    let internal = |name: &str| vec![make!(TopicInfo { name: name.into() })];
    let first = make!(Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["input".into()],
        repartition_sink_topics: vec!["repartition".into()],
    });
    let second = make!(Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("repartition"),
        state_changelog_topics: internal("changelog"),
    });
    make!(Topology { subtopologies: vec![first, second] })
}
