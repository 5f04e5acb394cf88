"""Measures all figures of the manual beside Apache Kafka, and writes them into the README and docs/figures.md.

Usage: `testing/checks/run.sh figures BINARY --bench MILLRACE_BENCH`. It needs an idle machine for about an hour. The
plots and the results go to bench/results/. With `--only`, the other parts keep their results, which must be of the same
binary and machine.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import figures_page
import figures_start
import volume
from machine import ROOT, need, run

RESULTS = ROOT / "bench/results"
# Kafka is sized for a small machine. Without the last key, the topics of earlier runs would fill the disk.
KAFKA = {
    "num.network.threads": 2,
    "num.io.threads": 4,
    "log.segment.bytes": 128 << 20,
    "log.segment.delete.delay.ms": 0,
}
WARM_UP_SECONDS = 30
ONE_BROKER = [
    *(f"{size}-{durability}" for size in ("small", "16k") for durability in ("flush", "cache", "default")),
    *(f"{size}-{durability}" for size in ("64k", "1m") for durability in ("flush", "cache")),
    "fetch",
    "fetch-library",
]
THREE_BROKERS = ["16k-replicated-default", "small-replicated-default", "spread-library-default", "replicated-flush"]

Part = Callable[[argparse.Namespace, Path], None]


def suite(size: int, shapes: Sequence[str], flags: str) -> Part:
    """Returns a part that runs shapes of traffic against new clusters of `size` brokers."""

    def measure(options: argparse.Namespace, file: Path) -> None:
        with volume.kafka(options.binary, size, KAFKA) as theirs, volume.millrace(options.binary, size) as ours:
            addresses = [",".join(node.broker.bootstrap for node in nodes) for nodes in (theirs, ours)]
            for address in addresses:
                load = f"--duration {WARM_UP_SECONDS} --rate 20000 --partitions 30 --replication-factor {size}"
                run(options.bench, "produce", "-b", address, *load.split())
            command = [options.bench, "suite", *addresses, "--label-a", "Kafka", "--label-b", "Millrace"]
            command += ["--data-dir-a", tempfile.gettempdir(), "--data-dir-b", tempfile.gettempdir(), *flags.split()]
            command += ["--shape", ",".join(shapes), "--json", file.name, "--svg", f"overview={file.stem}.svg"]
            subprocess.run(command, cwd=RESULTS, check=True)
        # The command line names the paths of this machine.
        lines = file.read_text().splitlines(keepends=True)
        file.write_text("".join(line for line in lines if not line.startswith('  "command":')))

    return measure


def start(options: argparse.Namespace, file: Path) -> None:
    write(file, figures_start.measure(options.binary, runs=5))


def at_volume(options: argparse.Namespace, file: Path) -> None:
    trials = volume.trials(options.binary, options.gigabytes, partitions=300, size=3, with_kafka=True)
    assert not trials[0].missed, trials[0].missed
    write(file, {"gigabytes": options.gigabytes, **{trial.name: trial.figures for trial in trials}})


PARTS: dict[str, Part] = {
    "start": start,
    "one-broker": suite(1, ONE_BROKER, "--duration 4 --warm-up 1"),
    "one-minute": suite(1, ["16k-minute-default"], "--warm-runs 0 --warm-up 1"),
    "three-brokers": suite(3, THREE_BROKERS, "--duration 8 --warm-up 2"),
    "volume": at_volume,
}


def write(file: Path, content: object) -> None:
    file.write_text(json.dumps(content, indent=2) + "\n")


def subject(binary: Path) -> dict[str, str]:
    """Names the binary and the machine."""
    processors = [line for line in Path("/proc/cpuinfo").read_text().splitlines() if line.startswith("model name")]
    cpu = processors[0].partition(": ")[2] if processors else run("uname", "-m").strip()
    kibibytes = int(Path("/proc/meminfo").read_text().split()[1])
    kernel = ".".join(run("uname", "-r").split(".")[:2])
    machine = f"{run('nproc').strip()} cores ({cpu}), {kibibytes / 2**20:.0f} GiB of memory and Linux {kernel}"
    return {"binary": run(binary, "--version").strip(), "machine": machine}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--bench", type=Path, help="millrace-bench; by default beside the binary")
    parser.add_argument("--gigabytes", type=float, default=10, help="the records of each broker in the part volume")
    parser.add_argument("--only", nargs="*", choices=PARTS, default=list(PARTS), help="measure only these parts")
    options = parser.parse_args()
    options.bench = (options.bench or options.binary.with_name("millrace-bench")).resolve()
    need("build millrace-bench, or name it with --bench", str(options.bench))
    need("apt-get install maven default-jdk-headless", "mvn", "java")
    noted, now = RESULTS / "subject.json", subject(options.binary)
    if not noted.exists() or json.loads(noted.read_text()) != now:
        if set(options.only) != set(PARTS):
            parser.error("the earlier results are of another binary or machine: leave out --only")
        for name in PARTS:
            (RESULTS / f"{name}.json").unlink(missing_ok=True)
        write(noted, now)
    for name in options.only:
        PARTS[name](options, RESULTS / f"{name}.json")
    results: dict[str, Any] = {name: json.loads((RESULTS / f"{name}.json").read_text()) for name in PARTS}
    figures_page.write(now, results)


if __name__ == "__main__":
    main()
