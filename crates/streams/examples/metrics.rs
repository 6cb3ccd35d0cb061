//! Metrics: processor samples become one summary for each host and minute. A sample may be ten seconds out of order.

mod common;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use vltava_streams::{Json, TimeWindows, Topology, Windowed};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Summary {
    samples: u32,
    sum: f64,
    max: f64,
}

impl Json for Summary {}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("metrics")?;
    let [samples, summaries] = demo.topics(["samples", "summaries"]).await?;
    let readings: [(&str, f64, i64); 8] = [
        ("web", 20.0, 5),
        ("database", 70.0, 10),
        ("database", 80.0, 20),
        ("web", 40.0, 30),
        ("web", 50.0, 65),
        ("web", 90.0, 55),
        ("web", 10.0, 130),
        ("database", 10.0, 130),
    ];
    for (host, percent, second) in readings {
        demo.send(&samples, host, percent, second).await?;
    }

    let topology = Topology::new();
    topology
        .stream::<String, f64>(&samples)
        .group_by_key()
        .windowed_by(TimeWindows::tumbling(Duration::from_secs(60)).grace(Duration::from_secs(10)))
        .aggregate("minutes", Summary::default, |Summary { samples, sum, max }, percent| Summary {
            samples: samples + 1,
            sum: sum + percent,
            max: max.max(percent),
        })
        .final_results()
        .to(&summaries);
    let app = topology.start(demo.settings())?;

    for (Windowed { key, window }, summary) in demo.read::<Windowed<String>, Summary>(&app, &summaries, 3).await? {
        let minute = (window.start - demo.start) / 60_000;
        let mean = summary.sum / f64::from(summary.samples);
        println!("{key}, minute {minute}: mean {mean}%, max {}%", summary.max);
    }
    app.close().await?;
    demo.clean_up().await
}
