"""Measures the cost of a new broker for a test, beside Apache Kafka in alternating runs.

Kafka gets the settings of a test too: no rebalance delay, internal topics of one partition, and small buffers.
"""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic

from apache_kafka import FAST_JAVA, Kafka
from millrace import Millrace

TOPIC = "orders"
ROWS = ("start until ready, with a topic (s)", "start until a group's first record (s)", "resident memory then (MB)")


def resident(pid: int) -> float:
    """Returns the megabytes of a process and its descendants."""
    own = int(Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]) * 1024 / 1e6
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return own + sum(resident(int(child)) for child in children)


def first_record(start: float, bootstrap: str, pid: int) -> list[float]:
    """Writes a record to a ready broker, and reads it as a group. Returns the figures of `ROWS`."""
    ready = time.monotonic() - start
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce(TOPIC, b"first")
    assert producer.flush(120) == 0
    group = Consumer({"bootstrap.servers": bootstrap, "group.id": "readers", "auto.offset.reset": "earliest"})
    with closing(group):
        group.subscribe([TOPIC])
        record = group.poll(120)
        assert record is not None and record.value() == b"first"
        return [ready, time.monotonic() - start, resident(pid)]


def run_millrace(binary: Path) -> list[float]:
    start = time.monotonic()
    with Millrace(binary=binary, topics={TOPIC: 1}) as cluster:
        return first_record(start, cluster.bootstrap, cluster.pid)


def run_kafka(binary: Path) -> list[float]:
    """The times include the formatting of the data directory, which each new Kafka needs."""
    kafka = Kafka(binary, {"authorizer.class.name": ""}, FAST_JAVA)
    kafka.settings["listeners"] = str(kafka.settings["listeners"]).replace(f"SASL_SSL://{kafka.secure},", "")
    start = time.monotonic()
    with kafka:
        admin = AdminClient({"bootstrap.servers": kafka.bootstrap, "log_level": 0})
        admin.create_topics([NewTopic(TOPIC, 1)])[TOPIC].result()
        assert kafka.process
        return first_record(start, kafka.bootstrap, kafka.process.pid)


def measure(binary: Path, runs: int) -> dict[str, list[list[float]]]:
    """Returns the values of Millrace and those of Kafka, for each of `ROWS`."""
    # The first pair installs Kafka and fills the page cache, so it does not count.
    pairs = [(run_millrace(binary), run_kafka(binary)) for _ in range(runs + 1)][1:]
    return {name: [[round(pair[side][row], 3) for pair in pairs] for side in (0, 1)] for row, name in enumerate(ROWS)}
