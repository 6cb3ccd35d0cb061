"""sandbox.py DIRECTORY COMMAND...: runs a command in new namespaces and cgroups, which keep a kubelet off the host.

DIRECTORY is emptied, and receives what the command writes under /var/lib and /var/log. The command's exit ends the pid
namespace, and with it every process and mount. `sandbox-init` prepares the inside.
"""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
INIT = Path(__file__).resolve().with_name("sandbox-init")
#: The shell waits until the parent has written the id maps and moved it into the cgroups.
ENTER = """read -r _ && exec setpriv --pdeathsig KILL \
    unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc "$@" </dev/null"""
#: With the default weight, the whole cluster would get the processor time of one thread on a busy machine.
CPU_SHARES = 4096


def main(directory: Path, command: list[str]) -> int:
    if not (CGROUPS / "memory").is_dir():
        sys.exit("the test cluster needs cgroup v1, and this machine has only v2")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    with ExitStack() as cleanup:
        cgroups = []
        for parent in own_cgroups():
            cgroups.append(create_cgroup(parent))
            cleanup.callback(remove_cgroup, cgroups[-1])
        child = subprocess.Popen(["unshare", "--user", "sh", "-c", ENTER, "sh", INIT, directory, *command],
                                 stdin=subprocess.PIPE, start_new_session=True)
        cleanup.callback(child.wait)
        cleanup.callback(child.kill)
        map_ids(child)
        for cgroup in cgroups:
            (cgroup / "cgroup.procs").write_text(str(child.pid))
        child.communicate(b"\n")
        return child.returncode


def own_cgroups() -> list[Path]:
    """This process's cgroup in each mounted hierarchy."""
    cgroups = []
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        cgroups.append(CGROUPS / (controllers.removeprefix("name=") or "unified") / path.lstrip("/"))
    return [cgroup for cgroup in cgroups if cgroup.is_dir()]


def create_cgroup(parent: Path) -> Path:
    cgroup = parent / f"vltava-kubernetes-{os.getpid()}"
    cgroup.mkdir()
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (cgroup / name).exists():
            (cgroup / name).write_text((parent / name).read_text())
    if (cgroup / "cpu.shares").exists():
        (cgroup / "cpu.shares").write_text(str(CPU_SHARES))
    return cgroup


def remove_cgroup(cgroup: Path) -> None:
    """A cgroup is busy until the kernel has ended the last process in it."""
    deadline = time.monotonic() + 120
    while cgroup.exists():
        try:
            for path, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(path)
        except OSError:
            if deadline < time.monotonic():
                raise
            time.sleep(0.1)


def map_ids(child: subprocess.Popen[bytes]) -> None:
    process = Path(f"/proc/{child.pid}")
    while (process / "ns/user").readlink() == Path("/proc/self/ns/user").readlink():
        if child.poll() is not None:
            sys.exit("cannot create a user namespace")
        time.sleep(0.01)
    for name in ("uid_map", "gid_map"):
        (process / name).write_text("0 0 65536\n")


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve(), sys.argv[2:]))
