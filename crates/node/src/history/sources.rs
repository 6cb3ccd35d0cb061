//! The sources of a node's history.

use std::path::PathBuf;

use vltava_history::Samples;

use crate::view::NodeView;

/// What the sources remember from one round to the next.
pub struct Sources {
    stalls: super::stalls::Stalls,
    machine: super::machine::Machine,
    latency: super::latency::Latency,
    broker: vltava_broker::history::Sources,
}

impl Sources {
    /// Call it on the node's runtime.
    pub fn new(directories: Vec<PathBuf>) -> Self {
        Self {
            stalls: super::stalls::Stalls::start(),
            machine: super::machine::Machine::new(directories),
            latency: super::latency::Latency::default(),
            broker: vltava_broker::history::Sources::default(),
        }
    }

    /// May block.
    pub fn sample(&mut self, view: &NodeView, samples: &mut Samples) {
        self.stalls.sample(view.node_id, samples);
        self.machine.sample(view.node_id, samples);
        if let Some(running) = &view.broker {
            self.latency.sample(&running.broker, samples);
            self.broker.sample(&running.broker, samples);
        }
    }
}
