"""The automatic rebalance of the soak."""

from __future__ import annotations

from collections import Counter

from confluent_kafka.cimpl import NewTopic

import adoption_clients
from adoption_clients import read, results, text, write
from brokers import Cluster
from soak_kafka import await_metadata
from tiered import flags

# Broker 3 lacks a fifth of its share without these, and a rebalance begins at a tenth.
PARTITIONS = 30
SETTINGS = ["auto.rebalance.enable=true", "auto.rebalance.delay.ms=4s"]


class Rebalance:
    """Puts a topic on two of the three brokers. The cluster must spread it by itself, and keep its records."""

    def __init__(self, admin: Cluster) -> None:
        self.admin = admin
        self.topics: list[str] = []
        self.written: list[str] = []
        self.was_refused = False
        self.moved = self.verified = 0

    def _switch_on(self) -> None:
        self.admin.run("cluster", "config", *flags("--set", SETTINGS))

    def tilt(self) -> None:
        """Creates a topic without replicas on broker 3."""
        self.topics.append(name := f"tilted-{len(self.topics)}")
        places = [[1 + at % 2, 2 - at % 2] for at in range(PARTITIONS)]
        topic = NewTopic(name, PARTITIONS, replica_assignment=places, config={"min.insync.replicas": "1"})
        with adoption_clients.admin(self.admin) as client:
            results(client.create_topics([topic]))
        await_metadata(self.admin)
        self.written = write(self.admin.librdkafka, name, 20 * PARTITIONS)

    def upgraded(self) -> None:
        """With these settings, the old release would refuse all others. So they must be refused until it is gone."""
        try:
            self._switch_on()
        except RuntimeError as refusal:
            assert "finalize" in str(refusal), refusal
            self.was_refused = True
        else:
            raise AssertionError("the automatic rebalance is on before the finalization")

    def finalized(self) -> None:
        """Switches the automatic rebalance on for the rest of the soak."""
        assert not self._held()[3], "replicas have moved before the finalization"
        self._switch_on()

    def _held(self) -> Counter[int]:
        status, rows = self.admin.http("GET", f"/api/v1/topics/{self.topics[-1]}/partitions")
        assert status == 200, rows
        return Counter(broker for row in rows for broker in row["replicas"])

    def _operations(self) -> list[dict[str, object]]:
        status, operations = self.admin.http("GET", "/api/v1/cluster/operations")
        assert status == 200, operations
        return list(operations)

    def is_level(self) -> bool:
        """Writes to each partition. Returns whether broker 3 has got at least half of its share, and nothing moves."""
        self.written += write(self.admin.librdkafka, self.topics[-1], PARTITIONS)
        held = self._held()
        is_at_rest = held.total() == 2 * PARTITIONS and all(one["state"] != "running" for one in self._operations())
        return is_at_rest and held[3] >= PARTITIONS / 3

    def verify(self) -> None:
        """Reads the spread topic, and deletes it, so that the next one tilts the cluster as much."""
        found = [text(record) for record in read(self.admin, self.topics[-1])]
        assert sorted(found) == sorted(self.written), f"{len(found)} records were read, and {len(self.written)} written"
        self.moved += self._held()[3]
        self.verified += len(found)
        self.admin.run("topic", "delete", self.topics[-1])

    def judge(self) -> str:
        """Each move was the cluster's own."""
        operations = self._operations()
        assert self.was_refused and operations and all(one["automatic"] for one in operations), operations
        return f"{len(operations)} automatic rebalances have moved {self.moved} replicas; {self.verified} records kept"
