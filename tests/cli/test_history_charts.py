"""`vltava history` draws what the nodes remember, and says what it leaves out."""

import json
import re
from functools import partial

import pytest
from harness.commands import run_vltava, vltava
from harness.processes import Cluster, running, wait_for
from harness.topics import create_topic, produce


@pytest.mark.parametrize(("arguments", "code", "message"), [
    (["--since", "1h", "--until", "2h"], 1, "--until is before --since"),
    (["--since", "2999-01-01"], 1, "--since is in the future"),
    (["--topic", "orders", "--clients"], 2, "cannot be used with"),
])
def test_a_wrong_question_is_refused(arguments, code, message):
    assert message in run_vltava("history", *arguments, "--bootstrap-server", "127.0.0.1:1", code=code).stderr


@pytest.mark.long
def test_each_view_names_its_subjects_with_times_and_units(tmp_path):
    with running(Cluster(tmp_path, 1)) as cluster:
        for topic in ("orders", "other"):
            create_topic(cluster, topic)
            vltava(cluster, "groups", "reset", f"of-{topic}", "--topic", topic, "--to", "earliest", "--execute")

        def shows(view, pattern):
            for topic in ("orders", "other"):
                produce(cluster, topic, [{"value": b"x" * 1000}] * 10, client_id="shop")
            return re.search(pattern, vltava(cluster, "history", *view))

        for view, pattern in [
            ([], r"█.*iB/s .* topic orders"), (["--broker", "1"], r"Requests\n.*█.*/s  node 1"),
            (["--topic", "orders"], "topic orders, partition 0"), (["--clients"], 'client "shop" at 127.0.0.1'),
            (["--group", "of-orders"], r'(?s)█[^\n]* group of-orders, topic orders.*topic orders, client "shop"'),
            (["--limit", "1"], "and 1 more, up to"), ([], r"(?s)10s in a column.*\|\d\d:\d\d:\d0"),
        ]:
            wait_for(f"{pattern} in {view}", partial(shows, view, pattern), 90, 1)
        assert "other" not in vltava(cluster, "history", "--group", "of-orders")

        rows = json.loads(vltava(cluster, "history", "--topic", "orders", "--since", "5m", "--output", "json"))
        [written] = [row for row in rows if row["metric"] == "topic.records_in"]
        assert (written["subject"], written["unit"], written["step_ms"]) == ({"topic": "orders"}, "records/s", 10_000)
        assert written["values"][0] is None and any(written["values"])
        absent = run_vltava("history", "--topic", "absent", "--bootstrap-server", cluster.bootstrap)
        assert not absent.stdout and "Nothing that matches" in absent.stderr
