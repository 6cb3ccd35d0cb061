"""Reads the client settings from the manual, so that the benchmark measures what is published."""

from ..rig.programs import ROOT

PAGE = ROOT / "docs/develop/client-timeouts.md"


def published(library: str, role: str) -> list[str]:
    """`NAME=VALUE` for each of the role's rows in the table under the library's heading."""
    section = PAGE.read_text().partition(f"\n### {library}\n")[2].partition("\n#")[0]
    rows = [[cell.strip(" `") for cell in line.split("|")[1:-1]] for line in section.split("\n") if line[:1] == "|"][2:]
    assert rows, f"{PAGE} has no settings for {library}"
    assert all(row[2] in ("producer", "consumer", "both") for row in rows), f"{PAGE} names an unknown role: {rows}"
    return [f"{name}={value}" for name, value, roles in rows if roles in (role, "both")]
