"""Types the commands of the pages on production and on later tasks, for hosts whose systemd runs the real unit.

Needs Prometheus, and what `harness.systemd_hosts` needs. Each host's journal is left in the test's directory.
"""

import json
import operator
import os
import re
import shutil
import ssl
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness.links import CLIENTS
from harness.processes import wait_for
from harness.systemd_hosts import systemd_hosts

PAGES = Path(__file__).resolve().parents[2] / "docs/operate"
#: The page on production, the sample and the unit of release 0.1.5.
RELEASED = Path(__file__).with_name("d3f33d2-production.tar.gz")
NAMES = {1: "a.example.com", 2: "b.example.com", 3: "c.example.com", 4: "d.example.com", CLIENTS: "laptop"}
HAND_MADE = "A cluster with hand-made certificates"
ADMIN = "vltava-setup/admin.properties"
BILLING = "vltava-setup/clients/billing/client.properties"

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def blocks_by_heading(page):
    sections = (section.split("\n", 1) for section in re.split(r"^## ", page, flags=re.M)[1:])
    return {heading: re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S) for heading, text in sections}


class Site:
    """The operator's laptop, and four hosts, of which `running` have a node."""

    def __init__(self, world, hosts):
        self.home = world / "laptop/home/alice"
        self.laptop = hosts[CLIENTS]
        self.hosts = hosts
        self.running = []
        self.untyped = blocks_by_heading((PAGES / "production.md").read_text())
        self.untyped |= blocks_by_heading((PAGES / "production-tasks.md").read_text())

    def type(self, heading):
        """Types the section's next block."""
        self.laptop.run(self.untyped[heading].pop(0))

    def type_and_reload(self, heading):
        """Also waits until the running nodes use the certificates that the block sends."""
        def reloads(node):
            return self.hosts[node].run("journalctl -u vltava", as_root=True).count("reloaded the TLS certificates")

        def have_ended():
            """Each listener reads the files once a second, and logs its own reload."""
            counts.append([reloads(node) for node in self.running])
            return counts[-1] == counts[-2] and all(map(operator.gt, counts[-1], counts[0]))

        counts = [[reloads(node) for node in self.running]]
        self.type(heading)
        wait_for("the reloads", have_ended, interval=1.5)

    def wait_ready(self, *nodes):
        def is_ready(node):
            return self.hosts[node].run("vltava health --ready", code=None) == "ready\n"

        wait_for(f"the nodes {nodes}", lambda: all(map(is_ready, nodes)), 120, 0.5)
        self.running = sorted({*self.running, *nodes})

    def restart(self, *nodes):
        """The rolling restart of docs/operate/operations.md."""
        for node in nodes:
            wait_for("a safe stop", lambda: self.succeeds(f"vltava brokers can-stop {node}"), 120, 1)  # noqa: B023
            self.hosts[node].run("systemctl restart vltava", as_root=True)
            self.wait_ready(node)

    def succeeds(self, command):
        return self.laptop.run(f"if {command} >&2; then echo yes; fi") == "yes\n"

    def process_ids(self):
        return [self.hosts[node].run("systemctl show --property MainPID vltava", as_root=True) for node in (1, 2, 3)]

    def certificates(self):
        return {ssl.get_server_certificate((self.hosts[node].address, 9092), timeout=30) for node in self.running}

    def findings(self):
        return json.loads(self.laptop.run("vltava doctor --production --timeout 60 -o json", code=None))

    def failed_checks(self):
        rows = self.findings()
        # The others depend on the machine that runs the test.
        checks = {"replication", "racks", "security", "backups"}
        passed = {row["check"] for row in rows if row["severity"] == "ok"}
        failed = {row["check"] for row in rows if row["severity"] in ("warning", "critical")}
        return (checks - passed) | (failed & {"certificates", "tiered-storage"})

    def values(self, topic):
        return self.laptop.run(f"vltava consume {topic} --from beginning --values").split()

    @contextmanager
    def load(self, *clients):
        """Each record comes from a new process, which has the default 10 seconds to connect, log in and write."""
        stopping = threading.Event()
        before = self.values("orders")
        written = []

        def write():
            while not stopping.wait(0.2):
                number = len(before) + len(written)
                client = clients[len(written) % len(clients)]
                command = f"release/bin/vltava produce orders {number} --key {number} --command-config {client}"
                done = self.laptop.execute(command)
                assert done.returncode == 0, f"an outage for {client}: {done.stderr}"
                written.append(str(number))

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield
                enough = len(written) + 6
                wait_for("more records", lambda: writer.done() or len(written) >= enough, 120)
            finally:
                stopping.set()
                writer.result()
        assert sorted(self.values("orders")) == sorted(before + written)


@pytest.fixture
def site(tmp_path):
    with systemd_hosts(tmp_path, NAMES) as hosts:
        site = Site(tmp_path, hosts)
        shutil.copy(os.environ["VLTAVA_TARBALL"], site.home)
        yield site


def test_three_empty_hosts_become_a_cluster_and_go_through_the_later_tasks(site):
    set_up(site)
    monitor(site)
    process_ids = site.process_ids()
    with site.load(ADMIN):
        add_a_host(site, "Add a host")
    issue_a_clients_certificate(site)
    with site.load(ADMIN, BILLING):
        renew_the_certificates(site)
        replace_the_authority(site)
    rotate_the_password(site)
    recover_the_password(site)
    assert site.process_ids() == process_ids, "no task so far needs a restart"
    back_up(site)
    remove_a_host(site)
    replace_the_lost_directory(site)
    assert [heading for heading, blocks in site.untyped.items() if blocks] == [HAND_MADE]


def test_a_cluster_from_the_released_page_gets_a_fourth_broker_and_a_new_authority(site):
    set_up_as_released(site)
    authority = (site.home / "ca.key").read_bytes()
    # An application that keeps the released page's settings.
    with site.load("admin.properties"):
        site.type("Start the nodes")
        site.type(HAND_MADE)
        site.restart(1, 2, 3)
        site.type_and_reload(HAND_MADE)
        site.restart(1, 2, 3)
        add_a_host(site, HAND_MADE)
    assert site.untyped[HAND_MADE] == []
    assert (site.home / "ca.key").read_bytes() == authority
    with site.load(ADMIN):
        for _ in range(3):
            site.type_and_reload("Replace the authority")
    recover_the_password(site)
    assert site.failed_checks() == {"backups"}


def set_up(site):
    site.type("Certificates and settings")
    site.type("Start the nodes")
    site.type("Start the nodes")
    site.wait_ready(1, 2, 3)
    site.type("Topics and users")
    assert site.failed_checks() == {"backups"}

    as_shop = "--command-config shop.properties"
    site.laptop.run('sed "s|\\"admin\\"|\\"shop\\"|; s|$(cat vltava-setup/admin.password)|$(cat shop.password)|"'
                    f" {ADMIN} > shop.properties")
    assert site.laptop.run(f"vltava consume orders --from beginning --values -n 1 --group shop {as_shop}") == "hello\n"
    site.laptop.run(f"vltava topics create other {as_shop}", code=1)
    assert "<html" in site.laptop.run("curl -fsS --cacert vltava-setup/ca.pem https://b.example.com:9645/")
    for path in ("/var/lib/vltava", "/etc/vltava/node.pem", "/etc/vltava/admin.password"):
        site.hosts[1].run(f"test -e {path} && test ! -r {path}")


def set_up_as_released(site):
    with tarfile.open(RELEASED) as archive:
        released = {Path(file.name).name: archive.extractfile(file).read() for file in archive if file.isfile()}
    page = blocks_by_heading(released["production.md"].decode())
    unpack, issue = page["Certificates and settings"]
    site.laptop.run(unpack)
    (site.home / "release/config/cluster.properties").write_bytes(released["cluster.properties"])
    (site.home / "release/deploy/systemd/vltava.service").write_bytes(released["vltava.service"])
    site.laptop.run(issue)
    for node in (1, 2, 3):
        site.hosts[node].run(*page["Start the nodes"], as_root=True)
    site.wait_ready(1, 2, 3)
    site.laptop.run(*page["Topics and users"])
    site.laptop.run("echo bootstrap.servers=$HOST_1:9092,$HOST_2:9092,$HOST_3:9092 >> admin.properties")


def monitor(site):
    def prometheus(path):
        return json.loads(site.laptop.run(f"curl -sf localhost:9090/api/v1/{path}", code=None) or "{}").get("data", {})

    site.type("Monitoring")
    site.laptop.run("prometheus --config.file=prometheus.yml --storage.tsdb.path=metrics "
                    "--web.listen-address=127.0.0.1:9090 > prometheus.log 2>&1 &")
    wait_for("three targets", lambda: [it["health"] for it in prometheus("targets").get("activeTargets", [])]
             == ["up"] * 3, 120, 1)
    assert prometheus("rules")["groups"]
    wait_for("the series of a topic", lambda: "orders" in prometheus("label/topic/values"), 120, 1)
    assert "orders" not in site.laptop.run("curl -fsS http://a.example.com:9644/metrics")


def add_a_host(site, heading):
    process_ids = site.process_ids()
    site.type(heading)
    site.wait_ready(4)
    site.laptop.run("vltava brokers rebalance --timeout 60")
    site.hosts[4].run("ls -d /var/lib/vltava/orders-*", as_root=True)
    assert site.process_ids() == process_ids


def issue_a_clients_certificate(site):
    site.type("Issue a client's certificate")
    assert "paid" in site.values("orders")
    site.laptop.run(f"vltava topics create other --command-config {BILLING}", code=1)


def renew_the_certificates(site):
    before = site.certificates()
    site.type_and_reload("Renew the certificates")
    wait_for("new certificates", lambda: before.isdisjoint(site.certificates()))


def replace_the_authority(site):
    site.laptop.run("cp vltava-setup/ca.pem vltava-setup/clients/billing/client.pem .")
    with_old_certificate = "vltava topics list --command-config old-billing.properties"
    site.laptop.run(f"(cat {BILLING}; echo ssl.keystore.location=client.pem) > old-billing.properties")
    site.laptop.run(with_old_certificate)
    for _ in range(3):
        site.type_and_reload("Replace the authority")
    for node in site.running:
        console = f"curl -fsS https://{NAMES[node]}:9645/livez --cacert"
        assert site.succeeds(f"{console} vltava-setup/ca.pem")
        assert not site.succeeds(f"{console} ca.pem")
    assert not site.succeeds(with_old_certificate)


def rotate_the_password(site):
    site.laptop.run(f"cp {ADMIN} old.properties")
    site.type("Rotate the administrator's password")
    wait_for("the new password", lambda: site.succeeds("vltava users list"))
    wait_for("the old password's end", lambda: not site.succeeds("vltava users list --command-config old.properties"))


def recover_the_password(site):
    site.laptop.run("echo forgotten | vltava users set admin; rm vltava-setup/admin.password")
    wait_for("the lockout", lambda: not site.succeeds("vltava users list"))
    site.type("Recover a lost password")
    wait_for("the new password", lambda: site.succeeds("vltava users list"))


def remove_a_host(site):
    site.laptop.run("vltava brokers drain 4 --timeout 120")
    site.hosts[4].run("systemctl stop vltava", as_root=True)
    site.running.remove(4)
    site.type("Remove a host")
    assert site.laptop.run("ls vltava-setup/hosts").split() == [NAMES[node] for node in site.running]


def replace_the_lost_directory(site):
    before = sorted(site.values("orders"))
    site.laptop.run("mv vltava-setup lost")
    site.laptop.run("vltava init a.example.com=zone-a b.example.com=zone-b c.example.com=zone-c")
    site.laptop.run("grep remote lost/common.properties >> vltava-setup/common.properties; vltava init")
    said = site.laptop.run("sh send.sh 2>&1", code=1)
    assert said.count("another cluster") == 3 and "Failed: a.example.com b.example.com c.example.com" in said
    site.type("Replace a lost `vltava-setup`")
    site.wait_ready(1, 2, 3)
    site.laptop.run(*blocks_by_heading((PAGES / "production-tasks.md").read_text())["Recover a lost password"])
    wait_for("the new password", lambda: site.succeeds("vltava users list"))
    assert sorted(site.values("orders")) == before


def back_up(site):
    def wait_for_advice(text):
        wait_for(f"the advice {text}", lambda: text in json.dumps(site.findings()), 60, 1)

    heading = "Back up to a directory"
    site.type(heading)
    site.restart(1)
    wait_for_advice("add ReadWritePaths=/mnt/backup under [Service]")
    site.type(heading)
    site.laptop.run("ssh a.example.com sudo chown root /mnt/backup")
    site.restart(1)
    wait_for_advice("the directory must belong to the broker's user")
    site.laptop.run("ssh a.example.com sudo chown vltava /mnt/backup")
    with site.load(ADMIN, BILLING):
        site.restart(2, 3, 4)
    site.type(heading)
    wait_for("a backup point", lambda: not site.failed_checks(), 240, 3)
    site.laptop.run("vltava restore --topics orders --as orders-before --timeout 60")
    assert sorted(site.values("orders-before")) == sorted(site.values("orders"))
