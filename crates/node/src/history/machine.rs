//! Samples the CPU time of this process, and the free space of its directories.

use std::path::PathBuf;

use vltava_history::metrics::{NODE_CPU, NODE_DISK_FREE};
use vltava_history::{Samples, Subject};
use vltava_host::fs;
use vltava_types::BrokerId;

use crate::metrics::ProcessUsage;

pub struct Machine {
    directories: Vec<PathBuf>,
    cpu_seconds: Option<f64>,
}

impl Machine {
    pub fn new(directories: Vec<PathBuf>) -> Self {
        Self { directories, cpu_seconds: ProcessUsage::read().map(|usage| usage.cpu_seconds) }
    }

    pub fn sample(&mut self, node_id: BrokerId, samples: &mut Samples) {
        let node = Subject::node(node_id.value());
        let cpu_seconds = ProcessUsage::read().map(|usage| usage.cpu_seconds);
        if let Some((before, now)) = self.cpu_seconds.zip(cpu_seconds) {
            let seconds = samples.elapsed_ms() as f64 / 1000.0;
            samples.push(NODE_CPU, node.clone(), 100.0 * (now - before) / seconds);
        }
        self.cpu_seconds = cpu_seconds;
        let spaces = self.directories.iter().filter_map(|directory| fs::space(directory).ok());
        if let Some(free_bytes) = spaces.map(|space| space.available_bytes).min() {
            samples.push(NODE_DISK_FREE, node, free_bytes as f64);
        }
    }
}
