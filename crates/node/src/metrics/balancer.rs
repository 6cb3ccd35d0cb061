//! The balancer's metrics. Only the active controller has values.

use std::collections::BTreeMap;
use std::fmt;

use vltava_metadata::balancer::Status;

use super::out::Out;

pub(super) fn encode(out: &mut Out<'_, '_>, status: Option<&Status>) -> fmt::Result {
    let mut moves = vec![];
    let mut brokers = BTreeMap::new();
    let mut obstacles = BTreeMap::new();
    let mut remaining_bytes = 0;
    if let Some(status) = status {
        let counts = [status.running.len() as u64, status.waiting_moves, status.advised_moves];
        moves.extend(["running", "waiting", "advised"].into_iter().zip(counts));
        for broker in &status.brokers {
            *brokers.entry([("condition", broker.condition.name())]).or_insert(0i64) += 1;
        }
        for obstacle in &status.obstacles {
            let lasting = if obstacle.is_lasting { "true" } else { "false" };
            *obstacles.entry([("reason", obstacle.reason.name()), ("lasting", lasting)]).or_insert(0i64) += 1;
        }
        let uncopied = status.running.iter().map(|running| running.bytes - running.copied_bytes);
        remaining_bytes = uncopied.fold(status.waiting_bytes, u64::saturating_add);
    }
    let by_state = |&(state, count): &(&'static str, u64)| ([("state", state)], count.cast_signed());
    out.family("vltava_balancer_moves", "The balancer's moves by state", &moves, by_state)?;
    out.family("vltava_balancer_brokers", "Brokers by their condition", &Vec::from_iter(brokers), |it| *it)?;
    out.family("vltava_balancer_obstacles", "Causes of unmet goals", &Vec::from_iter(obstacles), |it| *it)?;
    out.gauge("vltava_balancer_paused", "1 if the balancer is paused", status.is_some_and(|it| it.is_paused).into())?;
    out.gauge(
        "vltava_balancer_remaining_bytes",
        "What the running and waiting moves have yet to copy",
        remaining_bytes,
    )?;
    let seconds = status.and_then(|status| status.remaining_ms).unwrap_or(0).div_ceil(1000);
    out.gauge("vltava_balancer_remaining_seconds", "How long that takes at the current rate", seconds)?;
    let completed = status.map_or(0, |status| status.completed_moves);
    out.counter("vltava_balancer_completed_moves", "Moves completed under this controller", completed)
}
