"""The Connect worker against `vltava cluster --secure`."""

import pytest

from test_cluster_secure import secure_cluster

from harness.connect import TIMEOUT, Worker
from harness.processes import wait_for


@pytest.mark.long
def test_the_file_pipeline_uses_the_workers_tls_and_login(tmp_path):
    source, sink = tmp_path / "in", tmp_path / "out"
    source.write_text("foo\nbar\n")
    with secure_cluster(tmp_path) as bootstrap:
        lines = (tmp_path / "vltava-cluster/client.properties").read_text().splitlines()
        login = dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))
        # Exactly-once adds the admin client and the reader of the offset topic to the producer and the consumer.
        worker = Worker(tmp_path / "worker", bootstrap, login | {"exactly.once.source.support": "enabled"})
        reader = {"connector.class": "FileStreamSink", "topics": "lines"}
        wrong = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="admin" password="wrong";'
        try:
            worker.start(
                {"name": "source", "connector.class": "FileStreamSource", "file": source, "topic": "lines"},
                reader | {"name": "sink", "file": sink},
                reader | {"name": "refused", "file": tmp_path / "no", "consumer.override.sasl.jaas.config": wrong},
            )
            wait_for("the copy", lambda: sink.read_text() == "foo\nbar\n", TIMEOUT)
            assert "authentication" in worker.wait_for_failure("refused")["trace"].lower()
            assert (tmp_path / "no").read_text() == ""
        finally:
            worker.kill()
            print(worker.log_text())
