"""Types the commands of docs/operate/production.md on four machines, each with its own network, /etc and users.

Needs root and Prometheus. Only `scp` and `systemctl` are imitated. The latter runs the unit without its sandbox.
"""

import json
import os
import re
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness.links import CLIENTS, Links
from harness.processes import wait_for

PAGE = Path(__file__).resolve().parents[2] / "docs/operate/production.md"
NAMES = {1: "a.example.com", 2: "b.example.com", 3: "c.example.com", CLIENTS: "laptop"}
OPERATOR = 45678

#: /srv is the test's directory. The host's own files stay unchanged.
BOOT = """
mount -t tmpfs tmpfs /run
mkdir /run/etc /run/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work /etc
mount --bind "$1" /srv
for path in /home /usr/local/bin /var/lib /var/log; do mkdir -p "/srv/$2$path"; mount --bind "/srv/$2$path" $path; done
cp --remove-destination /srv/hosts /etc/hosts
: > /etc/resolv.conf
useradd --uid $3 --user-group --create-home alice
echo up
read -r _
"""

SCP = """#!/bin/sh
exec cp "$1" "$2" "/srv/${3%:*}/home/alice/${3#*:}"
"""

SYSTEMCTL = """#!/bin/sh -e
[ "$*" = "enable --now vltava" ]
setting() { sed -n "s/^$1=//p" /etc/systemd/system/vltava.service /etc/systemd/system/vltava.service.d/*; }
ulimit -n "$(setting LimitNOFILE)" || true
cd /
env -i $(setting Environment) setpriv --reuid $(setting User) --regid $(setting User) --clear-groups --no-new-privs \\
    $(setting ExecStart) < /dev/null >> /var/log/vltava.log 2>&1 &
echo $! > /run/vltava.pid
"""


class Host:
    """Its processes end with its first one, which is the init of a PID namespace."""

    def __init__(self, world: Path, name: str, network: tuple[str, ...], cleanup: ExitStack):
        unshare = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child"]
        holder = cleanup.enter_context(subprocess.Popen(
            [*network, *unshare, "sh", "-ec", BOOT, "boot", str(world), name, str(OPERATOR)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout and holder.stdout.readline() == b"up\n", "cannot create the namespaces"
        spaces = f"/proc/{holder.pid}/ns"
        self.enter = ["nsenter", f"--net={spaces}/net", f"--mount={spaces}/mnt", f"--pid={spaces}/pid_for_children"]

    def run(self, commands: str, as_root: bool = False, code: int | None = 0) -> str:
        """As in one terminal, exported variables last."""
        user = [] if as_root else ["setpriv", "--reuid=alice", "--regid=alice", "--clear-groups"]
        script = commands if as_root else f"touch .env; . ./.env; trap 'export -p > .env' EXIT\n{commands}"
        environment = {"HOME": "/home/alice", "PATH": "/srv/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        done = subprocess.run([*self.enter, *user, "bash", "-eo", "pipefail", "-c", f"cd\n{script}"], env=environment,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)
        assert code in (None, done.returncode), f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def wait_ready(self) -> None:
        wait_for("the node", lambda: self.run("vltava health --ready", code=None) == "ready\n", 120, 0.5)

    def stop(self) -> None:
        self.run("pid=$(cat /run/vltava.pid); kill $pid; while [ -e /proc/$pid/exe ]; do sleep 0.1; done", as_root=True)


@pytest.fixture
def machines(tmp_path):
    with Links([1, 2, 3]) as links, ExitStack() as cleanup:
        tmp_path.chmod(0o755)
        addresses = [f"{links.homes[node].host} {name}\n" for node, name in NAMES.items()]
        (tmp_path / "hosts").write_text("".join(["127.0.0.1 localhost\n", *addresses]))
        (tmp_path / "bin").mkdir()
        for name, script in {"scp": SCP, "systemctl": SYSTEMCTL}.items():
            (tmp_path / "bin" / name).write_text(script)
            (tmp_path / "bin" / name).chmod(0o755)
        (tmp_path / "store").mkdir()
        (tmp_path / "store").chmod(0o777)
        hosts = [Host(tmp_path, name, links.homes[node][1], cleanup) for node, name in NAMES.items()]
        shutil.copy(os.environ["VLTAVA_TARBALL"], tmp_path / "laptop/home/alice")
        yield hosts


@pytest.mark.long
@pytest.mark.timeout(900)
def test_three_empty_hosts_become_a_secured_and_monitored_cluster(machines):
    *hosts, laptop = machines
    for place, block in re.findall(r"^```sh\n(.*?)\n(.*?)^```", PAGE.read_text(), re.M | re.S):
        if place == "# On your machine":
            laptop.run(block)
            continue
        assert place == "# On each host, as root"
        for host in hosts:
            host.run(block, as_root=True)
        for host in hosts:
            host.wait_ready()

    as_shop = "-b a.example.com:9092 --command-config shop.properties"
    laptop.run('sed "s/\\"admin\\"/\\"shop\\"/; s/$(cat admin.password)/$(cat shop.password)/" admin.properties'
               f" > shop.properties; vltava produce orders world {as_shop}")
    laptop.run(f"vltava topics create other {as_shop}", code=1)
    assert "<html" in laptop.run("curl -fsS --cacert ca.pem https://b.example.com:9645/")

    def prometheus(path):
        return json.loads(laptop.run(f"curl -sf localhost:9090/api/v1/{path}", code=None) or "{}").get("data", {})

    laptop.run("prometheus --config.file=prometheus.yml --storage.tsdb.path=metrics "
               "--web.listen-address=127.0.0.1:9090 > prometheus.log 2>&1 &")
    wait_for("three targets", lambda: [it["health"] for it in prometheus("targets").get("activeTargets", [])]
             == ["up"] * 3, 120, 1)
    assert prometheus("rules")["groups"]

    def failed_checks():
        rows = json.loads(laptop.run("vltava doctor --production --timeout 60 -o json", code=None))
        passed = {row["check"] for row in rows if row["severity"] == "ok"}
        assert passed >= {"replication", "racks", "security"}, rows
        # The others depend on the machine that runs the test.
        checks = ("replication", "racks", "security", "backups")
        return [row for row in rows if row["severity"] != "ok" and row["check"] in checks]

    assert [row["check"] for row in failed_checks()] == ["backups"]
    for number, host in enumerate(hosts, 1):
        wait_for("a safe stop", lambda: laptop.run(f"vltava brokers can-stop {number}"), 120, 1)  # noqa: B023
        host.stop()
        laptop.run(f"vltava produce orders without-{number} --timeout 60")
        host.run("printf 'remote.log.storage.system.enable=true\\nvltava.remote.storage.url=file:///srv/store\\n'"
                 " >> /etc/vltava/server.properties; systemctl enable --now vltava", as_root=True)
        host.wait_ready()
    (advice,) = failed_checks()
    laptop.run(advice["command"])
    wait_for("a backup point", lambda: failed_checks() == [], 240, 3)
    records = laptop.run(f"vltava consume orders --from beginning --values -n 5 --group shop {as_shop}")
    assert sorted(records.split()) == ["hello", "without-1", "without-2", "without-3", "world"]
