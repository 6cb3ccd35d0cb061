//! Which clients a limit on connections keeps out. A lower limit closes no connection that is open.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use vltava_metadata::configs::per_ip_overrides;

use super::facts::{Facts, name_clients};
use super::levels::{CONNECTION_KEYS, Configs, Levels, touches};
use super::{Change, Effect, Harm, causes, counted};
use crate::clients::Client;
use crate::failures::{brokers, some_of};

/// One broker's limits.
struct Limits {
    total: u64,
    per_address: u64,
    overrides: BTreeMap<IpAddr, u64>,
}

pub fn effects(changes: &[Change], facts: &Facts, after: &Configs) -> Vec<Effect> {
    let causes = causes(changes, |change| touches(change, &CONNECTION_KEYS));
    if causes.is_empty() {
        return vec![];
    }
    let both = facts.configs.brokers.iter().filter_map(|(id, old)| Some((*id, old, after.brokers.get(id)?)));
    let limits = Vec::from_iter(both.map(|(id, old, new)| (id, Limits::of(old), Limits::of(new))));
    // The brokers whose lowered limit for an address is at most `used`.
    let refusing = |address: IpAddr, used: u64| {
        let lowered = limits.iter().filter(|(_, old, new)| new.at(address) < old.at(address));
        Vec::from_iter(lowered.filter(|(.., new)| new.at(address) <= used).map(|(id, ..)| *id))
    };
    // Connections are counted for the whole cluster, so the busiest broker has at least this many.
    let per_broker = |connections: u64| connections.div_ceil(facts.brokers.len().max(1) as u64);
    let mut effects = vec![];

    let callers = Vec::from_iter(facts.possible_callers().into_iter().filter_map(|(_, address)| address));
    if let Some(address) = callers.first().filter(|_| callers.iter().all(|it| !refusing(*it, 0).is_empty())) {
        let closed = brokers(&refusing(*address, 0));
        effects.push(Effect::lockout(&causes, format!("you (at {address}) will no longer connect to {closed}")));
    }

    let mut by_address = BTreeMap::<IpAddr, Vec<&Client>>::new();
    for client in facts.applications() {
        if let Ok(address) = client.address.parse() {
            by_address.entry(address).or_default().push(client);
        }
    }
    let mut refused = vec![];
    let mut closed = BTreeSet::new();
    for (address, clients) in by_address {
        let ids = refusing(address, per_broker(clients.iter().map(|client| client.connections).sum()));
        if !ids.is_empty() {
            refused.extend(clients);
            closed.extend(ids);
        }
    }
    if !refused.is_empty() {
        let text = format!("{} will refuse new connections of {}", brokers(&closed), name_clients(&refused));
        effects.push(Effect::destructive(Harm::Lockout, &causes, text));
    }

    let open: u64 = facts.applications().map(|client| client.connections).sum();
    let full = limits.iter().filter(|(_, old, new)| new.total < old.total && new.total <= per_broker(open));
    let full = Vec::from_iter(full.map(|(id, ..)| *id));
    if !full.is_empty() {
        let open = counted(open as i64, "connection");
        let text = format!("{} will reach max.connections and refuse clients: {open} are open", brokers(&full));
        effects.push(Effect::destructive(Harm::Lockout, &causes, text));
    }

    let allow_list = limits.iter().find(|(_, old, new)| new.per_address == 0 && old.per_address > 0);
    if let Some((.., new)) = allow_list.filter(|_| facts.clients.is_none()) {
        let text = format!("only these addresses will be able to connect: {}", some_of(new.overrides.keys()));
        effects.push(Effect::destructive(Harm::Lockout, &causes, text));
    }
    effects
}

impl Limits {
    /// A broker ignores a limit of zero that would keep out everyone.
    fn of(levels: &Levels) -> Self {
        let limit = |key| levels.number(key).and_then(|limit| u64::try_from(limit).ok()).unwrap_or(u64::MAX);
        let nonzero = |limit: u64| if limit == 0 { u64::MAX } else { limit };
        let listed = levels.value("max.connections.per.ip.overrides").unwrap_or_default();
        let overrides = per_ip_overrides(&listed).flatten().map(|(address, limit)| (address, limit as u64)).collect();
        let per_address = limit("max.connections.per.ip");
        let per_address = if listed.is_empty() { nonzero(per_address) } else { per_address };
        Self { total: nonzero(limit("max.connections")), per_address, overrides }
    }

    fn at(&self, address: IpAddr) -> u64 {
        self.overrides.get(&address.to_canonical()).copied().unwrap_or(self.per_address)
    }
}
