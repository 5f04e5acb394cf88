#!/usr/bin/env python3
"""Measures the processor time of the client crate for each record, beside librdkafka and franz-go in alternating runs.

Records have a key and 100 bytes. Producers are idempotent and compress nothing, and consumers verify checksums. All
consumers read the topic that the client crate has written. A slow broker is paused for half of each 100 ms.

It needs Go, a C compiler, librdkafka's headers, and
`cargo build --release -p millrace-broker -p millrace-bench --bin millrace --example client_cost`.
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "testing/checks"))
from brokers import Cluster  # noqa: E402

OURS = "millrace-client"
ONLY_OURS = ("receive", "run")
VERBS = ("produce", "consume", *ONLY_OURS)


def build_peers(folder: Path) -> dict[str, Path]:
    peers = {"librdkafka": folder / "librdkafka", "franz-go": folder / "franz-go"}
    source = HERE / "clients/librdkafka/cost.c"
    subprocess.run(["cc", "-O2", "-o", peers["librdkafka"], source, "-lrdkafka"], check=True)
    subprocess.run(["go", "build", "-o", peers["franz-go"], "./cost"], cwd=HERE / "clients/franz-go", check=True)
    return peers


def seconds_of(command: list[str], paused: int | None) -> float:
    """Runs a client, and returns its processor time. The process `paused` runs only half of that time."""
    before = sum(os.times()[2:4])
    with subprocess.Popen(command) as client:
        while paused is not None and client.poll() is None:
            for sent in (signal.SIGSTOP, signal.SIGCONT):
                os.kill(paused, sent)
                time.sleep(0.05)
    if client.returncode != 0:
        sys.exit(f"{command[0]} has failed")
    return sum(os.times()[2:4]) - before


def measure(options: argparse.Namespace, programs: dict[str, Path], partitions: int, is_slow: bool) -> None:
    """Prints the rows of one shape. `receive` and `run` stand beside the peers' plain consumers."""
    costs: dict[tuple[str, str], list[float]] = {}
    with Cluster(options.broker, 1, settings=["log.level=error"]) as cluster:
        process = cluster.brokers[0].process
        paused = process.pid if is_slow and process else None
        for name in programs:
            cluster.run("topic", "create", name, "--partitions", str(partitions))
        for verb in VERBS:
            for rep in range(options.reps):
                for name in sorted([OURS] if verb in ONLY_OURS else programs, reverse=rep % 2 == 1):
                    topic = name if verb == "produce" else OURS
                    command = [programs[name], verb, cluster.bootstrap, topic, partitions, options.records]
                    seconds = seconds_of([str(word) for word in command], paused)
                    costs.setdefault((verb, name), []).append(1e9 * seconds / options.records)
    for verb in VERBS:
        row = [statistics.median(costs.get((verb, name)) or costs["consume", name]) for name in programs]
        cells = [verb, partitions, "slow" if is_slow else "fast", *map(round, row), f"{row[0] / min(row[1:]):.2f}"]
        print("|", " | ".join(map(str, cells)), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--broker", type=Path, default=Path("target/release/millrace"))
    parser.add_argument("--client", type=Path, default=Path("target/release/examples/client_cost"))
    parser.add_argument("--partitions", type=int, nargs="+", default=[1, 300, 3000])
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--reps", type=int, default=3)
    options = parser.parse_args()
    folder = HERE.parent / "target/clients/cost"
    folder.mkdir(parents=True, exist_ok=True)
    programs = {OURS: options.client, **build_peers(folder)}
    print("| ns for a record | partitions | broker |", " | ".join(programs), "| ratio to the better peer |")
    print("| --- " * (4 + len(programs)) + "|")
    for partitions in options.partitions:
        for is_slow in (False, True):
            measure(options, programs, partitions, is_slow)


if __name__ == "__main__":
    main()
