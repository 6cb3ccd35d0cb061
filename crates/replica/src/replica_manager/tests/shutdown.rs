//! A shutdown that begins while logs are being created or deleted.

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use vltava_host::{fs, task};
use vltava_types::{PartitionIndex, TopicPartition};

use super::cluster::{Cluster, partition_of, until};
use crate::replica_manager::ReplicaManager;

/// Time for a shutdown to overtake the blocked work. A correct shutdown waits, however long this is.
const HEAD_START: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_deletes_the_logs_of_a_deletion_in_progress() {
    let cluster = Cluster::start(1, &[]).await;
    let topic_id = cluster.create_topic("t", &[&[1][..]; 20], &[]);
    let manager = &cluster.broker(1).manager;
    until("all replicas are hosted", || manager.partitions().len() == 20).await;
    let partition = cluster.leader(TopicPartition { topic_id, partition: PartitionIndex(10) }).await;
    let lock = hold(move |wait| partition.with_log(|_, _| wait()).expect("the replica has a log")).await;

    cluster.delete_topic(topic_id);
    until("the deletion has begun", || manager.partitions().is_empty()).await;
    shut_down_and_release(manager, lock).await;
    assert_eq!(undeleted_logs(manager.log_dirs.disks()[0].log_dir.path()), [""; 0]);
}

/// Otherwise the clean-shutdown marker would cover a log that is still open.
#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_closes_the_log_of_a_creation_in_progress() {
    let cluster = Cluster::start(1, &[]).await;
    let manager = &cluster.broker(1).manager;
    let opener = Arc::clone(manager.jobs.applier.opener());
    let lock = hold(move |wait| opener.block_creations(wait)).await;

    let id = partition_of(cluster.create_topic("t", &[&[1]], &[]));
    until("the creation has begun", || manager.assigned_images().borrow().topic(id.topic_id).is_some()).await;
    shut_down_and_release(manager, lock).await;
    let partition = manager.partition(id).expect("the creation ended before the shutdown");
    assert!(partition.take_log().is_none(), "the log is still open");
}

/// Runs `lock_and` on another thread. It takes a lock and calls its argument, which returns when the sender is dropped.
pub(super) async fn hold(lock_and: impl FnOnce(Box<dyn FnOnce()>) + Send + 'static) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let (locked, is_locked) = oneshot::channel();
    task::spawn(task::blocking(move || {
        lock_and(Box::new(move || {
            locked.send(()).expect("the test waits");
            released.recv().expect_err("nothing is sent");
        }));
    }));
    is_locked.await.expect("the lock is taken");
    release
}

async fn shut_down_and_release(manager: &Arc<ReplicaManager>, lock: mpsc::Sender<()>) {
    let mut shutdown = Box::pin(manager.shut_down());
    assert!(timeout(HEAD_START, &mut shutdown).await.is_err(), "the shutdown overtook the work in progress");
    drop(lock);
    assert!(shutdown.await, "the shutdown is clean");
}

fn undeleted_logs(log_dir: &Path) -> Vec<String> {
    let names = fs::read_dir(log_dir).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let names = names.map(|name| name.to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("t-") && !name.ends_with("-delete")).collect()
}
