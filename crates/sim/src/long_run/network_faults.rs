//! Translates a network fault into the state of each link.

use super::client_host;
use super::plan::{CLIENT_HOSTS, NetworkFault, Plan};
use crate::cluster::broker_name;
use crate::network::{NetworkState, ordered};

/// The links of a plan while it has no fault.
pub fn healthy_state(plan: &Plan) -> NetworkState {
    let mut state = NetworkState::default();
    let Some(speed) = plan.links else { return state };
    for one in 1..=i32::from(plan.nodes()) {
        state.limited.extend((1..one).map(|other| (ordered(&broker_name(one), &broker_name(other)), speed)));
    }
    state
}

/// The links that a fault closes, makes flaky or slows down.
pub fn state_of(fault: &NetworkFault, brokers: u16) -> NetworkState {
    let mut state = NetworkState::default();
    let all: Vec<i32> = (1..=i32::from(brokers)).collect();
    let others = |one: i32| all.iter().copied().filter(move |other| *other != one);
    let clients: Vec<String> = (0..CLIENT_HOSTS).map(client_host).collect();
    match fault {
        NetworkFault::Isolated(one) => {
            others(*one).for_each(|other| state.close(&broker_name(*one), &broker_name(other)));
        }
        NetworkFault::Disconnected(one) => {
            others(*one).for_each(|other| state.close(&broker_name(*one), &broker_name(other)));
            clients.iter().for_each(|client| state.close(&broker_name(*one), client));
        }
        NetworkFault::Halves(left, right) => {
            for one in left {
                right.iter().for_each(|other| state.close(&broker_name(*one), &broker_name(*other)));
            }
        }
        NetworkFault::OneWay(receiver, sender) => state.close_one_way(&broker_name(*sender), &broker_name(*receiver)),
        NetworkFault::Mute(one) => {
            others(*one).for_each(|other| state.close_one_way(&broker_name(*one), &broker_name(other)));
        }
        NetworkFault::MajorityRing => {
            // Each broker reaches just enough neighbors on the ring to form a majority with them.
            let count = all.len();
            let reach = count / 4 + 1;
            for (index, one) in all.iter().enumerate() {
                for (place, other) in all.iter().enumerate().skip(index + 1) {
                    let distance = (place - index).min(count - (place - index));
                    if distance > reach / 2 + reach % 2 {
                        state.close(&broker_name(*one), &broker_name(*other));
                    }
                }
            }
        }
        NetworkFault::Bridge(bridge) => {
            let rest: Vec<i32> = others(*bridge).collect();
            let (left, right) = rest.split_at(rest.len() / 2);
            for one in left {
                right.iter().for_each(|other| state.close(&broker_name(*one), &broker_name(*other)));
            }
        }
        NetworkFault::ClientsPartitioned(host, broker) => state.close(&client_host(*host), &broker_name(*broker)),
        // The nemesis replaces this with `Isolated` when the fault begins.
        NetworkFault::ControllerIsolated => {}
        NetworkFault::Flaky(one) => {
            others(*one).for_each(|other| _ = state.flaky.insert(ordered(&broker_name(*one), &broker_name(other))));
        }
        NetworkFault::Limited(one, others, speed) => {
            for other in others {
                state.limited.insert(ordered(&broker_name(*one), &broker_name(*other)), *speed);
            }
        }
        NetworkFault::Slow(one, latency) => {
            for other in others(*one) {
                state.slow.insert(ordered(&broker_name(*one), &broker_name(other)), *latency);
            }
        }
    }
    state
}
