"""Java's and RE2's syntax in the tools. `RandomMatches.java` checks the translation."""

import subprocess

from confluent_kafka.admin import AdminClient, NewTopic

from harness.processes import Cluster, binary


def test_topic_filters_and_subscription_patterns(tmp_path, nodes):
    cluster = Cluster(tmp_path, 1)
    nodes += cluster.nodes
    cluster.start()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(name, 1) for name in ("a.b-c", "aa", "test-a")]).values():
        created.result(60)

    def listed(pattern):
        command = [binary(), "kafka-topics", "--bootstrap-server", cluster.bootstrap, "--list", "--topic", pattern]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout.split()

    assert listed(r"a[\w-.]+") == ["a.b-c", "aa"]
    assert listed(r"^(?!test-|__).*") == ["a.b-c", "aa"]
    assert listed(r"(\p{Lower})\1|\Qa.b\E.*") == ["a.b-c", "aa"]

    # This uses the coordinator's check. RE2 has no look-around.
    for pattern, verdict in [(r"a[\w-.]+", "is valid"), ("(?!a).*", "is invalid")]:
        command = [binary(), "kafka-consumer-groups", "--validate-regex", pattern]
        assert verdict in subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
