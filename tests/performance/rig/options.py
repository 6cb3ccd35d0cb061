"""Command-line options that several benchmarks have."""

import argparse
import tempfile
from pathlib import Path


def argument_parser(name: str, description: str | None) -> argparse.ArgumentParser:
    """A parser with `--directory` and `--override`, whose help shows the defaults."""
    parser = argparse.ArgumentParser(f"just bench {name}", description=description,
                                     formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--directory", type=Path, default=tempfile.gettempdir(), help="a directory on the fast disk")
    parser.add_argument("--override", type=setting, action="append", default=[], metavar="NAME=VALUE",
                        help="a setting of Vltava's brokers")
    return parser


def setting(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    if not name:
        raise ValueError(text)
    return name, value


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)
