"""Measures job queues: beside Kafka and RabbitMQ, the lateness of due jobs, order by key, and a million jobs.

Run it with a release build on an idle machine. Each system is one broker that flushes before it acknowledges.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from adoption_clients import admin
from apache_kafka import FAST_JAVA, Kafka
from brokers import Cluster, anonymous_mib, free_port, until
from conditional_clients import go_program
from etcd_speed import cpu_seconds
from machine import run as command
from tiered import run

RABBIT = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")
GROWTH_MAX, BUDGET_MIB = 12, 1536
NAMES = (f"jobs-{number}" for number in itertools.count())


@cache
def program() -> str:
    """Builds the load."""
    return go_program("bench/queue", "bench/queue/jobs.go")


def load(address: str, queue: str, *flags: str) -> dict[str, float]:
    """Runs the load, and returns its figures."""
    return dict(json.loads(command(program(), f"-address={address}", f"-queue={queue}", *flags)))


def ours(cluster: Cluster, settings: list[str], *flags: str) -> dict[str, float]:
    """Runs the load on a new queue."""
    name = next(NAMES)
    cluster.run("queue", "create", name, *settings)
    return load(cluster.bootstrap, name, *flags)


def kafkas(kafka: Kafka, *flags: str) -> dict[str, float]:
    """Runs the load on a new share group of Kafka."""
    name = next(NAMES)
    kafka.run("topic", "create", name)
    earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    with admin(kafka) as client:
        for change in client.incremental_alter_configs(
            [ConfigResource("group", name, incremental_configs=[earliest])]
        ).values():
            change.result()
    return load(kafka.bootstrap, name, *flags)


@contextmanager
def rabbit() -> Iterator[str]:
    """Starts Debian's RabbitMQ on loopback, and yields its URL."""
    if not RABBIT.exists():
        raise RuntimeError("RabbitMQ is missing: apt-get install rabbitmq-server")
    with tempfile.TemporaryDirectory(prefix="millrace-check-") as folder, Path(folder, "log").open("wb") as log:
        port, names = free_port(), free_port()
        Path(folder, "rabbitmq.conf").write_text(f"listeners.tcp.1 = 127.0.0.1:{port}\n")
        own = {
            "HOME": folder,
            "ERL_EPMD_PORT": str(names),
            "RABBITMQ_NODENAME": "bench@localhost",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
            **{f"RABBITMQ_{key}": f"{folder}/{name}" for key, name in RABBIT_FILES.items()},
        }
        commands = [["epmd", "-address", "127.0.0.1", "-port", str(names)], [str(RABBIT)]]
        processes = [
            subprocess.Popen(it, env=os.environ | own, stdout=log, stderr=log, start_new_session=True)
            for it in commands
        ]
        try:
            until("RabbitMQ", lambda: "completed with" in Path(folder, "log").read_text(), 120)
            yield f"amqp://guest:guest@127.0.0.1:{port}/"
        finally:
            for process in processes:
                os.killpg(process.pid, 9)
                process.wait()


RABBIT_FILES = {
    "CONFIG_FILE": "rabbitmq.conf",
    "MNESIA_BASE": "data",
    "LOG_BASE": "logs",
    "ENABLED_PLUGINS_FILE": "plugins",
}


def medians(options: argparse.Namespace, runs: dict[str, Callable[[], dict[str, float]]]) -> tuple[list[float], str]:
    """Alternates `runs`, of which the first round only warms up. Returns the medians of the jobs a second."""
    rounds = [[once()["jobs_per_s"] for once in runs.values()] for _ in range(options.reps + 1)][1:]
    rates = list(zip(*rounds, strict=True))
    texts = (
        f"{name} {statistics.median(it):.0f} ({min(it):.0f} to {max(it):.0f})"
        for name, it in zip(runs, rates, strict=True)
    )
    return [statistics.median(it) for it in rates], f"jobs/s: {', '.join(texts)}"


def peers(options: argparse.Namespace) -> str:
    """One producer and four workers on one partition or queue."""
    flag = "-jobs=300000"
    with (
        Cluster(options.binary, 1) as here,
        Kafka(options.binary, {"log.flush.interval.messages": 1}, FAST_JAVA) as kafka,
        rabbit() as url,
    ):
        runs = {
            "Millrace": lambda: ours(here, [], flag),
            "Kafka": lambda: kafkas(kafka, flag),
            "RabbitMQ": lambda: load(url, next(NAMES), flag),
        }
        (own, *others), text = medians(options, runs)
    return f"{text}; ratios {' and '.join(f'{own / other:.2f}' for other in others)}"


def earlier(options: argparse.Namespace) -> str:
    """The load of `peers` beside another binary, by default the same one. Shorter runs differ by a fifth."""
    flag = "-jobs=3000000"
    with Cluster(options.binary, 1) as here, Cluster(options.earlier or options.binary, 1) as there:
        runs = {"this": lambda: ours(here, [], flag), "earlier": lambda: ours(there, [], flag)}
        (own, other), text = medians(options, runs)
    return f"{text}; ratio {own / other:.2f}"


def failing(options: argparse.Namespace) -> str:
    """Healthy jobs behind 100,000 that have failed and are retried, with one worker and a budget of 128 MiB."""
    count, failed, waits, sent, peak = 100_000, set[int | None](), list[float](), 0.0, 0.0
    with Cluster(options.binary, 1, settings=["memory.budget.bytes=128MiB"]) as here:
        here.run("queue", "create", "jobs")
        producer = Producer({"bootstrap.servers": here.bootstrap})
        for _ in range(count):
            producer.produce("jobs", b"fails")
        assert producer.flush(60) == 0
        worker = ShareConsumer(
            {"bootstrap.servers": here.bootstrap, "group.id": "jobs", "share.acknowledgement.mode": "explicit"}
        )
        worker.subscribe(["jobs"])
        deadline = time.monotonic() + 120
        while len(waits) < 500:
            assert time.monotonic() < deadline, f"{len(failed)} jobs have failed, and {len(waits)} are done"
            if len(failed) == count and not sent:
                sent, peak = time.monotonic(), max(peak, anonymous_mib(here))
                producer.produce("jobs", b"healthy")
            for job in worker.poll(0.1):
                if job.value() == b"fails":
                    failed.add(job.offset())
                    worker.acknowledge(job, AcknowledgeType.RELEASE)
                else:
                    waits, sent = [*waits, time.monotonic() - sent], 0.0
                    worker.acknowledge(job, AcknowledgeType.ACCEPT)
            worker.commit_sync()
        worker.close()
        producer.flush(10)
    return f"wait: p50 {statistics.median(waits) * 1000:.0f} ms, at most {max(waits) * 1000:.0f} ms; {peak:.0f} MiB"


def due(options: argparse.Namespace) -> str:
    """1,000 jobs a second become due, in an order that is not that of the log. Three brokers."""
    with Cluster(options.binary) as here:
        flags = ["-jobs=10000", "-delay=2s", "-spread=10s"]
        late = [ours(here, ["--delayed"], *flags)["late_p99_ms"] for _ in range(options.reps)]
    return f"p99 after the due time: {statistics.median(late):.0f} ms ({min(late):.0f} to {max(late):.0f})"


def keys(options: argparse.Namespace) -> str:
    """64 workers with jobs of 10 ms and 1,000 keys on one partition."""
    flags = ["-jobs=40000", "-keys=1000", "-workers=64", "-work=10ms", "-prefetch=5"]
    with Cluster(options.binary, 1) as here:
        runs = {
            "with order": lambda: ours(here, ["--ordered"], "-ordered", *flags),
            "without": lambda: ours(here, [], *flags),
        }
        (ordered, plain), text = medians(options, runs)
    return f"{text}; ratio {ordered / plain:.2f}"


def growth(options: argparse.Namespace, settings: list[str], flags: Callable[[int], list[str]]) -> str:
    """Compares the broker's processor time for a million jobs with that for 100,000."""
    figures = []
    for count in (100_000, 1_000_000):
        with Cluster(options.binary, 1, settings=[f"memory.budget.bytes={BUDGET_MIB << 20}"]) as here:
            name, process, peak = next(NAMES), here.brokers[0].process, 0.0
            assert process
            here.run("queue", "create", name, *settings)
            before = cpu_seconds(process.pid)
            arguments = [program(), f"-address={here.bootstrap}", f"-queue={name}", f"-jobs={count}", *flags(count)]
            with subprocess.Popen(arguments, stdout=subprocess.DEVNULL) as running:
                while running.poll() is None:
                    peak = max(peak, anonymous_mib(here))
                    time.sleep(0.1)
            assert running.returncode == 0
            figures.append((cpu_seconds(process.pid) - before, peak))
    (small, small_mib), (large, large_mib) = figures
    text = f"{small:.1f} s and {small_mib:.0f} MiB, {large:.1f} s and {large_mib:.0f} MiB; ratio {large / small:.1f}"
    assert large <= GROWTH_MAX * small and large_mib <= BUDGET_MIB, text
    return text


def many_delayed(options: argparse.Namespace) -> str:
    """All jobs wait at once, and 10,000 a second become due in random order."""
    return growth(options, ["--delayed"], lambda count: ["-backlog", "-delay=20s", f"-spread={count // 10_000}s"])


def one_key(options: argparse.Namespace) -> str:
    """All jobs have the same key."""
    return growth(options, ["--ordered"], lambda _: ["-backlog", "-keys=1", "-ordered", "-workers=1"])


PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    part.__name__.replace("_", "-"): part for part in (peers, earlier, failing, due, keys, many_delayed, one_key)
}


def main() -> None:
    """Runs the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    parser.add_argument("--earlier", type=Path, help="the other binary of `earlier`")
    parser.add_argument("--reps", type=int, default=3)
    options = parser.parse_args()
    results = [run(name, options, PARTS) for name in options.parts]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
