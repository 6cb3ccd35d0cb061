"""Adds files to a fuzz target's corpus, and unpacks a corpus into a directory.

`corpus/<target>.txt` has one line for each input, sorted by name: the name, a space, and the bytes in Base64.
"""

import argparse
from base64 import b64decode, b64encode
from pathlib import Path

CORPUS = Path(__file__).resolve().parent / "corpus"


def read(target: str) -> dict[str, bytes]:
    lines = (CORPUS / f"{target}.txt").read_text(encoding="utf-8").splitlines()
    return {name: b64decode(encoded) for name, encoded in (line.rsplit(" ", 1) for line in lines)}


def add(target: str, new_inputs: dict[str, bytes]) -> None:
    """Never replaces an input."""
    inputs = read(target)
    for name, data in new_inputs.items():
        if inputs.setdefault(name, data) != data:
            raise SystemExit(f"{target} has a different input named {name}")
    lines = [f"{name} {b64encode(data).decode()}\n" for name, data in sorted(inputs.items())]
    (CORPUS / f"{target}.txt").write_text("".join(lines), encoding="utf-8")


def unpack(target: str, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, data in read(target).items():
        (directory / name).write_bytes(data)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("target", choices=sorted(path.stem for path in CORPUS.glob("*.txt")))
    actions = parser.add_mutually_exclusive_group(required=True)
    actions.add_argument("--add", nargs="+", type=Path, metavar="FILE")
    actions.add_argument("--unpack", type=Path, metavar="DIRECTORY")
    options = parser.parse_args()
    if options.add:
        add(options.target, {path.name: path.read_bytes() for path in options.add})
    else:
        unpack(options.target, options.unpack)


if __name__ == "__main__":
    main()
