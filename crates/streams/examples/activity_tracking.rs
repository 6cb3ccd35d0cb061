//! Activity tracking: page views become visits. A pause of over two seconds ends a visit, and the idle timeout reports
//! each user's last visit although no later view arrives.

mod common;

use std::time::Duration;

use vltava_streams::{SessionWindows, Topology, Windowed};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("activity-tracking")?;
    let [views, visits] = demo.topics(["views", "visits"]).await?;
    let samples = [("ann", "/", 0), ("ann", "/shop", 1), ("bob", "/", 2), ("ann", "/cart", 3), ("ann", "/orders", 60)];
    for (user, page, second) in samples {
        demo.send(&views, user, page.to_owned(), second).await?;
    }

    let topology = Topology::new();
    let windows = SessionWindows::with_gap(Duration::from_secs(2)).no_grace().idle_timeout(Duration::from_secs(1));
    topology
        .stream::<String, String>(&views)
        .group_by_key()
        .windowed_by(windows)
        .reduce("paths", |path, page| format!("{path} > {page}"))
        .final_results()
        .to(&visits);
    let app = topology.start(demo.settings())?;

    for (Windowed { key, window }, path) in demo.read::<Windowed<String>, String>(&app, &visits, 3).await? {
        println!("{key} stayed {} s: {path}", (window.end - window.start) / 1000);
    }
    app.close().await?;
    demo.clean_up().await
}
