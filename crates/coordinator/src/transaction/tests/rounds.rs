//! The expiration check visits many transactional ids in bounded rounds.

use super::*;

#[test]
fn ids_expire_in_bounded_rounds() {
    let mut coordinator = TransactionCoordinator::new(CONFIG, LeaderEpoch(0));
    for index in 0..2_500 {
        let metadata = empty(ProducerIdAndEpoch::new(index, 0));
        coordinator.replay(&record::encode(&format!("id-{index}"), Some(&metadata))).unwrap();
    }
    let now = Now { monotonic_ms: 0, wall_clock: TimestampMs(CONFIG.id_expiration_ms.into()) };
    let mut rounds = Vec::new();
    let mut next = Some(coordinator.loaded(now));
    while let Some(decision) = next {
        rounds.push(decision.records.len());
        decision.records.iter().for_each(|record| coordinator.replay(record).unwrap());
        next = coordinator.expire(now);
    }
    assert_eq!(rounds, [1000, 1000, 500]);
    assert!(coordinator.transactions.is_empty());
    assert_eq!(coordinator.next_deadline_ms(), Some(1_000));
}
