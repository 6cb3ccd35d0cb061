//! The racks that should lead, as the cluster and its topics name them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, TopicId};

use super::planner::rack_rank;
use super::{Mode, Obstacle, Reason};
use crate::configs::{Configs, split_list};
use crate::image::{ClusterImage, ConfigImage};
use crate::record::ConfigResource;

const CLUSTER_CONFIG: &str = "vltava.balancer.leader.racks";
const TOPIC_CONFIG: &str = "vltava.leader.racks";

/// Bounds the size of a status. The others are reported once these are corrected.
const MAX_REPORTED_RACKS: usize = 10;

/// Each list has the most preferred rack first.
#[derive(Debug)]
pub(crate) struct LeaderRacks {
    of_cluster: Vec<String>,
    /// An empty list exempts a topic from the cluster's.
    of_topics: BTreeMap<TopicId, Vec<String>>,
}

impl LeaderRacks {
    pub fn read(configs: &Configs<'_>) -> Self {
        let of_topics = configs.image.configs.iter().filter_map(|(resource, values)| {
            let ConfigResource::Topic(topic_id) = resource else { return None };
            Some((*topic_id, parse(values.get(TOPIC_CONFIG)?)))
        });
        Self { of_cluster: of_cluster(configs), of_topics: of_topics.collect() }
    }

    /// Orders the replicas of one topic's new partitions as the balancer would. The image need not have the topic yet.
    pub fn order(configs: &Configs<'_>, topic_configs: &ConfigImage, assignments: &mut [Vec<BrokerId>]) {
        let racks = topic_configs.get(TOPIC_CONFIG).map_or_else(|| of_cluster(configs), |text| parse(text));
        let rack_of = |id: BrokerId| configs.image.broker(id).and_then(|broker| broker.rack.as_deref());
        for replicas in assignments {
            replicas.sort_by_key(|id| rack_rank(&racks, rack_of(*id)));
        }
    }

    pub fn of_topic(&self, topic_id: TopicId) -> &[String] {
        self.of_topics.get(&topic_id).unwrap_or(&self.of_cluster)
    }

    /// Why these settings have no effect. It needs no plan, because the mode `off` has none.
    ///
    /// An unknown rack is reported and not refused, because its brokers may come later. A broker that is down keeps its rack.
    pub fn obstacles(&self, image: &ClusterImage, mode: Mode) -> Vec<Obstacle> {
        let brokers = image.brokers.values().filter(|broker| broker.is_broker);
        let known = BTreeSet::from_iter(brokers.filter_map(|broker| broker.rack.as_deref()));
        let mut unknown: BTreeMap<&str, Vec<Option<TopicId>>> = BTreeMap::new();
        let lists = self.of_topics.iter().map(|(topic_id, racks)| (Some(*topic_id), racks));
        let mut is_any_named = false;
        for (source, racks) in std::iter::once((None, &self.of_cluster)).chain(lists) {
            is_any_named |= !racks.is_empty();
            for rack in BTreeSet::from_iter(racks.iter().map(String::as_str)).difference(&known) {
                unknown.entry(rack).or_default().push(source);
            }
        }

        let mut obstacles = vec![];
        for (rack, sources) in unknown.into_iter().take(MAX_REPORTED_RACKS) {
            let source = match sources[0].and_then(|topic_id| image.topic_name(topic_id)) {
                Some(topic) => format!("{TOPIC_CONFIG} of topic {topic}"),
                None => CLUSTER_CONFIG.to_owned(),
            };
            let others = match sources.len() - 1 {
                0 => String::new(),
                1 => " and in 1 more config".to_owned(),
                count => format!(" and in {count} more configs"),
            };
            let advice = if known.is_empty() {
                "set broker.rack on the brokers".to_owned()
            } else {
                format!("the brokers' racks are {}", Vec::from_iter(known.iter().copied()).join(", "))
            };
            let text = format!("no broker has the rack \"{rack:.255}\", which is named in {source}{others}; {advice}");
            obstacles.push(Obstacle::general(Reason::Leaders, text, true));
        }
        if is_any_named && mode == Mode::Off {
            let text = "while vltava.balancer.mode is off, only `vltava brokers rebalance` applies the leader racks \
                        to existing partitions";
            obstacles.push(Obstacle::general(Reason::Leaders, text.to_owned(), false));
        }
        obstacles
    }
}

fn of_cluster(configs: &Configs<'_>) -> Vec<String> {
    parse(&configs.broker_value(CLUSTER_CONFIG).value.unwrap_or_default())
}

fn parse(text: &str) -> Vec<String> {
    split_list(text).into_iter().filter(|rack| !rack.is_empty()).collect()
}
