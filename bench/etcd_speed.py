"""Compares put-if, the handover of a lock and the kill of a leader with etcd. bench/etcd/README.md has the method."""

from __future__ import annotations

import argparse
import json
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path

from confluent_kafka.admin import AdminClient

from brokers import DEADLINE_SECONDS, Broker, Cluster, free_port, until
from conditional import STORE, create
from conditional_clients import go_program
from tiered_clients import LATEST, ask_leader

CLIENTS, LOCKS = 64, 8


class Member:
    """A member of etcd."""

    def __init__(self, program: str, folder: Path, name: str, peers: dict[str, str]) -> None:
        self.bootstrap, self.log = f"127.0.0.1:{free_port()}", folder / f"{name}.log"
        self.command = [program, f"--name={name}", f"--data-dir={folder / name}"]
        self.command += [f"--{use}-client-urls=http://{self.bootstrap}" for use in ("listen", "advertise")]
        self.command += [f"--{use}-peer-urls={peers[name]}" for use in ("listen", "initial-advertise")]
        self.command += ["--initial-cluster=" + ",".join(map("=".join, peers.items()))]
        self.start()

    def start(self) -> None:
        """Starts the process, without variables that would configure it."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, env={})

    def kill(self) -> None:
        """Ends the process by SIGKILL."""
        self.process.kill()
        self.process.wait()

    def shows(self, path: str, text: str) -> bool:
        """Returns whether a page contains `text`."""
        assert self.process.poll() is None, f"etcd has ended:\n{self.log.read_text()[-4000:]}"
        with closing(HTTPConnection(self.bootstrap, timeout=5)) as connection:
            connection.request("GET", path)
            return text.encode() in connection.getresponse().read()


@dataclass
class System:
    """A running cluster."""

    name: str
    members: Sequence[Broker | Member]
    leader: Callable[[], Broker | Member]
    is_whole: Callable[[], bool]


@contextmanager
def etcd(options: argparse.Namespace) -> Iterator[System]:
    """Runs three members."""
    peers = {name: f"http://127.0.0.1:{free_port()}" for name in "abc"}
    members: list[Member] = []

    def leader() -> Member | None:
        return next((one for one in members if one.shows("/metrics", "\netcd_server_is_leader 1")), None)

    def is_whole() -> bool:
        return all(one.shows("/health", '"health":"true"') for one in members)

    with tempfile.TemporaryDirectory(prefix="millrace-check-") as folder, ExitStack() as running:
        for name in peers:
            members.append(Member(options.etcd, Path(folder), name, peers))
            running.callback(members[-1].kill)
        yield System("etcd", members, lambda: until("the leader of etcd", leader), is_whole)


@contextmanager
def millrace(options: argparse.Namespace) -> Iterator[System]:
    """Runs three brokers with a store."""

    def leader() -> Broker:
        return ask_leader(cluster, "store", 0, LATEST)[0]

    def is_whole() -> bool:
        if any(cluster.http("GET", "/health/ready", broker=one)[0] != 200 for one in cluster.brokers):
            return False
        admin = AdminClient({"bootstrap.servers": leader().bootstrap, "log_level": 0})
        return len(admin.list_topics("store", DEADLINE_SECONDS).topics["store"].partitions[0].isrs) == 3

    with Cluster(options.binary) as cluster:
        create(cluster, "store", *STORE)
        yield System("millrace", cluster.brokers, leader, is_whole)


def cpu_seconds(*pids: int) -> float:
    """Returns the user and system time of processes."""
    rows = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")


@dataclass
class Load:
    """A load generator. It has its figures when it has ended."""

    pid: int
    rate: float = 0
    milliseconds: list[float] = field(default_factory=list)


@contextmanager
def loaded(program: str, system: System, workload: str, workers: int) -> Iterator[Load]:
    """Measures a workload during the block. Only the clients of `put` must outlive the leader."""
    until(f"all members of {system.name}", system.is_whole)
    members = system.members if workload == "put" else [system.leader()]
    command = [program, system.name, workload, str(workers), *(one.bootstrap for one in members)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        deadline = threading.Timer(DEADLINE_SECONDS, process.kill)
        deadline.start()
        try:
            assert process.stdout and process.stdout.readline(), f"{workload} on {system.name} has not begun"
            deadline.cancel()
            yield (load := Load(process.pid))
            printed, _ = process.communicate(timeout=DEADLINE_SECONDS)
        finally:
            deadline.cancel()
            process.kill()
    assert not process.returncode, f"{workload} on {system.name} has failed"
    result = json.loads(printed)
    load.milliseconds = [taken / 1e6 for taken in result["nanoseconds"]]
    load.rate = len(load.milliseconds) / result["seconds"]


def p99(samples: list[float]) -> float:
    """Returns the percentile by the nearest rank: of fewer than 100 samples, the greatest."""
    return sorted(samples)[math.ceil(len(samples) * 0.99) - 1]


def spread(samples: list[float]) -> str:
    """Describes times."""
    return f"median {statistics.median(samples):.1f} ms, p99 {p99(samples):.1f} ms of {len(samples)}"


@dataclass
class Figures:
    """The samples of all runs of a system."""

    rates: list[float] = field(default_factory=list)
    handovers: list[float] = field(default_factory=list)
    gaps: list[float] = field(default_factory=list)

    def measure(self, program: str, system: System, options: argparse.Namespace) -> None:
        """Adds a run, and prints it."""
        pids = [one.process.pid for one in system.members if one.process]
        with loaded(program, system, "put-if", CLIENTS) as load:
            before = cpu_seconds(*pids), cpu_seconds(load.pid)
            time.sleep(options.seconds)
            used = cpu_seconds(*pids) - before[0], cpu_seconds(load.pid) - before[1]
        self.rates.append(load.rate)
        print(f"{system.name}\n  put-if: {load.rate:.0f}/s, {spread(load.milliseconds)}")
        for name, seconds in zip(("servers", "load generator"), used, strict=True):
            cores = seconds / options.seconds
            print(f"  CPU of the {name}: {cores:.2f} cores, {cores / load.rate * 1e6:.0f} us for each put-if")
        with loaded(program, system, "handover", LOCKS) as load:
            time.sleep(options.seconds)
        self.handovers += load.milliseconds
        print(f"  handover: {spread(load.milliseconds)}")
        for _ in range(options.kills):
            with loaded(program, system, "put", 1) as load:
                (leader := system.leader()).kill()
                # The generator finishes its current write, which must be one that the dead leader has not answered.
                time.sleep(0.5)
            self.gaps.append(max(load.milliseconds))
            leader.start()
        print("  gaps in ms:", *(f"{gap:.0f}" for gap in self.gaps[-options.kills :]), flush=True)


def main() -> None:
    """Runs the comparison."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--etcd", type=shutil.which, default="etcd", help="the program; by default from PATH")
    parser.add_argument("--runs", type=int, default=3, help="of each system")
    parser.add_argument("--seconds", type=float, default=8, help="of put-if, and of handovers, in each run")
    parser.add_argument("--kills", type=int, default=5, help="in each run")
    options = parser.parse_args()
    if not options.etcd:
        parser.error("etcd is missing: micromamba install -c conda-forge etcd, or name it with --etcd")
    if min(options.runs, options.seconds, options.kills) <= 0:
        parser.error("--runs, --seconds and --kills must be positive")
    program = go_program("bench/etcd", "bench/etcd")
    version = subprocess.check_output([options.etcd, "--version"], text=True).splitlines()[0]
    print(f"{version}, with its default timeouts; {os.cpu_count()} processors; data under {tempfile.gettempdir()}")
    ours, theirs = Figures(), Figures()
    order = [(millrace, ours), (etcd, theirs)]
    for _ in range(options.runs):
        for start, figures in order:
            os.sync()
            with start(options) as system:
                figures.measure(program, system, options)
        order.reverse()
    rates = statistics.median(ours.rates), statistics.median(theirs.rates)
    targets = {
        f"put-if: {rates[0]:.0f}/s; etcd {rates[1]:.0f}/s; {rates[0] / rates[1]:.2f} x": rates[0] >= 2 * rates[1]
    }
    for name, own, other in ("handover", ours.handovers, theirs.handovers), ("gap", ours.gaps, theirs.gaps):
        targets[f"{name}: {spread(own)}; etcd {spread(other)}"] = p99(own) < p99(other)
    for line, is_met in targets.items():
        print("ok    " if is_met else "MISSED", line)
    sys.exit(not all(targets.values()))


if __name__ == "__main__":
    main()
