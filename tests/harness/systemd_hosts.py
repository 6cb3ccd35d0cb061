"""Linux hosts with a real systemd, each in its own namespaces. Needs root, systemd and a writable cgroup of version 2.

A host boots no unit of this machine, and sees the kernel's settings read-only. Its /etc, /home, /mnt and /var are its
own, and /srv is the test's directory. Only `ssh`, `scp` and `sudo` are imitated.
"""

import json
import os
import socketserver
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .links import CLIENTS, Links
from .processes import Home, wait_for

OPERATOR = 45678

IMITATIONS = {
    "scp": """#!/bin/sh
[ "$1" = -r ] && shift
exec cp -r "$1" "/srv/${2%:*}/home/alice/${2#*:}"
""",
    "ssh": """#!/usr/bin/python3
import json, socket, sys
host, *words = sys.argv[2:] if sys.argv[1] == "-t" else sys.argv[1:]
connection = socket.socket(socket.AF_UNIX)
connection.connect("/srv/ssh.socket")
connection.sendall(json.dumps([host, " ".join(words)]).encode() + b"\\n")
code, output = json.load(connection.makefile())
print(output, end="")
sys.exit(code)
""",
    "sudo": """#!/bin/sh
exec /run/setpriv --reuid=0 --regid=0 --clear-groups "$@"
""",
}

#: Arguments: the test's directory, the host's name, and the operator's user id.
BOOT = """
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/etc /run/work /run/dev /run/units
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work /etc
mount --bind "$1" /srv
for path in /home /root /mnt /usr/local/bin /var /tmp; do
    mkdir -p "/srv/$2$path"
    mount --bind "/srv/$2$path" $path
done
mkdir -p /var/lib /var/log /var/tmp /mnt/backup
chmod 1777 /tmp /var/tmp
mount --bind /srv/share /mnt/backup

mount -t tmpfs -o mode=755 tmpfs /run/dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /run/dev
ln -s pts/ptmx /run/dev/ptmx
mount --bind /run/dev /dev
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --bind -o ro /proc/sys /proc/sys

cp --remove-destination /srv/hosts /etc/hosts
rm -rf /etc/resolv.conf /etc/machine-id /etc/hostname /etc/systemd/system
echo "${2%%.*}" > /etc/hostname
mkdir /etc/systemd/system
touch /etc/resolv.conf /etc/machine-id
useradd --uid $3 --user-group --create-home alice
install -m 4750 -g alice "$(command -v setpriv)" /run/setpriv

for target in sysinit basic multi-user network-online shutdown; do echo '[Unit]' > /run/units/$target.target; done
cp /lib/systemd/system/systemd-journald.service /lib/systemd/system/systemd-journald.socket /run/units
printf '[Unit]\\nWants=systemd-journald.service\\n' > /run/units/sysinit.target
printf '[Unit]\\nWants=sysinit.target\\n' > /run/units/multi-user.target
mkdir -p /etc/systemd/journald.conf.d
printf '[Journal]\\nReadKMsg=no\\nAudit=\\n' > /etc/systemd/journald.conf.d/test.conf
mount --make-rshared /
exec env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system:/run/systemd/system:/run/units \\
    SYSTEMD_GENERATOR_PATH=/run/none SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/none \\
    setpriv --bounding-set=-sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control \\
    /lib/systemd/systemd --unit=multi-user.target
"""


@contextmanager
def systemd_hosts(world: Path, names: dict[int, str]) -> Iterator[dict[int, "Host"]]:
    """Hosts by their ids in `Links`. They resolve each other's names, and share /mnt/backup."""
    with Links(node for node in names if node != CLIENTS) as links, ExitStack() as cleanup:
        world.chmod(0o755)
        addresses = [f"{links.homes[node].host} {name}\n" for node, name in names.items()]
        (world / "hosts").write_text("".join(["127.0.0.1 localhost\n", *addresses]))
        (world / "share").mkdir()
        (world / "bin").mkdir()
        for name, script in IMITATIONS.items():
            (world / "bin" / name).write_text(script)
            (world / "bin" / name).chmod(0o755)
        hosts = {node: Host(world, name, links.homes[node], cleanup) for node, name in names.items()}
        serve_ssh(world / "ssh.socket", {host.name: host for host in hosts.values()}, cleanup)
        yield hosts


class Host:
    """Its processes end with its systemd, which is the init of a PID namespace."""

    def __init__(self, world: Path, name: str, home: Home, cleanup: ExitStack) -> None:
        self.name = name
        self.address = home.host
        cgroup = own_cgroup() / f"vltava-test-{os.getpid()}-{name}"
        cgroup.mkdir()
        cleanup.callback(remove_cgroup, cgroup)
        join = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(cgroup / "cgroup.procs")]
        unshare = ["setpriv", "--pdeathsig=KILL", "unshare", "--mount", "--uts", "--ipc", "--cgroup", "--pid",
                   "--mount-proc", "--kill-child"]
        holder = cleanup.enter_context(subprocess.Popen(
            [*join, *home.enter, *unshare, "sh", "-ec", BOOT, "boot", str(world), name, str(OPERATOR)],
            stdin=subprocess.DEVNULL))
        cleanup.callback(holder.kill)
        children = Path(f"/proc/{holder.pid}/task/{holder.pid}/children")
        init = wait_for(f"the init of {name}", lambda: children.read_text().strip())
        wait_for(f"the systemd of {name}", Path(f"/proc/{init}/root/run/systemd/journal/socket").exists)
        self.enter = ["nsenter", f"--target={init}", "--net", "--mount", "--uts", "--ipc", "--pid"]
        cleanup.callback(self.run, f"journalctl > /srv/{name}.log", as_root=True)

    def run(self, commands: str, as_root: bool = False, code: int | None = 0) -> str:
        """As in one terminal of the user alice: exported variables last. Root works in her home, as after `sudo -s`."""
        script = commands if as_root else f"touch .env; . ./.env; trap 'export -p > ~/.env' EXIT\n{commands}"
        done = self.execute(script, as_root)
        assert code in (None, done.returncode), f"on {self.name}: {commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def execute(self, script: str, as_root: bool = False) -> "subprocess.CompletedProcess[str]":
        user = [] if as_root else ["setpriv", "--reuid=alice", "--regid=alice", "--clear-groups"]
        home = "/root" if as_root else "/home/alice"
        environment = {"HOME": home, "PATH": "/srv/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
        return subprocess.run([*self.enter, *user, "bash", "-eo", "pipefail", "-c", f"cd /home/alice\n{script}"],
                              env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=180)


def serve_ssh(path: Path, hosts: dict[str, Host], cleanup: ExitStack) -> None:
    """Only the test can enter a host's namespaces, so it runs the commands of `ssh`."""

    class Session(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            name, command = json.loads(self.rfile.readline())
            done = hosts[name].execute(command)
            self.wfile.write(json.dumps([done.returncode, done.stdout + done.stderr]).encode())

    # A socket's path has at most 107 bytes.
    directory = os.open(path.parent, os.O_RDONLY)
    cleanup.callback(os.close, directory)
    server = cleanup.enter_context(socketserver.UnixStreamServer(f"/proc/self/fd/{directory}/{path.name}", Session))
    os.chown(path, OPERATOR, OPERATOR)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cleanup.callback(server.shutdown)


def own_cgroup() -> Path:
    mounts = (line.split() for line in Path("/proc/self/mounts").read_text().splitlines())
    root = next(mount[1] for mount in mounts if mount[2] == "cgroup2")
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    return Path(root + own[""])


def remove_cgroup(cgroup: Path) -> None:
    wait_for("the host's end", lambda: "populated 0" in (cgroup / "cgroup.events").read_text())
    for directory, _, _ in os.walk(cgroup, topdown=False):
        os.rmdir(directory)
