//! Messaging as a work queue: two workers share the orders of one partition, and acknowledge each on its own.
//! An order that fails is delivered again, and one that can never succeed is rejected.

mod common;

use std::time::Duration;

use anyhow::Context as _;
use vltava_client::{Acknowledgement, ShareConsumer, ShareRecord};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("messaging")?;
    let orders = demo.queue("orders").await?;
    for item in ["a kettle", "a lamp", "a unicorn"] {
        demo.send(&orders, "ann", item.to_owned(), 0).await?;
    }

    let mut settings = demo.settings();
    settings.set("group.id", &demo.id);
    settings.set("share.acquire.mode", "record_limit");
    settings.set("max.poll.records", "1");
    let mut workers = Vec::new();
    for name in ["worker 1", "worker 2"] {
        let mut consumer = ShareConsumer::from_settings(&mut settings.clone())?;
        consumer.subscribe([&orders]);
        workers.push((name, consumer));
    }

    // Real workers run this loop independently. These take turns, so that the output is always the same.
    for turn in 0..4 {
        let (name, consumer) = &mut workers[turn % 2];
        let order = consumer.poll(Duration::from_secs(120)).await?.pop().context("no order arrived")?;
        let (outcome, acknowledgement) = ship(&order);
        let item = order.value.as_deref().unwrap_or_default().escape_ascii();
        println!("{name}: {item}, delivery {}: {outcome}", order.delivery_count);
        consumer.acknowledge(&order, acknowledgement);
        consumer.commit().await?;
    }
    for (_, consumer) in workers {
        consumer.close().await?;
    }
    demo.clean_up().await
}

fn ship(order: &ShareRecord) -> (&'static str, Acknowledgement) {
    match (order.value.as_deref(), order.delivery_count) {
        (Some(b"a unicorn"), _) => ("no such product, rejected", Acknowledgement::Reject),
        (Some(b"a lamp"), 1) => ("the courier is busy, released", Acknowledgement::Release),
        _ => ("shipped", Acknowledgement::Accept),
    }
}
