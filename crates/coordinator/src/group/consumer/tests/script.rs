//! The language of the stories. A line is `verb [member [epoch]] [option=value]...`, then `->` and the expected response.
//!
//! All requests are for group `g`, and offset requests for one partition of `t`. `t0,t1` lists partitions.

use super::*;
use crate::group::GroupResponse;

pub fn check(script: &str) -> World {
    check_with(ConsumerGroupConfig::default(), script)
}

pub fn check_with(config: ConsumerGroupConfig, script: &str) -> World {
    let mut world = World::new(config);
    // The coordinator chooses the ids of classic members.
    let mut member_ids = BTreeMap::new();
    for text in script.lines().map(str::trim).filter(|text| !text.is_empty()) {
        let (command, expected) = text.split_once(" -> ").unwrap_or((text, ""));
        let line = Line(command.split(' ').collect());
        match line.0[..] {
            ["wait", ms] => world.advance(ms.parse().unwrap()),
            ["topic", name, count] => world.set_topic(name, count.parse().unwrap()),
            ["interval", ms] => {
                world.cluster.lock().unwrap().default_timings.assignment_interval_ms = ms.parse().unwrap()
            }
            ["append-limit", count] => world.append_limit = count.parse().ok(),
            ["marker", id, kind] => world.service.replay_marker(ProducerId(id.parse().unwrap()), kind == "commit"),
            ["failover"] => world.failover(),
            _ => {
                let name = line.word(1).unwrap_or_default();
                world.producer = line.number("producer").map(|id| ProducerId(id.into()));
                let token = world.send(|world, token| line.event(world, token, member_ids.get(name)));
                world.producer = None;
                let outcome = world.replies.remove(&token).expect(text);
                if let Ok(ServiceResponse::Classic(GroupResponse::JoinGroup(response))) = &outcome {
                    member_ids.insert(name, response.member_id.to_string());
                }
                let shown = outcome.and_then(|response| show(&world, response));
                assert_eq!(shown.unwrap_or_else(|error| error.name().to_owned()), expected, "{command}");
            }
        }
    }
    world
}

struct Line<'a>(Vec<&'a str>);

impl<'a> Line<'a> {
    fn word(&self, index: usize) -> Option<&'a str> {
        self.0.get(index).copied().filter(|word| !word.contains('='))
    }

    fn option(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    fn number(&self, name: &str) -> Option<i32> {
        self.option(name).map(|value| value.parse().unwrap())
    }

    fn partitions(&self, name: &str) -> Option<Partitions> {
        let words = self.option(name)?.split_terminator(',');
        Some(words.flat_map(|word| of_topic(topic_id(word), word[1..].parse::<i32>())).collect())
    }

    fn event(&self, world: &World, token: Token, given_id: Option<&String>) -> ServiceEvent {
        let given_id = given_id.map(String::as_str);
        let member_id = given_id.or(self.word(1)).unwrap_or_default();
        let epoch = self.word(2).map_or(-1, |epoch| epoch.parse().unwrap());
        let group_ids = vec!["g".to_owned()];
        match self.0[0] {
            "beat" => self.heartbeat(token, member_id, epoch),
            "join" => join(
                token,
                3,
                given_id.unwrap_or_default(),
                self.option("instance"),
                &self.partitions("owns").unwrap_or_default(),
            ),
            "sync" => world.sync(
                token,
                member_id,
                epoch,
                &[(member_id.to_owned(), self.partitions("assign").unwrap_or_default())],
            ),
            "heartbeat" => classic_heartbeat(token, member_id, epoch),
            "leave" => leave(token, member_id),
            "commit" => self.commit(token, member_id, epoch),
            "fetch" => ServiceEvent::Classic(GroupEvent::OffsetFetch { token, request: self.fetch(epoch) }),
            "fetch-stable" => ServiceEvent::StableOffsetFetch { token, request: self.fetch(epoch) },
            "describe" => ServiceEvent::ConsumerGroupDescribe { token, group_ids },
            "list" => {
                ServiceEvent::Classic(GroupEvent::ListGroups { token, states_filter: vec![], types_filter: vec![] })
            }
            "delete" => ServiceEvent::Classic(GroupEvent::DeleteGroups { token, group_ids }),
            verb => panic!("unknown verb {verb}"),
        }
    }

    /// A request with `topics` or `pattern` is a full one.
    fn heartbeat(&self, token: Token, member_id: &str, member_epoch: i32) -> ServiceEvent {
        let is_full = self.option("topics").or(self.option("pattern")).is_some();
        let request = make!(ConsumerGroupHeartbeatRequest {
            member_id: member_id.into(),
            member_epoch,
            instance_id: self.option("instance").map(Into::into),
            rebalance_timeout_ms: if is_full { 10_000 } else { -1 },
            subscribed_topic_names: self.option("topics").map(|it| it.split_terminator(',').map(Into::into).collect()),
            subscribed_topic_regex: self.option("pattern").map(Into::into),
            server_assignor: self.option("assignor").map(Into::into),
        });
        consumer_heartbeat(token, request, self.partitions("owns").or(is_full.then(Partitions::new)).as_ref())
    }

    fn commit(&self, token: Token, member_id: &str, epoch: i32) -> ServiceEvent {
        let partition = make!(offset_commit_request::OffsetCommitRequestPartition {
            partition_index: self.number("partition").unwrap_or(0),
            committed_offset: self.number("offset").unwrap_or(1).into(),
        });
        let topic = make!(offset_commit_request::OffsetCommitRequestTopic {
            name: "t".into(),
            topic_id: topic_id("t").to_wire(),
            partitions: vec![partition]
        });
        let request = make!(OffsetCommitRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            generation_id_or_member_epoch: epoch,
            topics: vec![topic]
        });
        let caller = caller(self.number("version").unwrap_or(9) as i16);
        match self.option("producer") {
            Some(_) => ServiceEvent::TxnOffsetCommit { token, version: 5, request },
            None => ServiceEvent::Classic(GroupEvent::OffsetCommit { token, caller, request }),
        }
    }

    fn fetch(&self, member_epoch: i32) -> offset_fetch_request::OffsetFetchRequestGroup {
        let topic =
            make!(offset_fetch_request::OffsetFetchRequestTopics { name: "t".into(), partition_indexes: vec![0] });
        let member_id = self.word(1).map(Into::into);
        let topics = Some(vec![topic]);
        make!(offset_fetch_request::OffsetFetchRequestGroup { group_id: "g".into(), member_id, member_epoch, topics })
    }
}

fn show(world: &World, response: ServiceResponse) -> Outcome<String> {
    let (code, text) = match response {
        ServiceResponse::ConsumerGroupHeartbeat(it) => {
            (it.error_code, format!("{} {}", it.member_epoch, assigned(&it).map(show_partitions).unwrap_or_default()))
        }
        ServiceResponse::ConsumerGroupDescribe(groups) => {
            let it = &groups[0];
            (
                it.error_code,
                format!(
                    "{} {}/{} {} members={}",
                    it.group_state,
                    it.group_epoch,
                    it.assignment_epoch,
                    it.assignor_name,
                    it.members.len()
                ),
            )
        }
        ServiceResponse::Classic(response) => show_classic(world, response),
        ServiceResponse::Share(_)
        | ServiceResponse::StreamsGroupHeartbeat(_)
        | ServiceResponse::StreamsGroupDescribe(_)
        | ServiceResponse::Consumption(_)
        | ServiceResponse::Troubles(_)
        | ServiceResponse::CountStreamsGroups(_) => unreachable!("scripts send no share request"),
    };
    if code == 0 { Ok(text.trim().to_owned()) } else { Err(ErrorCode::from_code(code).unwrap()) }
}

fn show_classic(world: &World, response: GroupResponse) -> (i16, String) {
    let ok = "ok".to_owned();
    match response {
        GroupResponse::JoinGroup(it) if it.leader == it.member_id => {
            (it.error_code, format!("{} leader", it.generation_id))
        }
        GroupResponse::JoinGroup(it) => (it.error_code, it.generation_id.to_string()),
        GroupResponse::SyncGroup(it) => (it.error_code, show_partitions(world.assignment(&it.assignment))),
        GroupResponse::Heartbeat(it) => (it.error_code, ok),
        GroupResponse::LeaveGroup(it) => (it.members[0].error_code, ok),
        GroupResponse::OffsetCommit(it) => (it.topics[0].partitions[0].error_code, ok),
        GroupResponse::OffsetFetch(it) => match it.topics.first().map(|topic| &topic.partitions[0]) {
            Some(partition) => (partition.error_code, partition.committed_offset.to_string()),
            None => (it.error_code, ok),
        },
        GroupResponse::DeleteGroups(it) => (it[0].error_code, ok),
        GroupResponse::ListGroups(it) => {
            (0, it.first().map_or("none".to_owned(), |it| format!("{} {}", it.group_type, it.group_state)))
        }
        other => panic!("unexpected {other:?}"),
    }
}

fn show_partitions(partitions: Partitions) -> String {
    let names: Vec<_> =
        partitions.iter().map(|it| format!("{}{}", char::from(it.topic_id.0.0[0]), it.partition)).collect();
    format!("[{}]", names.join(","))
}
