//! Log aggregation: the JSON logs of two services become one feed of errors and one archive. A line that is not valid
//! JSON goes to a dead-letter topic.

mod common;

use serde::{Deserialize, Serialize};
use vltava_streams::{Json, Topology};

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    level: String,
    message: String,
}

impl Json for Line {}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let demo = common::Demo::new("log-aggregation")?;
    let [web, database, errors, archive, dead] = demo.topics(["web", "database", "errors", "archive", "dead"]).await?;
    for (topic, host, line) in [
        (&web, "web-1", r#"{"level": "info", "message": "started"}"#),
        (&database, "db-1", r#"{"level": "error", "message": "disk full"}"#),
        (&web, "web-2", "Segmentation fault"),
        (&web, "web-1", r#"{"level": "error", "message": "query failed"}"#),
    ] {
        demo.send(topic, host, line.to_owned(), 0).await?;
    }

    let topology = Topology::new();
    let lines = topology.stream::<String, Line>(&web).merge(&topology.stream(&database));
    let (severe, others) = lines.branch(|_, line| line.level == "error");
    severe.map_values(|line| line.message).to(&errors);
    others.map_values(|line| line.message).to(&archive);
    let mut settings = demo.settings();
    settings.set("errors.dead.letter.queue.topic.name", &dead);
    let app = topology.start(settings)?;

    for (label, topic, count) in [("error", &errors, 2), ("archived", &archive, 1), ("dead letter", &dead, 1)] {
        for (host, text) in demo.read::<String, String>(&app, topic, count).await? {
            println!("{label} from {host}: {text}");
        }
    }
    app.close().await?;
    demo.clean_up().await
}
