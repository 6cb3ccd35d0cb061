//! The metrics of the mirrored partitions that this broker leads.

use std::collections::BTreeMap;
use std::fmt;

use vltava_admin_messages::mirrors::status::Summary;
use vltava_broker::Broker;

use super::out::Out;

pub(super) fn encode(out: &mut Out<'_, '_>, broker: &Broker) -> fmt::Result {
    let mirrors = broker.mirrors.describe("").mirrors;
    let mut records = vec![];
    let mut seconds = vec![];
    let mut states = BTreeMap::new();
    for mirror in &mirrors {
        let name = ("mirror", mirror.name.as_str());
        for partitions in mirror.by_topic() {
            let labels = [name, ("topic", partitions[0].topic.as_str())];
            let lag = Summary::of(partitions);
            records.extend(lag.lag_records.map(|lag| (labels, lag)));
            seconds.extend(lag.lag_ms.map(|ms| (labels, ms as f64 / 1000.0)));
        }
        for partition in &mirror.partitions {
            *states.entry([name, ("state", partition.state.name())]).or_insert(0i64) += 1;
        }
    }
    out.family("vltava_mirror_lag_records", "Records of the source that are not copied yet", &records, |it| *it)?;
    out.family(
        "vltava_mirror_lag_seconds",
        "The age of the oldest write that may not be copied yet",
        &seconds,
        |it| *it,
    )?;
    out.family("vltava_mirror_partitions", "Mirrored partitions by state", &Vec::from_iter(states), |it| *it)?;
    out.family(
        "vltava_mirror_problems",
        "Failures to follow topics, group offsets, ACLs or quotas",
        &mirrors,
        |mirror| ([("mirror", mirror.name.as_str())], mirror.problems.len() as i64),
    )
}
