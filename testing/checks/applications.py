"""Runs Flink, Debezium and Spring with TLS and a login through kills, and moves Flink from a real Apache Kafka."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from applications_debezium import debezium, postgres_programs
from applications_flink import VERSIONS, running, savepoint, through_kills
from applications_spring import spring
from machine import need
from tiered import run

PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    "spring": spring,
    "debezium": debezium,
    **{
        f"flink-{version}-{name}": partial(part, version)
        for name, part in (("kills", through_kills), ("running", running), ("savepoint", savepoint))
        for version in VERSIONS
    },
}


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    need("apt-get install maven default-jdk-headless", "mvn", "javac")
    if "debezium" in options.parts:
        postgres_programs()
    sys.exit(not all([run(name, options, PARTS) for name in options.parts]))


if __name__ == "__main__":
    main()
