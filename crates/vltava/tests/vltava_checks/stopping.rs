//! The order of a node's shutdown must not disrupt the other nodes.
#![allow(clippy::disallowed_methods, reason = "a test on the real machine")]

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::time::sleep;
use vltava_broker::config::BrokerConfig;
use vltava_node::{Node, NodeView, metrics};

/// Without a controller listener, other nodes reach this one on its client port.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_transfers_leadership_before_it_closes_its_port() {
    // A node installs its peer credentials for the whole process.
    if !vltava_testing::is_alone() {
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
    let ports = sockets.map(|socket| socket.local_addr().expect("bound").port());
    let voters: Vec<String> = (1..).zip(ports).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
    let starting = (1..).zip(ports).map(|(id, port)| {
        let properties = [
            ("node.id", id.to_string()),
            ("listeners", format!("PLAINTEXT://127.0.0.1:{port}")),
            ("controller.quorum.voters", voters.join(",")),
            ("log.dirs", directory.path().join(id.to_string()).display().to_string()),
            // There are no partitions, and in the end all stop at once.
            ("controlled.shutdown.enable", "false".to_owned()),
        ];
        let properties: BTreeMap<_, _> = properties.map(|(name, value)| (name.to_owned(), value)).into();
        Node::start(BrokerConfig::from_properties(&properties, "localhost").expect("valid settings").config)
    });
    let started = join_all(starting).await;
    let mut nodes: Vec<Node> = started.into_iter().map(|node| node.expect("the node starts")).collect();
    let give_up = Instant::now() + Duration::from_secs(30);
    while !nodes.iter().all(|node| node.view().readiness().is_ok()) {
        assert!(Instant::now() < give_up, "the nodes are not ready");
        sleep(Duration::from_millis(20)).await;
    }

    let controller = nodes.iter().position(|node| is_controller(&node.view())).expect("one of them leads");
    let port = ports[controller];
    let stopping = nodes.remove(controller);
    let others: Vec<NodeView> = nodes.iter().map(Node::view).collect();
    let closing = async {
        while TcpStream::connect(("127.0.0.1", port)).is_ok() {
            sleep(Duration::from_millis(1)).await;
        }
        others.iter().any(is_controller)
    };
    let ((), has_successor) = tokio::join!(stopping.stop(), closing);
    assert!(has_successor, "the port was closed first");
    drop(others);
    join_all(nodes.into_iter().map(Node::stop)).await;
}

fn is_controller(view: &NodeView) -> bool {
    metrics::encode(Some(view)).contains("vltava_active_controller 1\n")
}
