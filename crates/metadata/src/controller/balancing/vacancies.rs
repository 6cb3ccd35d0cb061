//! Tells the brokers that the balancer should fill from those that an operator has emptied.

use std::collections::{BTreeMap, BTreeSet};

use vltava_types::{BrokerId, TopicPartition};

use super::moves::cancel_move;
use crate::balancer::{BalancerRecord, Condition, Vacancy};
use crate::controller::draft::Draft;
use crate::features::BALANCER_VERSION;
use crate::image::ClusterImage;
use crate::record::MetadataRecord;

/// Where vacancies are not recorded, a broker counts as joining below this share of the mean number of replicas.
const JOINING_PERCENT: usize = 90;

/// Whether the cluster records vacancies and displaced partitions.
pub(super) fn are_recorded(image: &ClusterImage) -> bool {
    BALANCER_VERSION.level(image) >= 2
}

pub(in crate::controller) fn set_vacancy(draft: &mut Draft<'_>, broker_id: BrokerId, vacancy: Option<Vacancy>) {
    if are_recorded(&draft.image) && draft.image.balancer.vacancies.get(&broker_id) != vacancy.as_ref() {
        draft.push(MetadataRecord::Balancer(BalancerRecord::Vacancy { broker_id, vacancy }));
    }
}

/// The active brokers that are joining.
pub(super) fn joining(image: &ClusterImage, conditions: &BTreeMap<BrokerId, Condition>) -> BTreeSet<BrokerId> {
    let active = conditions.iter().filter(|(_, it)| **it == Condition::Active).map(|(id, _)| *id);
    let count = active.clone().count();
    let replicas = active.clone().map(|id| image.replica_count(id)).sum::<usize>();
    let is_joining = |id: &BrokerId| match are_recorded(image) {
        true => image.balancer.vacancies.get(id) == Some(&Vacancy::Joining),
        false => image.replica_count(*id) * count * 100 < replicas * JOINING_PERCENT,
    };
    active.filter(is_joining).collect()
}

/// Call it when a plan has found nothing more for these brokers. A partition that lags could not move yet.
pub(super) fn on_filled(draft: &mut Draft<'_>, joining: &BTreeSet<BrokerId>) {
    let image = draft.image.clone();
    let is_lagging =
        || image.partitions().any(|(_, it)| it.replicas.iter().any(|id| image.is_active(*id) && !it.isr.contains(id)));
    if are_recorded(&image) && !joining.is_empty() && !is_lagging() {
        joining.iter().for_each(|id| set_vacancy(draft, *id, None));
    }
}

/// An operator's reassignments have taken replicas off these brokers, so the balancer stops filling them.
pub(in crate::controller) fn on_relieved_by_operator(draft: &mut Draft<'_>, brokers: &BTreeSet<BrokerId>) {
    for &broker_id in brokers {
        let image = draft.image.clone();
        let vacancy = image.balancer.vacancies.get(&broker_id);
        if vacancy == Some(&Vacancy::Joining) && image.balancer.rebalance.is_none() {
            let filling = image.balancer.moves.iter().filter(|(id, own)| {
                !own.reason.is_urgent() && image.balancer.target_directory(**id, broker_id).is_some()
            });
            filling.for_each(|(id, _)| _ = cancel_move(draft, *id));
        }
        let is_emptied = vacancy == Some(&Vacancy::Emptied) || is_empty(&draft.image, broker_id);
        set_vacancy(draft, broker_id, is_emptied.then_some(Vacancy::Emptied));
    }
}

/// An operator has asked for this partition's replicas, so their brokers are in use again.
pub(in crate::controller) fn on_used_by_operator(draft: &mut Draft<'_>, id: TopicPartition) {
    let brokers = draft.image.partition(id.topic_id, id.partition).into_iter().flat_map(|it| it.target_replicas());
    let is_emptied = |id: &BrokerId| draft.image.balancer.vacancies.get(id) == Some(&Vacancy::Emptied);
    for broker_id in Vec::from_iter(brokers.filter(is_emptied)) {
        set_vacancy(draft, broker_id, None);
    }
}

pub(super) fn forget_unregistered(draft: &mut Draft<'_>, conditions: &BTreeMap<BrokerId, Condition>) {
    for id in Vec::from_iter(draft.image.balancer.vacancies.keys().copied().filter(|id| !conditions.contains_key(id))) {
        set_vacancy(draft, id, None);
    }
}

/// Once the reassignments in progress are complete.
fn is_empty(image: &ClusterImage, id: BrokerId) -> bool {
    image.replica_count(id) == 0 || image.partitions().all(|(_, it)| it.target_replicas().all(|other| other != id))
}
