use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use tokio::io::AsyncReadExt as _;
use vltava_host::net::{self, FileSink};
use vltava_host::task;
use vltava_protocol::batch::BatchBuilder;
use vltava_storage::{FileRegion, Log, LogConfig, LogOptions, ReadLimits, WarmRead};
use vltava_types::{LeaderEpoch, Offset, TimestampMs, TopicId};

use super::{response_queue, write_responses};
use crate::api::{Answer, Piece};

const RECORD_BYTES: usize = 300_000;

/// A log of `count` batches with one large record each, the file region of the whole log, and its bytes.
fn log(directory: &Path, count: i64) -> (Log, FileRegion, Vec<u8>) {
    let topic_id = TopicId::from_random([1; 16]);
    let mut log = Log::create(&directory.join("t-0"), topic_id, Arc::new(LogConfig::default()), LogOptions::default())
        .expect("created");
    let mut bytes = Vec::new();
    for offset in 0..count {
        let mut builder = BatchBuilder::new().base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
        builder.append(TimestampMs(1), None, Some(&vec![offset as u8; RECORD_BYTES]), &[]);
        let batch = builder.build();
        log.append_as_leader(&batch).expect("appended");
        bytes.extend_from_slice(&batch);
    }
    let limits = ReadLimits { max_bytes: usize::MAX >> 1, end_offset: Offset(count), at_least_one_batch: true };
    match log.reader().read_warm(Offset(0), limits, 1, usize::MAX) {
        Ok(WarmRead::Region(region)) => (log, region, bytes),
        other => panic!("expected a file region, got {other:?}"),
    }
}

fn responses(region: FileRegion) -> Vec<Answer> {
    let bytes = |text: &'static str| Piece::Bytes(Bytes::from_static(text.as_bytes()));
    vec![
        Answer::Frame(Bytes::from_static(b"first ")),
        Answer::Pieces(vec![bytes("head "), Piece::File(region), bytes(" tail "), bytes("")]),
        Answer::Later(Box::pin(async { Ok(Bytes::from_static(b"later ")) })),
        Answer::Frame(Bytes::from_static(b"last")),
    ]
}

/// Writes answers, and returns what the other side reads.
async fn exchange(
    responses: Vec<Answer>,
    to: impl FileSink + 'static,
    mut from: impl tokio::io::AsyncRead + Unpin,
) -> Vec<u8> {
    let (queue, queued) = response_queue(10);
    let writer = task::spawn(write_responses(queued, to, None));
    let sent = task::spawn(async move {
        for answer in responses {
            queue.send(answer).await;
        }
        queue
    });
    let mut read = Vec::new();
    let queue = sent.await.expect("nothing panicked");
    let unread = queue.backlog.bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert!(unread > 0, "file regions count towards the backlog");
    let finished = task::spawn(async move {
        queue.wait_until_below(0).await;
        let has_unwritten = queue.has_unwritten();
        drop(queue);
        has_unwritten
    });
    let writer = async {
        writer.await.expect("nothing panicked").expect("nothing was refused");
    };
    let reading = async { from.read_to_end(&mut read).await.map(drop) };
    let (_, outcome) = tokio::join!(writer, reading);
    outcome.expect("the connection ends in order");
    // This wait never completes if the connection ended before everything was written.
    if finished.is_finished() {
        assert!(!finished.await.expect("nothing panicked"));
    }
    read
}

async fn pair() -> (net::OwnedWriteHalf, net::TcpStream) {
    let listener = net::bind("127.0.0.1", 0).await.expect("bound");
    let port = listener.local_addr().expect("bound").port();
    let client = net::connect("127.0.0.1", port).await.expect("connected");
    let (server, _) = listener.accept().await.expect("accepted");
    (server.into_split().1, client)
}

fn expected(records: &[u8]) -> Vec<u8> {
    [b"first head ", records, b" tail later last"].concat()
}

#[tokio::test]
async fn file_regions_are_sent_in_order_by_sendfile_or_copy() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (_log, region, records) = log(directory.path(), 20);
    let (to, from) = pair().await;
    assert!(exchange(responses(region.clone()), to, from).await == expected(&records));
    let (to, from) = tokio::io::duplex(5000);
    assert!(exchange(responses(region), to, from).await == expected(&records));
}

#[tokio::test]
async fn an_almost_written_buffer_delays_the_next_request() {
    let (to, mut from) = tokio::io::duplex(10);
    let (queue, queued) = response_queue(10);
    let _writer = task::spawn(write_responses(queued, to, None));
    queue.send(Answer::Frame(Bytes::from(vec![0; 1000]))).await;
    from.read_exact(&mut [0; 950]).await.expect("the response has started");
    assert!(queue.wait_until_below(100).now_or_never().is_none());
    from.read_exact(&mut [0; 50]).await.expect("the response is complete");
    queue.wait_until_below(100).await;
}

#[tokio::test]
async fn truncating_a_log_during_a_send_closes_the_connection() {
    for truncate_to in [0, 10, 19] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (mut log, region, records) = log(directory.path(), 20);
        let (to, mut from) = pair().await;
        let (queue, queued) = response_queue(10);
        let writer = task::spawn(write_responses(queued, to, None));
        for answer in responses(region) {
            queue.send(answer).await;
        }
        // Far more remains than the kernel buffers for a connection.
        let mut read = vec![0; 50_000];
        from.read_exact(&mut read).await.expect("the response has started");
        log.truncate_to(Offset(truncate_to)).expect("truncated");
        let whole = expected(&records);
        assert!(whole.starts_with(&read));
        let _ = from.read_to_end(&mut read).await;
        // The kernel sends already queued pages with their current contents. The client discards the incomplete
        // response.
        assert!(read.len() < whole.len(), "truncated to {truncate_to}");
        writer.await.expect("nothing panicked").expect("nothing was refused");
        queue.closed().await;
    }
}
