//! A cluster starts from a backup of its disks and forks, and then from a backup that was taken while it moved its segments.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tokio::join;
use tokio::time::{sleep, timeout};
use vltava_admin::tiering;
use vltava_broker::remote::layout;
use vltava_host::fs::{self, File};
use vltava_sim::Cluster;
use vltava_testing::alone;

use crate::tiering::bucket::MAX_DELAY;
use crate::tiering::clients::{admin, create, delete_records, eventually};
use crate::tiering::ledger::Ledger;
use crate::tiering::scenarios::{audit, random_faults, workload};
use crate::tiering::{BROKERS, SECOND, World, for_each_seed, run, up_to};

#[test]
fn a_cluster_from_a_backup_leaves_the_old_directory_unchanged() {
    alone(|| {
        // A merge after the backup would delete objects that the backup lists, because the grace period is short.
        let properties = || vec![("vltava.remote.storage.merge.interval.ms", "0")];
        let scenario = async |world: &World| {
            create(world, "t", &[]).await;
            let _ = timeout(15 * SECOND, workload(world, "t")).await;
            for _ in 0..2 {
                world.has_store_faults.set(true);
                let backup = async {
                    sleep(4 * SECOND + up_to(6 * SECOND)).await;
                    world.count("backups during a move", world.image().remote.former_stores.len());
                    Backup::take(world)
                };
                let (backup, _) = join!(backup, timeout(15 * SECOND, workload(world, "t")));
                world.has_store_faults.set(false);
                world.bucket.lock().faults.clear();
                sleep(3 * MAX_DELAY).await;
                world.backup.set(Some(backup));
                sleep(SECOND / 10).await;
                fork().await;
            }
            join!(random_faults(world), workload(world, "t"), delete_records(world, "t"));
            eventually("the move ends", async || world.image().remote.former_stores.is_empty()).await;
            audit(world, &["t"]).await;
        };
        for_each_seed(|seed| run(seed, &Rc::new(World { properties: properties(), ..World::default() }), scenario));
    });
}

/// The operator waits for the alert.
async fn fork() {
    eventually("the cluster stops", async || {
        tiering::status(admin().await, None).await.is_ok_and(|all| all.iter().any(|status| status.is_second_writer))
    })
    .await;
    eventually("the cluster forks", async || tiering::fork(admin().await).await.is_ok()).await;
}

/// All disks at one instant.
pub struct Backup {
    /// A directory has no content.
    files: BTreeMap<PathBuf, Option<Vec<u8>>>,
    ledgers: BTreeMap<String, Ledger>,
}

impl Backup {
    fn take(world: &World) -> Self {
        let mut backup = Self { files: BTreeMap::new(), ledgers: world.ledgers.borrow().clone() };
        BROKERS.into_iter().for_each(|broker| backup.add(Path::new(&format!("/broker-{broker}"))));
        backup
    }

    fn add(&mut self, directory: &Path) {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let content = fs::metadata(&path).unwrap().is_file().then(|| fs::read(&path).unwrap());
            if content.is_none() {
                self.add(&path);
            }
            self.files.insert(path, content);
        }
    }

    /// Stops the cluster and replaces its disks. The nemesis starts it again.
    pub fn restore(self, cluster: &mut Cluster, world: &World) {
        for broker in BROKERS {
            cluster.crash(broker);
            cluster.disk(broker, 0).wipe();
            cluster.disk(broker, 0).restore_power();
        }
        for (path, content) in self.files {
            match content {
                Some(bytes) => File::create(&path).and_then(|mut file| file.write_all(&bytes).and(file.sync_all())),
                None => fs::create_dir_all(&path),
            }
            .unwrap();
            fs::sync_dir(path.parent().unwrap()).unwrap();
        }
        world.ledgers.replace(self.ledgers);
        let directory = layout::topics_directory(world.image.take().remote.store_id.unwrap());
        world.bucket.lock().read_only.push(directory);
    }
}
