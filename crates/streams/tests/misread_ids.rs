//! Writing with a schema of another subject. A process has one registry, so this cannot share one with the unit tests.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use vltava_host::{net, task};
use vltava_streams::schemas::{Framed, Registered, use_registry};
use vltava_streams::{Codec, Error, Settings, TestDriver, Topology};

#[derive(Clone, Serialize, Deserialize)]
struct Balance(i64);

impl Registered for Balance {
    const SUBJECT: &str = "Balance";
}

/// A registry in which the id 1 is another schema for the readers of the topic `eu`.
async fn serve(listener: net::TcpListener) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
        let schema = if head.contains("?subject=eu-") { "double" } else { "long" };
        let body = format!(r#"{{"subject":"Balance","version":1,"id":1,"schema":"\"{schema}\""}}"#);
        let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await.unwrap();
    }
}

/// The dead-letter topic must not take the record, because every record would follow it.
fn write<K: Codec, V: Codec>(topic: &str, key: K, value: V) -> Result<(), Error> {
    let topology = Topology::new();
    topology.stream::<K, V>("in").to(topic);
    let settings = Settings::from_iter([("errors.dead.letter.queue.topic.name", "dead")]);
    TestDriver::with_settings(topology, settings)?.send("in", key, value, 0)
}

#[tokio::test]
async fn an_id_that_the_topics_readers_would_misread_stops_the_application() {
    let listener = net::bind("127.0.0.1", 0).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    use_registry(&mut Settings::from_iter([("schema.registry.url", url.as_str())])).unwrap();
    task::spawn(serve(listener));
    let balance = || Framed(Balance(5));
    let outcomes = task::blocking(move || {
        [write("us", balance(), balance()), write("eu", balance(), 1_u32), write("eu", 1_u32, Some(balance()))]
    });
    let [allowed, key, value] = outcomes.await;
    allowed.unwrap();
    for (refused, readers) in [(key, "eu-key"), (value, "eu-value")] {
        let message = refused.unwrap_err().to_string();
        assert!(message.contains(&format!("another context to the readers of {readers}")), "{message}");
    }
}
