//! Applies network faults to the links between hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use turmoil::{Protocol, Segment};

use super::{Cluster, broker_name, host_name};
use crate::network::{NetworkState, ordered};

/// What happens to the messages that were sent across a network partition, once it heals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InFlight {
    /// They arrive late, as after TCP retransmission. Existing connections continue.
    Delivered,
    /// They are dropped. Existing connections never work again, but neither end sees an error.
    Lost,
}

impl Cluster {
    /// Applies `state` to the links between all running hosts. Messages held on a link that reopens are delivered late,
    /// except on the links in `lost`, whose messages are dropped and whose connections die.
    pub fn set_network(&mut self, state: NetworkState, lost: &BTreeSet<(String, String)>) {
        let connecting = self.connecting();
        // Turmoil reports a dropped SYN as a refused connection, which would signal that the process is dead.
        for (one, other) in lost.difference(&connecting) {
            self.sim.partition(one.as_str(), other.as_str());
            self.held.insert((one.clone(), other.clone()));
        }
        self.network = state;
        self.apply_network();
    }

    /// The pairs of hosts with a SYN in flight.
    fn connecting(&self) -> BTreeSet<(String, String)> {
        let names = &self.names;
        let mut connecting = BTreeSet::new();
        self.sim.links(|links| {
            for link in links {
                let (one, other) = link.pair();
                let (Some(one), Some(other)) = (names.get(&one), names.get(&other)) else { continue };
                if link.into_iter().any(|message| matches!(message.protocol(), Protocol::Tcp(Segment::Syn(_)))) {
                    connecting.insert(ordered(one, other));
                }
            }
        });
        connecting
    }

    pub(super) fn apply_network(&mut self) {
        let hosts = self.hosts();
        let is_powered_off = |host: &str| self.powered_off.iter().any(|broker| broker_name(*broker) == host);
        for (index, one) in hosts.iter().enumerate() {
            for other in hosts[index + 1..].iter().filter(|other| !is_powered_off(one) && !is_powered_off(other)) {
                let pair = ordered(one, other);
                if self.network.is_faulty(one, other) {
                    self.sim.hold(one.as_str(), other.as_str());
                    self.held.insert(pair);
                } else if self.held.remove(&pair) {
                    self.sim.release(one.as_str(), other.as_str());
                }
                let latency = self.network.latency(one, other).unwrap_or(self.max_latency);
                self.sim.set_link_max_message_latency(one.as_str(), other.as_str(), latency);
            }
        }
        let addresses: BTreeMap<&str, IpAddr> = self.names.iter().map(|(ip, name)| (name.as_str(), *ip)).collect();
        let held = self.held.iter().flat_map(|(one, other)| [(one, other), (other, one)]);
        self.link_states = held
            .map(|(one, other)| {
                let ends = (addresses[one.as_str()], addresses[other.as_str()]);
                (ends, (self.network.link_state(one, other), self.network.link_state(other, one)))
            })
            .collect();
    }

    /// Delivers the held messages that their link's state lets through in this step.
    pub(super) fn deliver_some(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let link_states = &self.link_states;
        let random = &mut self.random;
        let transmissions = &mut self.transmissions;
        let now = self.sim.elapsed();
        self.sim.links(|links| {
            for link in links {
                let ends = link.pair();
                let Some((forward, reverse)) = link_states.get(&ends) else { continue };
                let (outbound, inbound) = transmissions.entry(ends).or_default();
                for message in link {
                    let (from, _) = message.pair();
                    let (link_state, transmission) =
                        if from.ip() == ends.0 { (forward, &mut *outbound) } else { (reverse, &mut *inbound) };
                    if link_state.lets_through(random, |speed| transmission.has_arrived(message.protocol(), speed, now))
                    {
                        message.deliver();
                    }
                }
                outbound.end_step();
                inbound.end_step();
            }
        });
    }

    /// Partitions a broker from the other brokers. Clients still reach it.
    ///
    /// The partition is silent: messages do not arrive, and connection attempts hang. This uses turmoil's `hold`,
    /// because its `partition` refuses connections at once, as if the process were dead.
    pub fn isolate(&mut self, broker: i32) {
        for other in self.others(&broker_name(broker)) {
            self.sim.hold(broker_name(broker), other.as_str());
        }
    }

    /// Partitions a broker from all brokers and clients.
    pub fn disconnect(&mut self, broker: i32) {
        self.isolate(broker);
        for client in &self.clients {
            self.sim.hold(broker_name(broker), client.as_str());
        }
    }

    /// Simulates SIGSTOP. The HTTP/2 library's tasks cannot be paused, so the links to other nodes are held as well.
    pub fn pause(&mut self, broker: i32) {
        self.machine(broker).pause();
        self.isolate(broker);
    }

    /// Undoes [`Cluster::pause`].
    pub fn resume(&mut self, broker: i32) {
        self.machine(broker).resume();
        self.heal(broker, InFlight::Delivered);
    }

    /// Undoes [`Cluster::isolate`] and [`Cluster::disconnect`].
    pub fn heal(&mut self, broker: i32, in_flight: InFlight) {
        if in_flight == InFlight::Lost {
            self.drop_all(broker);
        }
        let broker = broker_name(broker);
        for other in self.others(&broker).iter().chain(&self.clients) {
            self.sim.release(broker.as_str(), other.as_str());
        }
    }

    pub(super) fn drop_all(&self, broker: i32) {
        let broker = broker_name(broker);
        for other in self.others(&broker).iter().chain(&self.clients) {
            self.sim.partition(broker.as_str(), other.as_str());
        }
    }

    fn others(&self, broker: &str) -> Vec<String> {
        (1..=self.nodes).map(host_name).filter(|other| other != broker).collect()
    }
}
