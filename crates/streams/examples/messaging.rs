//! Messaging: one service publishes orders, and two others each receive all of them, in order for each customer.
//! A service that restarts continues after its last commit.

mod common;

use std::time::Duration;

use vltava_client::{Consumer, Producer, ProducerRecord};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("messaging")?;
    let [orders] = demo.topics(["orders"]).await?;
    let producer = Producer::from_settings(&mut demo.settings())?;
    let publish = async |customer: &'static str, item: &'static str| {
        let (key, value) = (Some(customer.into()), Some(item.into()));
        producer.send(ProducerRecord { topic: orders.clone(), key, value, ..Default::default() }).await?.await
    };
    let receive = async |service: &str, count: usize| {
        let mut settings = demo.settings();
        settings.set("group.id", format!("{}-{service}", demo.id));
        settings.set("auto.offset.reset", "earliest");
        settings.set("enable.auto.commit", "false");
        let mut consumer = Consumer::from_settings(&mut settings)?;
        consumer.subscribe([&orders])?;
        let mut records = Vec::new();
        while records.len() < count {
            records.extend(consumer.poll(Duration::from_secs(1)).await?);
        }
        records.sort_by_key(|record| record.key.clone());
        for record in records {
            let [customer, item] = [record.key, record.value].map(Option::unwrap_or_default);
            println!("{service}: {} ordered {}", customer.escape_ascii(), item.escape_ascii());
        }
        consumer.commit().await?;
        anyhow::Ok(consumer.close().await?)
    };

    publish("ann", "a kettle").await?;
    publish("bob", "a lamp").await?;
    receive("billing", 2).await?;
    publish("ann", "tea").await?;
    receive("billing", 1).await?;
    receive("shipping", 3).await?;
    demo.clean_up().await
}
