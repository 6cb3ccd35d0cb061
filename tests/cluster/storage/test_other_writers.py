"""A broker syncs only its own files, so it does not wait until other programs' writes are on the disk."""

from harness import wire
from harness.processes import Cluster, running, wait_for
from harness.startup import command

PARTITIONS = 120


def test_creation_recovery_and_a_stop_do_not_sync_the_file_system(tmp_path):
    cluster, trace = Cluster(tmp_path, 1), tmp_path / "trace"
    broker = cluster.broker(1)
    # With -D, the broker remains this process's child.
    strace = ("strace", "-D", "-f", "--seccomp-bpf", "-A", "-o", str(trace), "-etrace=sync,syncfs,fdatasync")
    broker.home = broker.home._replace(enter=(*broker.home.enter, *strace))

    def is_appended(connection, index):
        error = wire.produce(connection, "wide", index, wire.record_batch([b"record"]))[0]
        # The metadata names the leader before it has created its logs.
        assert error in ("NONE", "NOT_LEADER_OR_FOLLOWER")
        return error == "NONE"

    def append_to_all():
        cluster.wait_in_sync("wide")
        with broker.connect() as connection:
            for index in range(PARTITIONS):
                wait_for(f"an append to wide-{index}", lambda index=index: is_appended(connection, index))

    with running(cluster):
        command(broker, "topics", "create", "wide", f"--partitions={PARTITIONS}")
        append_to_all()
        broker.kill()
        cluster.start()
        append_to_all()
        broker.stop()
    assert {call for call in ("sync", "syncfs", "fdatasync") if f" {call}(" in trace.read_text()} == {"fdatasync"}
