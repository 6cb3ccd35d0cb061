//! A cluster is lost at any moment. Another one restores its topic from the bucket, under the same faults.

use std::rc::Rc;

use tokio::join;
use tokio::time::{sleep, timeout};
use vltava_admin::tiering::restore::{Options, PartitionReport, RestoreAdmin, State};
use vltava_testing::alone;
use vltava_types::Offset;

use crate::tiering::clients::{Writer, admin, create, delete_records, eventually, reassign};
use crate::tiering::scenarios::{audit, random_faults, workload};
use crate::tiering::{SECOND, World, for_each_seed, run, up_to};

#[test]
fn a_restore_returns_every_uploaded_record() {
    alone(|| {
        for_each_seed(|seed| {
            let lost = Rc::default();
            run(seed, &lost, async move |world| {
                create(world, "t", &[]).await;
                Writer::new(world, "t").await.write().await;
                eventually("a record is uploaded", async || world.ledger("t").uploaded_end > Offset(0)).await;
                let deletions = async {
                    if seed % 2 == 1 {
                        delete_records(world, "t").await;
                    }
                };
                let life = async { join!(random_faults(world), workload(world, "t"), reassign(world, "t"), deletions) };
                timeout(10 * SECOND + up_to(30 * SECOND), life).await.expect_err("it is interrupted");
            });
            let source = lost.bucket.lock().objects.clone();
            let world = Rc::new(World { ledgers: lost.ledgers.take().into(), ..World::default() });
            world.bucket.lock().objects = source.clone();
            run(!seed, &world, async |world| {
                join!(random_faults(world), async {
                    restore(world).await;
                    Writer::new(world, "t").await.write().await;
                    workload(world, "t").await;
                });
                audit(world, &["t"]).await;
            });
            let objects = &world.bucket.lock().objects;
            assert!(source.iter().all(|(key, bytes)| objects.get(key) == Some(bytes)), "the source has changed");
        });
    });
}

async fn restore(world: &World) {
    let uploaded_end = world.ledger("t").uploaded_end;
    let report = loop {
        sleep(2 * SECOND).await;
        if let Some(report) = attempt(world).await.filter(|report| report.state == State::Finished) {
            break report;
        }
    };
    let mut ledger = world.ledger("t");
    let end = Offset(report.end_offset);
    let is_expected = |(start, end): &(i64, i64)| ledger.deletable_end.0.max(*start) >= uploaded_end.0.min(*end);
    let mut lost = report.missing.iter().copied().chain([(0, report.start_offset), (end.0, i64::MAX)]);
    assert!(lost.all(|range| is_expected(&range)), "uploaded records are not restored: {report:?}");
    world.count("skipped ranges", report.missing.len());
    ledger.records.retain(|offset, _| *offset < end);
    // The bucket learns of a deletion later than the client does.
    (ledger.deletable_end, ledger.deleted_end) = (ledger.deletable_end.min(end), Offset(report.start_offset));
}

/// Runs the command again. The operator skips damaged objects only once the store is healthy.
async fn attempt(world: &World) -> Option<PartitionReport> {
    let mut admin = RestoreAdmin::new(admin().await);
    let source = admin.sources().await.ok()?.remove(0);
    admin.begin(&source, "t", Options { skips_damaged: world.is_over.get(), ..Options::default() }).await.ok()?;
    admin.progress(&["t".to_owned()]).await.ok()?.pop()
}
