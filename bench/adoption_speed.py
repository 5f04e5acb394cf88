"""Measures adoption from Apache Kafka: a backlog, CPU beside MirrorMaker 2, the lag, and many partitions.

Run it with release builds of `millrace` and `millrace-bench` on an idle machine.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path

from confluent_kafka import Producer

from adoption_clients import QUIET, REPLICATED, Side, admin, create, ends, level, offsets
from apache_kafka import FAST_JAVA, Kafka, properties, running
from brokers import DEADLINE_SECONDS, Cluster, until
from etcd_speed import cpu_seconds, p99, spread
from machine import run as command
from tiered import run

RECORD_BYTES = 1024
SPEED_RATIO_MIN, CPU_RATIO_MAX, LAG_MS_MAX, GROWTH_MAX = 0.7, 0.2, 1000, 12


def bench(program: Path, side: Side, *arguments: str) -> float:
    """Runs the raw client, and returns its MB/s of values."""
    flags = [f"--bootstrap={side.bootstrap}", f"--record-size={RECORD_BYTES}", "--quiet", "--json=-"]
    return float(json.loads(command(program, *arguments, *flags))["runs"][0]["records_per_s"]) * RECORD_BYTES / 1e6


@cache
def fill(kafka: Kafka, program: Path, mebibytes: int) -> int:
    """Fills the topic `backlog`, warms Kafka up, and returns the number of records."""
    bench(program, kafka, "consume", "--topic=backlog", "--keep-topic", f"--fill-mib={mebibytes}", "--duration=5")
    os.sync()
    return sum(ends(kafka, "backlog"))


def watch(here: Cluster, topic: str, records: int, *others: subprocess.Popen[bytes]) -> list[float]:
    """Returns the MB/s of a copy, and the CPU seconds per GB of the broker and of `others`.

    The first tenth does not count, so that the start of a JVM is no part of its figure.
    """
    pids = [process.pid for process in (here.brokers[0].process, *others) if process]
    with admin(here) as client:

        def sample(least: int) -> list[float] | None:
            copied = sum(offsets(client, topic))
            return [copied, time.monotonic(), *map(cpu_seconds, pids)] if copied >= least else None

        first, last = (until(f"{n} records", partial(sample, n), 300) for n in (records // 10, records))
    copied, taken, *used = (after - before for before, after in zip(first, last, strict=True))
    gigabytes = copied * RECORD_BYTES / 1e9
    return [1000 * gigabytes / taken, *(one / gigabytes for one in used)]


def adopted(options: argparse.Namespace, records: int) -> list[float]:
    """Copies the backlog to a new broker, and returns the figures of `watch`."""
    with Cluster(options.binary, 1) as here:
        here.run("adopt", "--from", options.kafka.bootstrap, "--topics", "backlog")
        return watch(here, "backlog", records)


def summary(runs: list[float], digits: int = 0) -> str:
    """Describes the runs of a figure."""
    return f"{statistics.median(runs):.{digits}f} ({min(runs):.{digits}f} to {max(runs):.{digits}f})"


def backlog(options: argparse.Namespace) -> str:
    """Alternates between the copy, the raw consumer at Kafka, and the raw producer at a new broker."""
    records, short = fill(options.kafka, options.bench, options.mebibytes), ("--duration=3", "--warm-up=1")
    copy, read, intake = [], [], []
    for _ in range(options.rounds):
        read.append(bench(options.bench, options.kafka, "consume", "--topic=backlog", *short))
        with Cluster(options.binary, 1) as here:
            # With few bytes in flight, the producer would measure the latency of flushes.
            intake.append(bench(options.bench, here, "produce", "--connections=4", "--batch-size=1000000", *short))
        copy.append(adopted(options, records)[0])
    ratio = statistics.median(copy) / min(statistics.median(read), statistics.median(intake))
    result = f"MB/s: copy {summary(copy)}, raw consumer {summary(read)}, intake {summary(intake)}; ratio {ratio:.2f}"
    assert ratio >= SPEED_RATIO_MIN, result
    return result


def mirror_maker(options: argparse.Namespace, records: int) -> list[float]:
    """Like `adopted`, through MirrorMaker 2 with the default settings of its clients."""
    with Cluster(options.binary, 1) as here:
        settings = {"clusters": "a,b", "a->b.enabled": "true", "topics": "backlog", "plugin.discovery": "service_load"}
        settings |= {"a.bootstrap.servers": options.kafka.bootstrap, "b.bootstrap.servers": here.bootstrap}
        settings |= {"emit.heartbeats.enabled": "false", "sync.topic.acls.enabled": "false", "replication.factor": "1"}
        settings |= {f"{name}.topic.replication.factor": "1" for name in ("checkpoints", "heartbeats", "offset-syncs")}
        settings |= {f"{name}.storage.replication.factor": "1" for name in ("config", "offset", "status")}
        file = properties(here.folder / "mirror.properties", settings)
        with running(FAST_JAVA, here.folder / "log", "org.apache.kafka.connect.mirror.MirrorMaker", file) as process:
            return watch(here, "a.backlog", records, process)


def cpu(options: argparse.Namespace) -> str:
    """Compares the whole adopting broker with the process of MirrorMaker 2, without the broker behind that."""
    records = fill(options.kafka, options.bench, options.mebibytes)
    ours = [adopted(options, records)[1] for _ in range(options.rounds)]
    speed, broker, theirs = mirror_maker(options, records)
    ratio = statistics.median(ours) / theirs
    result = (
        f"CPU s/GB: adopting broker {summary(ours, 2)}, MirrorMaker 2 {theirs:.2f} at {speed:.0f} MB/s, "
        f"the broker behind it {broker:.2f}; ratio {ratio:.2f}"
    )
    assert ratio <= CPU_RATIO_MAX, result
    return result


def lag(options: argparse.Namespace) -> str:
    """Times how long three brokers take to commit the ends that Kafka shows. The sampling adds to the figure."""
    kafka = options.kafka
    create(kafka, "live", partitions=12)
    with (
        Cluster(options.binary, settings=[REPLICATED]) as here,
        admin(kafka) as theirs,
        admin(here) as ours,
        ThreadPoolExecutor(1) as pool,
    ):
        here.run("adopt", "--from", kafka.bootstrap, "--topics", "live")
        level(kafka, here, "live")
        flags = ["--topic=live", f"--rate={20e6 / RECORD_BYTES}", "--duration=30", "--warm-up=0"]
        load = pool.submit(bench, options.bench, kafka, "produce", *flags)
        waiting: list[tuple[float, list[int]]] = []
        lags = []
        while not load.done() or waiting:
            if not load.done():
                waiting.append((time.monotonic(), offsets(theirs, "live")))
            copied = offsets(ours, "live")
            while waiting and copied and all(a >= b for a, b in zip(copied, waiting[0][1], strict=True)):
                lags.append(1000 * (time.monotonic() - waiting.pop(0)[0]))
            assert not waiting or time.monotonic() - waiting[0][0] < DEADLINE_SECONDS, "the copy has stopped"
            time.sleep(0.02)
    result = f"at {load.result():.1f} MB/s: {spread(lags)}"
    assert load.result() > 19.5 and p99(lags) < LAG_MS_MAX, result
    return result


def partitions(options: argparse.Namespace) -> str:
    """Times the command and the copy of one record in each partition, in topics of ten partitions."""
    kafka, topics = options.kafka, [f"many-{number}" for number in range(500)]

    def adopt(count: int) -> float:
        with Cluster(options.binary, 1) as here, admin(here) as client:
            begun = time.monotonic()
            here.run("adopt", "--from", kafka.bootstrap, "--topics", "many-.*")
            # A few topics at a time keep the cost of watching linear.
            for some in (topics[at : at + 50] for at in range(0, count, 50)):
                until("the records", partial(lambda some: offsets(client, *some) == [1] * 500, some))
            return time.monotonic() - begun

    times = []
    for first, count in ((0, 50), (50, 500)):
        create(kafka, *topics[first:count], partitions=10)
        producer = Producer({**kafka.librdkafka, **QUIET, "enable.idempotence": True})
        for at in range(10 * first, 10 * count):
            producer.produce(topics[at // 10], "value", partition=at % 10)
        assert not producer.flush(DEADLINE_SECONDS)
        del producer
        os.sync()
        times.append([adopt(count) for _ in range(options.rounds)])
    ratio = statistics.median(times[1]) / statistics.median(times[0])
    result = f"500 in {summary(times[0], 2)} s, 5,000 in {summary(times[1], 2)} s; ratio {ratio:.1f}"
    assert ratio <= GROWTH_MAX, result
    return result


PARTS: dict[str, Callable[[argparse.Namespace], str]] = {one.__name__: one for one in (backlog, cpu, lag, partitions)}


def main() -> None:
    """Runs the measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    parser.add_argument("--bench", type=Path, default=Path("target/release/millrace-bench"))
    parser.add_argument("--mebibytes", type=int, default=2048, help="of the backlog")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    with Kafka(options.binary, {}, FAST_JAVA) as options.kafka:
        sys.exit(not all([run(name, options, PARTS) for name in options.parts]))


if __name__ == "__main__":
    main()
