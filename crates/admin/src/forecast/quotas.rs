//! Which connected clients a lower quota slows down.

use std::collections::BTreeMap;

use vltava_client::admin::QuotaEntity;

use super::facts::{Facts, Quotas, name_clients};
use super::{Change, Effect, causes};
use crate::clients::Client;
use crate::units::Unit;

pub fn effects(changes: &[Change], facts: &Facts) -> Vec<Effect> {
    let Some(before) = &facts.quotas else { return vec![] };
    let mut after = before.clone();
    for change in changes {
        let Change::Quota { entity, limits } = change else { continue };
        let values = after.entry(entity.clone()).or_default();
        for (key, limit) in limits {
            match limit {
                Some(limit) => values.insert(key.clone(), *limit),
                None => values.remove(key),
            };
        }
    }
    let mut effects = vec![];
    for (key, verb) in [("producer_byte_rate", "write"), ("consumer_byte_rate", "read")] {
        let rate = |it: &Client| if verb == "write" { it.per_second.bytes_in } else { it.per_second.bytes_out };
        let mut sharing = BTreeMap::<_, (f64, Vec<&Client>)>::new();
        for client in facts.clients.iter().flatten().filter(|client| rate(client) > 0.0) {
            let Some((entity, limit)) = quota(&after, client, key) else { continue };
            if limit > 0.0 && quota(before, client, key).is_none_or(|(_, old)| limit < old) {
                // Clients share a quota if they agree in all that its entity names, also by a default.
                let user = entity.contains_key("user").then_some(&client.user);
                let client_id = entity.contains_key("client-id").then_some(&client.client_id);
                sharing.entry((user, client_id)).or_insert((limit, vec![])).1.push(client);
            }
        }
        for (limit, clients) in sharing.into_values() {
            let total: f64 = clients.iter().map(|client| rate(client)).sum();
            // Each broker enforces the quota by itself.
            if total <= limit * facts.brokers.len().max(1) as f64 {
                continue;
            }
            let [now, limit] = [total, limit].map(|rate| Unit::BytesPerSecond.show(rate as u64));
            let text = format!(
                "{} will {verb} at most {limit} on each broker, instead of {now} in all",
                name_clients(&clients)
            );
            let entities = Vec::from_iter(clients.iter().flat_map(|client| entities(client)));
            let is_cause =
                |change: &Change| matches!(change, Change::Quota { entity, .. } if entities.contains(entity));
            effects.push(Effect::new(&causes(changes, is_cause), text));
        }
    }
    effects
}

fn quota(quotas: &Quotas, client: &Client, key: &str) -> Option<(QuotaEntity, f64)> {
    entities(client).into_iter().find_map(|entity| {
        let limit = *quotas.get(&entity)?.get(key)?;
        Some((entity, limit))
    })
}

/// The entities whose quotas can apply to a client, in Kafka's order of precedence.
fn entities(client: &Client) -> Vec<QuotaEntity> {
    let choices =
        |kind: &str, name: &str| [Some((kind.to_owned(), Some(name.to_owned()))), Some((kind.to_owned(), None)), None];
    let mut entities = vec![];
    for user in choices("user", &client.user) {
        for client_id in choices("client-id", &client.client_id) {
            entities.push(QuotaEntity::from_iter(user.clone().into_iter().chain(client_id)));
        }
    }
    entities
}
