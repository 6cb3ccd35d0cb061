"""Writes a directory of `vltava init` with three voters, a removed host and a client. From `tests/`:

    VLTAVA_BINARY=<the released binary> python -m upgrade.setup upgrade/<release>-setup.tar.gz
"""

from harness.commands import run_vltava

from . import archives

DIRECTORY = "setup"
VOTERS = ("a.example.com=zone-a", "b.example.com=zone-b", "10.0.0.3=zone-c")


def main() -> None:
    with archives.workspace(__doc__, [DIRECTORY]) as root:
        for arguments in (VOTERS, ("d.example.com=zone-a", "--client", "billing"), ("--remove", "d.example.com")):
            # The clients' settings have absolute paths.
            run_vltava("init", "--dir", f"/proc/self/cwd/{DIRECTORY}", *arguments, cwd=root)


if __name__ == "__main__":
    main()
