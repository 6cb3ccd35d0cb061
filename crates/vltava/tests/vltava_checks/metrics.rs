//! Compares the metrics that a node publishes with those that `docs/reference/metrics.md` lists.
#![allow(clippy::disallowed_methods, reason = "a test on the real machine")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use vltava_broker::config::BrokerConfig;
use vltava_client::{Client, Connection, Options, Security, Settings};
use vltava_node::{Node, metrics};

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_is_documented_and_every_documented_metric_is_published() {
    // A node installs its peer credentials for the whole process.
    if !vltava_testing::is_alone() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = tempfile::tempdir().expect("a temporary directory");
    let sockets = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let [port, sasl_port] = sockets.map(|socket| socket.local_addr().expect("an address").port());
    let users = r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";"#;
    let properties = BTreeMap::from([
        ("listeners".to_owned(), format!("PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{sasl_port}")),
        ("sasl.enabled.mechanisms".to_owned(), "PLAIN".to_owned()),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config".to_owned(), users.to_owned()),
        ("log.dirs".to_owned(), directory.path().display().to_string()),
        ("offsets.topic.num.partitions".to_owned(), "1".to_owned()),
        ("remote.log.storage.system.enable".to_owned(), "true".to_owned()),
        ("remote.log.manager.task.interval.ms".to_owned(), "100".to_owned()),
        ("vltava.backup.enable".to_owned(), "true".to_owned()),
        ("vltava.remote.storage.url".to_owned(), format!("file://{}", store.path().display())),
    ]);
    let config = BrokerConfig::from_properties(&properties, "localhost").expect("valid settings").config;
    let node = Node::start(config).await.expect("the node starts");
    let view = node.view();
    let give_up = Instant::now() + Duration::from_secs(30);
    while let Err(unready) = view.readiness() {
        assert!(Instant::now() < give_up, "still not ready: {unready}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut client = Client::new(&format!("127.0.0.1:{port}"), Options::default());
    client.metadata(Some(&["measured"]), true).await.expect("an answer");
    let security = Security::from_settings(&mut Settings::from_iter([
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", "alice"),
        ("sasl.password", "secret"),
    ]))
    .expect("valid settings");
    let address = format!("127.0.0.1:{sasl_port}");
    Connection::connect_with_security(&address, Options::default(), &security).await.expect("a login");

    while !metrics::encode(Some(&view)).contains("vltava_backup_age_seconds") {
        assert!(Instant::now() < give_up, "still no backup point");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let text = metrics::encode(Some(&view));
    let published: BTreeSet<String> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(series_name).collect();
    let page = include_str!("../../../../docs/reference/metrics.md");
    let documented: BTreeSet<String> = page
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once("` |"))
        .flat_map(|(names, _)| names.split("`<br>`").map(str::to_owned))
        .filter(|name| !name.starts_with('/'))
        .filter(|name| cfg!(target_os = "linux") || !needs_procfs(name))
        .collect();
    let difference: Vec<_> = published.symmetric_difference(&documented).collect();
    assert!(difference.is_empty(), "published or documented only: {difference:?}\n{text}");

    assert!(text.contains(r#"vltava_request_duration_seconds_count{api="Metadata"} 1"#), "{text}");
    assert!(text.contains("vltava_active_controller 1\n"), "{text}");
    drop(view);
    node.stop().await;
}

fn needs_procfs(name: &str) -> bool {
    name.starts_with("process_") || name.contains("_linux_disk_")
}

/// The name as it is written in queries: counters end in `_total`.
fn series_name(description: &str) -> String {
    match description.split_once(' ') {
        Some((name, "counter")) => format!("{name}_total"),
        Some((name, "info")) => format!("{name}_info"),
        Some((name, _)) => name.to_owned(),
        None => description.to_owned(),
    }
}
