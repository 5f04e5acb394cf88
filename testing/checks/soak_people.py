"""The people of the soak who do harm: a careless operator and a greedy user."""

from __future__ import annotations

import copy
import os
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from confluent_kafka import KafkaError, ThrottleEvent

from adoption_clients import ends
from brokers import Cluster, until
from schemas import expect
from soak_kafka import TIERED, Workload, await_metadata, send
from tiered import create
from tiered_clients import PARTITIONS, Writer, read_back
from tiered_undo import committed

MISTAKES = ("deletion", "truncation", "reset")
# These pools are small enough to fill in seconds.
MAX_REPLICAS, KEY_BYTES = 200, 4 << 20
POOLS = [f"max.replicas={MAX_REPLICAS}", f"conditional.append.total.bytes={KEY_BYTES}"]


def add_user(admin: Cluster, name: str, *acls: str) -> Cluster:
    """Creates a user with these arguments of `acl add`. Returns the same brokers with that user's login."""
    password = f"the password of {name}"
    admin.run("user", "add", name, "--password-stdin", text=password)
    for acl in acls:
        admin.run("acl", "add", "--principal", name, *acl.split())
    await_metadata(admin)
    user = copy.copy(admin)
    user.login, user.client_config = (name, password), None
    user.librdkafka = admin.librdkafka | {"sasl.username": name, "sasl.password": password}
    return user


class Operator:
    """Harms the topic `ledger` and its group `audit`, and undoes that by the commands of backup.md."""

    def __init__(self, admin: Cluster) -> None:
        self.admin = admin
        create(admin, "ledger", TIERED)
        self.writer = Writer(admin, "ledger", 20)
        self.undone: Counter[str] = Counter()
        self.is_harmed = False

    def write(self) -> None:
        """Writes to the topic, unless an undo is still to come, which would discard the records."""
        if not self.is_harmed:
            self.writer.step()

    def _exists(self, topic: str) -> bool:
        status, body = self.admin.http("GET", f"/api/v1/topics/{topic}")
        assert status in (200, 404), body
        return status == 200

    def _await_offsets(self, offset: int) -> None:
        until(f"audit at {offset}", lambda: committed(self.admin, "audit") == [offset for _ in PARTITIONS])

    def _reset(self, offset: int) -> None:
        self.admin.run("group", "reset-offsets", "audit", "--topic=ledger", f"--to-offset={offset}")
        self._await_offsets(offset)

    @contextmanager
    def mistake(self, kind: str) -> Iterator[None]:
        """Makes a mistake before the block, and undoes it afterwards."""
        self.writer.step()
        end, point = len(self.writer.records) // len(PARTITIONS), f"before-{self.undone.total()}"
        self._reset(end - 7)
        self.admin.run("backup", "create", "--name", point)
        if kind == "deletion":
            # A producer that knows the topic would create it anew. `tiered_undo.py` checks that case.
            records, self.writer = self.writer.records, Writer(self.admin, "ledger", 20)
            self.writer.records = records
            self.admin.run("topic", "delete", "ledger")
            until("the deletion", lambda: not self._exists("ledger") and not committed(self.admin, "audit"))
            undo = "topic restore ledger"
        elif kind == "truncation":
            self.admin.run("topic", "delete-records", "ledger", "--before=end")
            expect(ends(self.admin, "ledger", at_start=True), [end for _ in PARTITIONS])
            undo = f"topic restore ledger --point {point} --replace"
        else:
            self._reset(0)
            undo = f"group restore audit --point {point}"
        self.is_harmed = True
        yield
        self.is_harmed = False
        self.admin.run(*undo.split())
        self._await_offsets(end - 7)
        read_back(self.admin, self.writer)
        self.admin.run("backup", "delete", point)
        self.undone[kind] += 1

    def judge(self) -> str:
        """Each mistake was undone, and has stayed so."""
        assert self.undone.keys() == set(MISTAKES), f"only {self.undone} have happened"
        self.writer.step()
        read_back(self.admin, self.writer)
        return f"undone {dict(self.undone)}, with all {len(self.writer.records)} records and the group's offsets"


class Greed(Workload):
    """A user who always writes above its quota, and at times fills the pools. Other workloads allow no refusal."""

    ACLS = ("--topic=app. --prefix --operation=all",)

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        self.neighbor = self.user
        self.user = add_user(self.admin, "hog", "--topic=hog. --prefix --operation=all")
        self.admin.run("quota", "set", "--principal=hog", "--client-id=flood", "--produce=4KiB")
        create(self.admin, "hog.flood", ["retention.ms=5000", "segment.bytes=65536"])
        await_metadata(self.admin)
        self.throttles = self.rounds = 0
        self.flood = self.producer({"client.id": "flood", "throttle_cb": self._throttled})
        return [(0.05, self._step)]

    def _throttled(self, event: ThrottleEvent) -> None:
        self.throttles += event.throttle_time > 0

    def _step(self) -> None:
        # A write can wait for a slow broker, so even one write a second must exceed the quota.
        error = send(self.flood, "hog.flood", os.urandom(8000), "one").error()
        assert not error, error

    def progress(self) -> dict[str, int]:
        return {"writes throttled": self.throttles}

    def _take_keys(self, store: str) -> None:
        self.admin.run("kv", "create", store, "--replication-factor=3")
        await_metadata(self.admin)
        producer, size = self.producer(), 30_000
        for number in range(KEY_BYTES // size):
            if error := send(producer, store, b"mine", f"{number:0{size}}").error():
                assert error.code() == KafkaError.POLICY_VIOLATION and number * size > KEY_BYTES / 2, (number, error)
                return
        raise AssertionError("one user has got all memory for keys")

    def _take_replicas(self) -> list[str]:
        topics: list[str] = []
        for number in range(MAX_REPLICAS // 4):
            name = f"hog.{self.rounds}-{number}"
            status, body = self.user.http("POST", "/api/v1/topics", {"name": name, "partitions": 4})
            if status != 201:
                assert body["error"] == "POLICY_VIOLATION" and topics, body
                return topics
            topics.append(name)
        raise AssertionError("one user has got all replicas")

    def _is_named(self) -> bool:
        causes = self.admin.http("GET", "/api/v1/cluster/health")[1].get("causes", [])
        return any(one["kind"] == "pool-full" and "hog" in one["summary"] for one in causes)

    @contextmanager
    def hoard(self) -> Iterator[None]:
        """Takes keys and replicas until it is refused, and keeps them for a block. Another user still gets both."""
        store, other = f"hog.keys-{self.rounds}", f"app.{self.rounds}"
        self._take_keys(store)
        topics = self._take_replicas()
        until("the greedy user in the cluster's health", self._is_named)
        status, body = self.neighbor.http("POST", "/api/v1/topics", {"name": other, "partitions": 4})
        assert status == 201, body
        status, body = self.neighbor.http("PUT", f"/api/v1/topics/state/keys/{other}", 1)
        assert status == 200, body
        yield
        self.admin.run("topic", "delete", store, other, *topics)
        self.rounds += 1

    def judge(self) -> str:
        assert self.rounds and self.throttles, f"{self.rounds} full pools and {self.throttles} throttles prove nothing"
        until("the end of the pools' alarm", lambda: not self._is_named())
        return f"{self.throttles} writes throttled; {self.rounds} times refused keys and replicas that another user got"
