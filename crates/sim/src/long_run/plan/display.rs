//! Formats a plan for the report of a run.

use std::fmt;

use super::{Action, GroupPlan, Plan, ProducerPlan, TopicPlan};

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, brokers, voters, tick, duration, .. } = self;
        writeln!(
            formatter,
            "seed {seed}: {brokers} brokers, {voters} of them vote, {duration:?} in ticks of {tick:?}"
        )?;
        let Self { controllers, data_threads, links, .. } = self;
        writeln!(
            formatter,
            "  {controllers} dedicated controllers, {data_threads} data threads, link limit: {links:?}"
        )?;
        if let Some(availability) = &self.availability {
            writeln!(formatter, "  {availability:?}")?;
        }
        if self.data_disks > 0 {
            writeln!(formatter, "  one metadata disk and {} data disks", self.data_disks)?;
        }
        if let Some(broker) = self.bad_disk {
            writeln!(formatter, "  broker {broker} has a bad disk")?;
        }
        let properties: Vec<_> = self.properties.iter().map(|(name, value)| format!("{name}={value}")).collect();
        writeln!(formatter, "  brokers: {}", properties.join(" "))?;
        for topic in &self.topics {
            let configs: Vec<_> = topic.configs.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let TopicPlan { name, partitions, replication_factor, .. } = topic;
            let configs = configs.join(" ");
            writeln!(formatter, "  topic {name}: {partitions} partitions, {replication_factor} replicas, {configs}")?;
        }
        let name = |topic: usize| &self.topics[topic].name;
        for (index, producer) in self.producers.iter().enumerate() {
            let ProducerPlan { topic, acks, is_idempotent, pace, linger, compression } = producer;
            let idempotent = if *is_idempotent { " idempotent" } else { "" };
            let topic = name(*topic);
            writeln!(
                formatter,
                "  producer {index}: {topic} acks={acks}{idempotent} every {pace:?} linger {linger:?} {compression}"
            )?;
        }
        for reader in &self.readers {
            writeln!(formatter, "  reader: {}", name(reader.topic))?;
        }
        for (index, GroupPlan { topics, members, assignor, lifetime }) in self.groups.iter().enumerate() {
            let topics: Vec<_> = topics.iter().map(|topic| name(*topic).as_str()).collect();
            let topics = topics.join(",");
            writeln!(
                formatter,
                "  group {index}: {topics} by {members} members, {assignor}, member lifetime {lifetime:?}"
            )?;
        }
        if self.recreates {
            writeln!(formatter, "  one topic is repeatedly deleted and recreated")?;
        }
        if let Some(transactions) = &self.transactions {
            writeln!(formatter, "  transactions: {transactions}")?;
        }
        if let Some(balancer) = &self.balancer {
            writeln!(formatter, "  balancer: {balancer}")?;
        }
        for step in &self.steps {
            match &step.action {
                Action::Fault(fault, target, duration) => {
                    writeln!(formatter, "  {:>9.3?} {fault:?} at {target:?} for {duration:?}", step.at)?;
                }
                Action::Admin(op) => writeln!(formatter, "  {:>9.3?} {op:?}", step.at)?,
            }
        }
        Ok(())
    }
}
