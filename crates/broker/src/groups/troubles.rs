//! Asks the coordinator shards who holds their groups up.

use futures::future::join_all;
use vltava_admin_messages::rebalances::{Repetition, Request, Trouble};
use vltava_coordinator::group::{GroupTrouble, ServiceEvent, ServiceResponse};

use super::{GroupCoordinators, expect_response};

impl GroupCoordinators {
    /// Skips shards that are loading. They know no rebalance yet.
    pub(crate) async fn troubles(&self, Request { group, min_wait_ms }: Request) -> Vec<Trouble> {
        let shards = match &group {
            Some(group_id) => Vec::from_iter(self.shards.shard_of(group_id).ok()),
            None => self.shards.handles(),
        };
        let asked = Vec::from_iter(shards.into_iter().map(|shard| {
            let group_id = group.clone();
            shard.ask(move |token| ServiceEvent::Troubles { token, group_id, min_wait_ms })
        }));
        let mut all = Vec::new();
        for outcome in join_all(asked).await {
            let troubles = expect_response!(outcome, ServiceResponse::Troubles(troubles) => troubles);
            all.extend(troubles.unwrap_or_default().into_iter().map(message));
        }
        all
    }
}

fn message(trouble: GroupTrouble) -> Trouble {
    Trouble {
        group: trouble.group_id,
        blockers: trouble.blockers.iter().map(ToString::to_string).collect(),
        blocker_count: trouble.blocker_count,
        refusals: trouble.refusals,
        repetition: trouble
            .repetition
            .map(|found| Repetition { reason: found.reason().to_owned(), description: found.to_string() }),
    }
}
