"""Checks that a cluster which levels itself comes to rest.

Usage: `levelling.py BINARY [--minutes 60]`. Three brokers in three racks take a steady load, with
`auto.rebalance.enable` and `leader.preferred.racks`. A fourth broker with a larger disk joins at the start. In the
second half of the run, no replica and no leadership may move. At the end, every acknowledged record must be readable.

As root, the disks are filesystems in memory. Otherwise `max.log.bytes` stands for their sizes.
"""

from __future__ import annotations

import argparse
import os
import random
import time
from collections import Counter
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from brokers import Broker, Cluster
from machine import isolate, passed, run

# The rack and the MiB of the disk of each broker. The last one joins late.
BROKERS = [("a", 1024), ("b", 1536), ("c", 1536), ("a", 2048)]
PREFERRED = {1, 2, 4}
# The partitions, the replicas and the settings of each topic. Retention makes the sizes of `rolling` rise and fall.
TOPICS = {
    "kept": (18, 3, []),
    "pairs": (6, 2, []),
    "rolling": (6, 3, ["segment.bytes=1MiB", "retention.bytes=1MiB"]),
}
# Short waits give the cluster many more chances to move than the defaults would.
SETTINGS = ["auto.rebalance.enable=true", "auto.rebalance.delay.ms=20s", "leader.preferred.racks=A, b"]
AT_START = ["leader.imbalance.check.interval.seconds=10", "log.retention.check.interval.ms=10s"]
RECORD_BYTES, RECORDS_PER_SECOND, FIRST_RECORDS, LOOK_SECONDS = 1_000, 20, 30_000, 15

Place = tuple[str, int]


class State(NamedTuple):
    """The brokers of one partition. The epoch reveals a leadership that has left and returned between two looks."""

    replicas: list[int]
    leader: int
    epoch: int


class Load:
    """Writes numbered records, of which some partitions get three times as many as others."""

    def __init__(self, cluster: Cluster) -> None:
        self.producer = Producer({**cluster.librdkafka, "enable.idempotence": True, "linger.ms": 50})
        self.places = [(topic, number) for topic, (count, _, _) in TOPICS.items() for number in range(count)]
        self.acknowledged: dict[Place, dict[int, bytes | None]] = {place: {} for place in self.places}
        self.errors: list[KafkaError] = []
        self.sent = 0
        self.random = random.Random(1)

    def write(self, count: int) -> None:
        for topic, number in self.random.choices(self.places, [1 + at % 3 for _, at in self.places], k=count):
            self.sent += 1
            self.producer.produce(topic, b"x" * RECORD_BYTES, b"%d" % self.sent, number, on_delivery=self._note)
        assert self.producer.flush(300) == 0 and not self.errors, self.errors

    def _note(self, error: KafkaError | None, record: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.acknowledged[record.topic() or "", record.partition() or 0][record.offset() or 0] = record.key()

    def verify(self, cluster: Cluster) -> int:
        """Reads all acknowledged records that retention has left, and returns their number."""
        consumer = Consumer({**cluster.librdkafka, "group.id": "unused", "enable.auto.commit": False})
        missing: dict[tuple[str | None, int | None, int | None], bytes | None] = {}
        starts = []
        for (topic, number), keys in self.acknowledged.items():
            start = consumer.get_watermark_offsets(TopicPartition(topic, number), 60)[0] if topic == "rolling" else 0
            assert start <= max(keys), f"{topic}-{number} has lost its newest record"
            starts.append(TopicPartition(topic, number, start))
            missing |= {(topic, number, offset): key for offset, key in keys.items() if offset >= start}
        consumer.assign(starts)
        count = len(missing)
        while missing:
            record = consumer.poll(120)
            assert record and not record.error(), f"{len(missing)} records are lost, as {next(iter(missing))}"
            at = (record.topic(), record.partition(), record.offset())
            assert missing.pop(at, None) == record.key(), f"another record is at {at}"
        consumer.close()
        return count


def equip(cluster: Cluster) -> None:
    """Gives each broker its rack and its disk."""
    for broker, (rack, mib) in zip(cluster.brokers, BROKERS, strict=True):
        broker.flags += ["--set", f"broker.rack={rack}"]
        if os.geteuid():
            broker.flags += ["--set", f"max.log.bytes={mib}MiB"]
        else:
            disk = f"/dev/shm/{broker.log.parent.name}"
            run("mount", "--mkdir", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", disk)
            broker.flags[broker.flags.index("--data-dir") + 1] = f"{disk}/data"


def get(cluster: Cluster, path: str) -> Any:
    status, body = cluster.http("GET", f"/api/v1/{path}")
    assert status == 200, f"{path}: {body}"
    return body


def look(cluster: Cluster) -> dict[Place, State]:
    return {
        (topic, one["partition"]): State(one["replicas"], one["leader"], one["leader_epoch"])
        for topic in TOPICS
        for one in get(cluster, f"topics/{topic}/partitions")
    }


def watch(cluster: Cluster, load: Load, seconds: float, before: dict[Place, State]) -> Counter[str]:
    """Writes for `seconds`, and counts the changes since `before`, which it updates."""
    changes = Counter(replicas=0, leaders=0, operations=-len(get(cluster, "cluster/operations")))
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for _ in range(LOOK_SECONDS):
            next_write = time.monotonic() + 1
            load.write(RECORDS_PER_SECOND)
            time.sleep(max(0, next_write - time.monotonic()))
        now = look(cluster)
        moved = sum(now[place].replicas != before[place].replicas for place in now)
        elected = sum(now[place].epoch != before[place].epoch for place in now)
        if moved or elected:
            print(f"{time.strftime('%T')}: {moved} partitions have other replicas, {elected} a new epoch", flush=True)
        changes.update(replicas=moved, leaders=elected)
        before.update(now)
    changes.update(operations=len(get(cluster, "cluster/operations")))
    return changes


def check_result(cluster: Cluster, states: dict[Place, State]) -> None:
    """A cluster that never moves anything would be at rest too."""
    held = Counter(broker for state in states.values() for broker in state.replicas)
    assert held[4] > held[1] > 0, f"the larger disk of the rack should hold more: {held}"
    led = Counter(state.leader for state in states.values())
    assert set(led) == PREFERRED, f"the leaders should be in the preferred racks: {led}"
    operations = get(cluster, "cluster/operations")
    assert all(one["automatic"] and one["state"] == "done" for one in operations), operations
    assert len(operations) <= 2, f"only the growing pauses have calmed the cluster: {operations}"
    kinds = {cause["kind"] for cause in get(cluster, "cluster/health")["causes"]}
    assert not kinds & {"broker-empty", "broker-lopsided", "unknown-rack"}, kinds
    passed(f"by broker, the replicas are {sorted(held.items())} and the leaderships {sorted(led.items())}")


def check(cluster: Cluster, late: Broker, minutes: float) -> None:
    for topic, (partitions, replicas, settings) in TOPICS.items():
        flags = ["--partitions", str(partitions), "--replication-factor", str(replicas)]
        cluster.run("topic", "create", topic, *flags, *(word for one in settings for word in ("--set", one)))
    load = Load(cluster)
    load.write(FIRST_RECORDS)
    states = look(cluster)
    cluster.run("cluster", "config", *(word for one in SETTINGS for word in ("--set", one)))
    cluster.brokers.append(late)
    cluster.start(late)
    print(f"first half: {dict(watch(cluster, load, minutes * 30, states))}", flush=True)
    changes = watch(cluster, load, minutes * 30, states)
    print(f"second half: {dict(changes)}", flush=True)
    passed(f"{load.sent} records were acknowledged, and the {load.verify(cluster)} within retention are readable")
    check_result(cluster, states)
    assert not any(changes.values()), "the cluster has not come to rest"
    passed(f"nothing has moved in the second half of {minutes:g} minutes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--minutes", type=float, default=60)
    options = parser.parse_args()
    if not os.geteuid():
        isolate()
        run("mount", "-t", "tmpfs", "tmpfs", "/dev/shm")
    cluster = Cluster(options.binary, len(BROKERS), settings=AT_START)
    equip(cluster)
    late = cluster.brokers.pop()
    cluster.librdkafka["bootstrap.servers"] = cluster.bootstrap = ",".join(one.bootstrap for one in cluster.brokers)
    with cluster:
        try:
            check(cluster, late, options.minutes)
        except Exception:
            for broker in cluster.brokers:
                lines = [line for line in broker.log.read_text().splitlines() if "in-sync replicas have" not in line]
                print(f"the log of {broker.log.parent.name} ends with:", *lines[-100:], sep="\n")
            raise


if __name__ == "__main__":
    main()
