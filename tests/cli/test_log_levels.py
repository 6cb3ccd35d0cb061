"""Log levels change while a broker runs."""

from harness.processes import Cluster, running, wait_for

from shell import Shell

AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
}


def test_a_logger_writes_from_its_change_until_it_is_unset_or_the_broker_restarts(tmp_path):
    with running(Cluster(tmp_path, 1, **AUTHORIZER)) as cluster:
        shell, broker = Shell(cluster.bootstrap), cluster.broker(1)

        def levels(*names):
            described = {row["config"]: row["value"] for row in shell.rows("configs describe broker-logger 1")}
            return [described[name] for name in names]

        def lines_of_creation(topic):
            """The audit event is the last line that the request causes."""
            start = len(broker.log_text())
            shell.create(topic, "1")
            wait_for("the audit event", lambda: f"create topic {topic}" in broker.log_text()[start:])
            lines = [line for line in broker.log_text()[start:].splitlines() if "CreateTopics" in line]
            return {target for target in ("requests", "authorizer") for line in lines if f"DEBUG {target}:" in line}

        assert lines_of_creation("quiet") == set()
        shell.run("configs set broker-logger 1 kafka.request.logger=DEBUG kafka.authorizer.logger=DEBUG")
        assert lines_of_creation("loud") == {"requests", "authorizer"}
        shell.run("configs unset broker-logger 1 kafka.request.logger")
        shell.run("configs set broker-logger 1 root=ERROR kafka.authorizer.logger=FATAL vltava.quorum=DEBUG")
        assert lines_of_creation("audited") == set()
        names = "root", "kafka", "kafka.controller", "kafka.request.logger", "openraft"
        assert levels(*names) == ["ERROR", "ERROR", "DEBUG", "WARN", "WARN"]
        assert "does not exist" in shell.run("configs set broker-logger 1 root=INFO frob=INFO", code=1).stderr
        assert levels("root") == ["ERROR"]
        cluster.stop()
        cluster.start()
        assert levels(*names) == ["INFO", "INFO", "INFO", "WARN", "WARN"]
