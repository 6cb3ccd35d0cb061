//! Stream processing, exactly once: an order that is paid within ten minutes becomes a shipment to its customer's city.

mod common;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::{JoinWindows, Json, Topology};

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer: String,
    item: String,
}

impl Json for Order {}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("stream-processing")?;
    let [cities, orders, payments, shipments] = demo.topics(["cities", "orders", "payments", "shipments"]).await?;
    demo.send(&cities, "ann", "Prague".to_owned(), 0).await?;
    demo.send(&cities, "bob", "Brno".to_owned(), 0).await?;
    for (id, customer, item, second) in [("1", "ann", "kettle", 10), ("2", "bob", "lamp", 20), ("3", "bob", "desk", 30)]
    {
        demo.send(&orders, id, Order { customer: customer.into(), item: item.into() }, second).await?;
    }
    for (id, euros, second) in [("3", 120_u64, 40), ("1", 35, 90), ("2", 18, 900)] {
        demo.send(&payments, id, euros, second).await?;
    }

    let topology = Topology::new();
    let in_time = JoinWindows::between(Duration::ZERO, Duration::from_secs(600)).grace(Duration::from_secs(60));
    topology
        .stream::<String, Order>(&orders)
        .join("paid", &topology.stream::<String, u64>(&payments), in_time, |order, euros| (order.clone(), *euros))
        .key_by(|_, (order, _)| order.customer.clone())
        .join_table(&topology.table::<String, String>(&cities), |(order, euros), city| {
            format!("a {} for {euros} EUR to {city}", order.item)
        })
        .to(&shipments);
    let mut settings = demo.settings();
    settings.set("processing.guarantee", "exactly_once_v2");
    let app = topology.start(settings)?;

    for (customer, shipment) in demo.read::<String, String>(&app, &shipments, 2).await? {
        println!("ship {customer} {shipment}");
    }
    app.close().await?;
    demo.clean_up().await
}
