"""On a slow disk, a second journal commit runs beside the first, in the journal's other file."""


from harness.history import RunningProducer, check, read_all
from harness.processes import Cluster, wait_for
from harness.slow_disk import SlowDisks, has_commits_in_both_journal_files
from harness.topics import create_topic

PARTITIONS = 2


def test_overlapping_commits_survive_a_kill(tmp_path, request):
    cluster = Cluster(tmp_path / "cluster", 1)
    request.addfinalizer(cluster.destroy)
    disks, broker = SlowDisks(tmp_path, cluster.brokers), cluster.broker(1)
    disks.delay(1, 4)
    cluster.start()
    create_topic(cluster, "events", PARTITIONS, 1)
    producer = RunningProducer(cluster.bootstrap, "events", per_second=500, log_level=0, **{"linger.ms": 0}).start()
    request.addfinalizer(producer.stopping.set)
    wait_for("early commits", lambda: len(producer.acknowledged) > 500 and has_commits_in_both_journal_files(broker))
    broker.kill()
    disks.delay(1, 0)
    cluster.start()
    producer.stop()
    check(producer, read_all(cluster.bootstrap, "events", PARTITIONS), [])
    assert not list(broker.data.rglob("*-stray"))
