//! The list of brokers in ZooKeeper, and the decisions on it. This module is pure.
//!
//! Invariant: a broker is listed as a member before it forms or joins a cluster, and stays one until an empty broker
//! with its id or address replaces it. A cluster is formed only while the list has no member. The list changes by
//! compare-and-set, so only one broker can do that.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use vltava_broker::config::HostPort;
use vltava_types::BrokerId;

/// As in Kafka, with the default `reserved.broker.max.id`.
const FIRST_GENERATED_ID: i32 = 1001;

/// One line for each broker: `ID HOST:PORT empty` or `ID HOST:PORT member [CLUSTER_ID]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster(BTreeMap<BrokerId, Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The broker's listener for other nodes.
    pub address: HostPort,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Empty,
    /// The broker may hold data. The cluster id is absent until the broker knows it.
    Member(Option<String>),
}

impl Roster {
    pub fn parse(text: &str) -> Option<Self> {
        let parse_line = |line: &str| {
            let mut words = line.splitn(4, ' ');
            let id = words.next()?.parse().ok().filter(|id| *id >= 0)?;
            let address = HostPort::parse(words.next()?)?;
            let state = match words.next()? {
                "empty" => State::Empty,
                "member" => State::Member(words.next().map(str::to_owned)),
                _ => return None,
            };
            Some((BrokerId(id), Entry { address, state }))
        };
        text.lines().map(parse_line).collect::<Option<_>>().map(Self)
    }

    pub fn id_at(&self, address: &HostPort) -> Option<BrokerId> {
        self.0.iter().find(|(_, entry)| entry.address == *address).map(|(id, _)| *id)
    }

    /// The id for a broker without one. A broker that has lost its disk is recognized by its address.
    pub fn generate_id(&self, address: &HostPort) -> BrokerId {
        let unused = || (FIRST_GENERATED_ID..=i32::MAX).map(BrokerId).find(|id| !self.0.contains_key(id));
        self.id_at(address).or_else(unused).expect("a ZooKeeper node is too small to list every id")
    }

    /// Lists an empty broker in place of any with its id or address.
    pub fn reset(&mut self, id: BrokerId, address: &HostPort) {
        self.0.retain(|_, entry| entry.address != *address);
        self.set(id, Entry { address: address.clone(), state: State::Empty });
    }

    pub fn set(&mut self, id: BrokerId, entry: Entry) {
        self.0.insert(id, entry);
    }

    /// Lists a broker that ZooKeeper has forgotten.
    pub fn restore(&mut self, id: BrokerId, entry: Entry) {
        if self.id_at(&entry.address).is_none() {
            self.0.entry(id).or_insert(entry);
        }
    }

    pub fn members(&self) -> Vec<HostPort> {
        self.0.values().filter(|entry| entry.state != State::Empty).map(|entry| entry.address.clone()).collect()
    }

    pub fn members_of(&self, cluster_id: &str) -> Vec<HostPort> {
        let state = State::Member(Some(cluster_id.to_owned()));
        self.0.values().filter(|entry| entry.state == state).map(|entry| entry.address.clone()).collect()
    }

    /// The running members of other clusters.
    pub fn separate_from(&self, cluster_id: &str, running: &BTreeSet<BrokerId>) -> Vec<HostPort> {
        let is_separate = |entry: &&Entry| matches!(&entry.state, State::Member(Some(other)) if other != cluster_id);
        running.iter().filter_map(|id| self.0.get(id)).filter(is_separate).map(|entry| entry.address.clone()).collect()
    }
}

impl fmt::Display for Roster {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(id, Entry { address, state })| match state {
            State::Empty => writeln!(formatter, "{id} {address} empty"),
            State::Member(None) => writeln!(formatter, "{id} {address} member"),
            State::Member(Some(cluster_id)) => writeln!(formatter, "{id} {address} member {cluster_id}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "1 a:1 member x\n2 [::1]:1 empty\n1001 c:1 member\n";

    fn at(host: &str) -> HostPort {
        HostPort { host: host.to_owned(), port: 1 }
    }

    #[test]
    fn only_well_formed_lists_are_read() {
        assert_eq!(Roster::parse(THREE).unwrap().to_string(), THREE);
        for text in ["{}", "1 a:1", "1 a member", "-1 a:1 empty", "1 a:1 voter"] {
            assert_eq!(Roster::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_member_is_replaced_only_under_its_id_or_address() {
        let mut roster = Roster::parse(THREE).unwrap();
        for (id, host, members) in [(4, "d", vec![at("a"), at("c")]), (1, "e", vec![at("c")]), (5, "c", vec![])] {
            roster.reset(BrokerId(id), &at(host));
            assert_eq!(roster.members(), members);
        }
        for (id, host) in [(1, "a"), (1001, "c"), (6, "f")] {
            roster.restore(BrokerId(id), Entry { address: at(host), state: State::Member(None) });
        }
        assert_eq!(roster.members(), [at("f")]);
    }

    #[test]
    fn a_known_address_keeps_its_id() {
        let roster = Roster::parse(THREE).unwrap();
        assert_eq!(["a", "c", "d"].map(|host| roster.generate_id(&at(host)).value()), [1, 1001, 1002]);
    }

    #[test]
    fn only_running_members_count_as_a_separate_cluster() {
        let roster = Roster::parse(THREE).unwrap();
        let all = [1, 2, 1001].map(BrokerId).into();
        assert_eq!(roster.separate_from("y", &all), [at("a")]);
        assert_eq!(roster.separate_from("x", &all), []);
        assert_eq!(roster.separate_from("y", &[BrokerId(2)].into()), []);
    }
}
