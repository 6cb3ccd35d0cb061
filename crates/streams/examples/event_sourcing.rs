//! Event sourcing: a topic holds every account's events, and balances are derived from them and queried locally. The
//! second start has lost its local state, and restores it from the changelog.

mod common;

use serde::{Deserialize, Serialize};
use vltava_streams::{Json, Topology};

#[derive(Clone, Serialize, Deserialize)]
enum Event {
    Deposited(i64),
    Withdrew(i64),
}

impl Json for Event {}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("event-sourcing")?;
    let [events, updates] = demo.topics(["events", "balances"]).await?;
    let first = vec![("ann", Event::Deposited(100)), ("bob", Event::Deposited(50)), ("ann", Event::Withdrew(30))];
    let second = vec![("bob", Event::Withdrew(5))];
    let mut sent = 0;
    for (run, new_events) in [("first start", first), ("second start", second)] {
        for (account, event) in new_events {
            demo.send(&events, account, event, 0).await?;
            sent += 1;
        }

        let topology = Topology::new();
        let accounts = topology.stream::<String, Event>(&events).group_by_key();
        let balances = accounts.aggregate("balances", i64::default, |balance, event| match event {
            Event::Deposited(amount) => balance + amount,
            Event::Withdrew(amount) => balance - amount,
        });
        balances.to(&updates);
        let mut settings = demo.settings();
        settings.set("processing.guarantee", "exactly_once_v2");
        let app = topology.start(settings)?;

        demo.read::<String, i64>(&app, &updates, sent).await?;
        let all = app.entries(&balances, None, 10).await?;
        println!("{run}: processed {}, balances {all:?}", app.metrics().processed_records);
        app.close().await?;
        std::fs::remove_dir_all(demo.state_directory())?;
    }
    demo.clean_up().await
}
