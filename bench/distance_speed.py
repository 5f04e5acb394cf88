"""Measures three brokers that are a round trip apart, and whose flushes take time.

Run it with release builds of `millrace` and `millrace-bench` on an idle machine. It needs strace. Clients have no
delay, and the data is in memory. With delays of 10 ms and more, a latency is a number of round trips and flushes.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from apache_kafka import FAST_JAVA, Kafka
from brokers import Cluster, free_port
from machine import need, run

# The shapes of the suite for each round trip and flush, in milliseconds.
SETTINGS = {
    (20, 0): ["lone-default", "steady-default"],
    (20, 10): ["lone-default", "steady-default", "steady-library-default", "spread-library-default", "bulk-default"],
    (0, 10): ["bulk-default"],
}
# A figure, the one that it is divided by, and the bounds of that ratio.
GOALS = [
    ((20, 0, "steady-default"), (20, 0, "lone-default"), 0, 1.15),
    ((20, 10, "steady-default"), (20, 10, "lone-default"), 0, 1.3),
    ((20, 10, "bulk-default"), (0, 10, "bulk-default"), 0.7, float("inf")),
]


@contextmanager
def relay(bench: Path, trip: int, routes: Mapping[str, str]) -> Iterator[None]:
    """Forwards from each key of `routes` to its value."""
    with subprocess.Popen([bench, "relay", f"--round-trip={trip}", *map("=".join, routes.items())]) as process:
        try:
            yield
        finally:
            process.kill()


def apart(stack: ExitStack, bench: Path, binary: Path, trip: int, flush: int) -> Cluster:
    """Returns brokers that reach each other through a relay. They are not started."""
    cluster = Cluster(binary)
    routes = {f"127.0.0.1:{free_port()}": broker.peer for broker in cluster.brokers}
    for broker, advertised in zip(cluster.brokers, routes, strict=True):
        broker.flags += ["--set", f"advertised.peer.listener={advertised}"]
        if flush:
            broker.wrapper = ["strace", "-D", "-f", "-qq", "--seccomp-bpf", "-o", "/dev/null"]
            # strace stops a new thread at every system call until its first traced one, and arbiters never flush.
            # Each thread begins by setting its name with prctl.
            broker.wrapper += ["-e", "trace=fsync,fdatasync,prctl"]
            broker.wrapper += ["-e", f"inject=fsync,fdatasync:delay_enter={flush}ms"]
    stack.enter_context(relay(bench, trip, routes))
    return cluster


def kafka_apart(stack: ExitStack, bench: Path, binary: Path, trip: int) -> str:
    """Starts three brokers of Apache Kafka, of which the first is the controller. Returns their addresses."""
    brokers = [Kafka(binary, {"inter.broker.listener.name": "PEERS"}, FAST_JAVA) for _ in range(3)]
    voters = str(brokers[0].settings["controller.quorum.voters"])
    for number, broker in enumerate(brokers, 1):
        near, far = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
        controller = f",CONTROLLER://{voters.split('@')[1]}" if number == 1 else ""
        broker.cluster_id = brokers[0].cluster_id
        broker.settings |= {
            "process.roles": "broker,controller" if controller else "broker",
            "node.id": number,
            "controller.quorum.voters": voters,
            "listeners": f"PLAINTEXT://{broker.bootstrap},PEERS://{far}{controller}",
            "advertised.listeners": f"PLAINTEXT://{broker.bootstrap},PEERS://{near}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,PEERS:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }
        stack.enter_context(relay(bench, trip, {near: far}))
        stack.enter_context(broker)
    return ",".join(broker.bootstrap for broker in brokers)


def suite(options: argparse.Namespace, trip: int, flush: int, shapes: list[str]) -> dict[str, float]:
    """Prints the figures of `shapes`, and returns the binary's medians."""
    with ExitStack() as stack:
        sides = []
        if options.beside == Path("kafka"):
            sides.append(kafka_apart(stack, options.bench, options.binary, trip))
        elif options.beside:
            sides.append(stack.enter_context(apart(stack, options.bench, options.beside, trip, flush)).bootstrap)
        sides.append(stack.enter_context(apart(stack, options.bench, options.binary, trip, flush)).bootstrap)
        flags = [f"--shape={','.join(shapes)}", f"--reps={options.reps}", "--duration=4", "--warm-up=1", "--json=-"]
        report = subprocess.run([options.bench, "suite", *sides, *flags, "--quiet"], capture_output=True, check=False)
    if report.returncode:
        sys.exit(report.stderr.decode())
    medians = {}
    for row in json.loads(report.stdout)["figures"]:
        if row["figure"] == ("throughput" if row["shape"] == "bulk-default" else "p50"):
            spreads = [row[side] for side in "ab"[: len(sides)]]
            medians[row["shape"]] = spreads[-1]["median"]
            print(f"{trip} ms; {flush} ms; {row['shape']}, {row['figure']}: {compared(spreads)}", flush=True)
    return medians


def compared(spreads: list[Any]) -> str:
    """Describes the binary's figure, which is the last, beside the peer's."""
    texts = [f"{one['median']:.3g} ({one['min']:.3g} to {one['max']:.3g})" for one in reversed(spreads)]
    ratio = f", ratio {spreads[1]['median'] / spreads[0]['median']:.2f}" if len(spreads) > 1 else ""
    return " beside ".join(texts) + ratio


def failover(options: argparse.Namespace, binary: Path) -> Any:
    """Returns the spread of the longest times without an acknowledgement after a kill of the leader."""
    with ExitStack() as stack:
        cluster = apart(stack, options.bench, binary, 20, 10)
        stack.callback(cluster.__exit__)
        flags = [f"--broker={number}={' '.join(one.command())}" for number, one in enumerate(cluster.brokers, 1)]
        flags += ["--trials=9", "--settle=0.5", "--topic-config=min.insync.replicas=2", "--quiet"]
        report = cluster.folder / "failover.json"
        run(options.bench, "failover", f"--bootstrap={cluster.bootstrap}", f"--json={report}", *flags)
        return json.loads(report.read_text())["longest_ms"]


def main() -> None:
    """Runs the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--bench", type=Path, help="millrace-bench; by default beside the binary")
    parser.add_argument("--beside", type=Path, help="another binary, or `kafka`, to run in turn")
    parser.add_argument("--shape", action="append", help="only this shape of the suite, or `failover`")
    parser.add_argument("--reps", type=int, default=5)
    options = parser.parse_args()
    options.bench = options.bench or options.binary.with_name("millrace-bench")
    need("apt-get install strace", "strace")
    tempfile.tempdir = "/dev/shm"
    medians: dict[tuple[int, int, str], float] = {}
    for (trip, flush), shapes in SETTINGS.items():
        if chosen := [shape for shape in shapes if not options.shape or shape in options.shape]:
            medians |= {(trip, flush, name): median for name, median in suite(options, trip, flush, chosen).items()}
    if not options.shape or "failover" in options.shape:
        binaries = [one for one in (options.beside, options.binary) if one and one != Path("kafka")]
        print(f"20 ms; 10 ms; failover, ms: {compared([failover(options, binary) for binary in binaries])}")
    missed = 0
    for figure, base, least, most in GOALS:
        if figure in medians and base in medians:
            ratio = medians[figure] / medians[base]
            missed += not least <= ratio <= most
            print(f"{figure} over {base}: {ratio:.2f}; the goal is {least or most}")
    sys.exit(f"{missed} of the goals are missed" if missed else 0)


if __name__ == "__main__":
    main()
