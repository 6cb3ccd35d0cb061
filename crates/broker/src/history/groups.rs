//! The lag of the groups and queues whose coordinator is here, from the polls for their metrics.

use std::collections::BTreeMap;

use vltava_history::metrics::{GROUP_LAG, GROUP_LAG_MS, GROUP_RECORDS, GROUP_TOPIC_LAG};
use vltava_history::{Samples, Subject, Totals};

use crate::Broker;

#[derive(Default)]
pub(super) struct Groups {
    consumed: Totals,
}

/// One group's lag in all its topics.
#[derive(Default)]
struct Lag {
    records: f64,
    age_ms: Option<f64>,
}

impl Groups {
    pub fn sample(&mut self, broker: &Broker, samples: &mut Samples) {
        let topics = broker.group_lags.topics();
        let queues = broker.shares.progress();
        let image = broker.image();
        // An age as of now would include the time since the poll, in which the group has probably moved on.
        let polled = broker.group_lags.polled_at();
        let of_groups = topics.iter().map(|lag| {
            (lag.group_id(), lag.topic(), lag.records(), lag.seconds(polled).map(|seconds| seconds * 1000.0))
        });
        let of_queues = queues.lag_by_topic.iter().filter_map(|((group_id, topic_id), lag)| {
            let age_ms = if lag.records == 0 { Some(0.0) } else { lag.age_ms.map(|age_ms| age_ms as f64) };
            Some((group_id.as_str(), image.topic_name(*topic_id)?, lag.records, age_ms))
        });
        let without_offsets = broker.group_lags.watcher.lags_without_offsets();
        let of_members = without_offsets.iter().map(|((id, topic), lag)| (id.as_str(), topic.as_str(), *lag, None));
        let mut lags = BTreeMap::<&str, Lag>::new();
        let mut by_topic = BTreeMap::<(&str, &str), f64>::new();
        for (group_id, topic, records, age_ms) in of_groups.chain(of_queues).chain(of_members) {
            *by_topic.entry((group_id, topic)).or_default() += records as f64;
            let lag = lags.entry(group_id).or_default();
            lag.records += records as f64;
            lag.age_ms = lag.age_ms.into_iter().chain(age_ms).reduce(f64::max);
        }
        for ((group_id, topic), records) in by_topic {
            samples.push_with(GROUP_TOPIC_LAG, records, || Subject::group(group_id).with_topic(topic));
        }
        for (group_id, consumed) in broker.group_lags.watcher.consumed() {
            let growth = self.consumed.growth_if_known(&group_id, consumed);
            if let Some(growth) = growth.filter(|_| lags.contains_key(group_id.as_str())) {
                samples.push_rate(GROUP_RECORDS, Subject::group(&group_id), growth);
            }
        }
        self.consumed.end_round();
        for (group_id, Lag { records, age_ms }) in lags {
            samples.push(GROUP_LAG, Subject::group(group_id), records);
            if let Some(age_ms) = age_ms {
                samples.push(GROUP_LAG_MS, Subject::group(group_id), age_ms.round());
            }
        }
    }
}
