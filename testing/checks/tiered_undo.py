"""The parts of `tiered.py` that check backup.md: an undo, locked and old buckets, and the numbers of requests."""

from __future__ import annotations

import argparse
import json
import random
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from threading import Lock

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from brokers import Cluster, until
from machine import RELEASES
from releases import built
from tiered_clients import LATEST, PARTITIONS, TIMEOUT, Reader, Records, Writer, note, offsets, read_back, repeating
from tiered_site import SMALL, await_remote, brokers, place, remote_check
from tiered_stores import S3, Directory, WatchedS3

TIERED, COMPACTED = "remote.storage.enable=true", "cleanup.policy=compact"
# By default librdkafka looks for a missing topic only every 5 minutes.
REFRESH_TIMEOUT = 420
POINTS_A_DAY = 288
# The executor puts `alive`, and each broker reads the store's id, every 30 s.
BEATS_A_DAY = 2880


def create(cluster: Cluster, topic: str, *configs: str, partitions: int = len(PARTITIONS)) -> None:
    """Creates a topic on all brokers."""
    shape = [f"--partitions={partitions}", f"--replication-factor={len(cluster.brokers)}"]
    cluster.run("topic", "create", topic, *shape, *(f"--config={config}" for config in configs))


def committed(cluster: Cluster, group: str) -> list[int]:
    """Returns the offsets of a group with one topic."""
    return [row["offset"] for row in cluster.http("GET", f"/api/v1/groups/{group}")[1].get("offsets", [])]


def values(cluster: Cluster, topic: str) -> list[str]:
    """Returns the records of a topic with one partition."""
    return cluster.run("consume", topic, "--from-beginning", "--exit-at-end").split()


class Application:
    """An idempotent producer, and a group of each protocol. The clients have their defaults, and never restart."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.cluster, self.topic, self.sent = cluster, topic, 0
        self.records: Records = {}
        self.errors: list[KafkaError] = []
        # The producer sends nothing while another thread has this lock.
        self.sending = Lock()
        create(cluster, topic)
        common = {**cluster.librdkafka, "log_level": 0, "error_cb": self.errors.append}
        self.producer = Producer({**common, "enable.idempotence": True})
        self.groups: dict[str, tuple[Consumer, list[bytes | None]]] = {}
        for protocol in ("classic", "consumer"):
            group = f"{topic}-{protocol}"
            cluster.run("group", "reset-offsets", group, "--topic", topic, "--to-offset", "0")
            consumer = Consumer({**common, "group.id": group, "group.protocol": protocol})
            consumer.subscribe([topic])
            self.groups[group] = consumer, []

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            note(self.records, message)

    def write(self) -> None:
        """Sends the next number."""
        with self.sending:
            self.sent += 1
            self.producer.produce(self.topic, str(self.sent), str(self.sent), on_delivery=self._delivered)
            self.producer.poll(0)

    def read(self) -> None:
        """Takes the records that have arrived."""
        for consumer, seen in self.groups.values():
            for message in consumer.consume(1000, 0.01):
                if error := message.error():
                    self.errors.append(error)
                else:
                    seen.append(message.value())

    def await_writes(self) -> None:
        """Waits until each partition has grown."""
        ends = partial(offsets, self.cluster, self.topic, LATEST)
        goal = max(ends()) + 10
        until(f"new records in each partition of {self.topic}", lambda: min(ends()) >= goal, REFRESH_TIMEOUT)

    def settle(self) -> list[int]:
        """Waits until both groups have committed the ends, and returns these. Each must have read each record once."""
        assert self.producer.flush(TIMEOUT) == 0, f"{self.topic}: records are not acknowledged"
        ends, written = offsets(self.cluster, self.topic, LATEST), Counter(self.records.values())

        def is_at_end(group: str) -> bool:
            return committed(self.cluster, group) == ends

        for group, (_, seen) in self.groups.items():
            until(f"{group} to commit {ends}", partial(is_at_end, group), REFRESH_TIMEOUT)
            # A commit can precede the return of its records to the application.
            with suppress(TimeoutError):
                until("the last records", partial(set(written).issubset, seen), 5)
            read = Counter(filter(None, seen))
            assert read == written, f"{group} skips {list(written - read)[:9]}, and repeats {list(read - written)[:9]}"
        with closing(Reader(self.cluster, self.topic)) as reader:
            reader.finish(self.records)
        return ends

    def close(self) -> None:
        """Ends the consumers."""
        for consumer, _ in self.groups.values():
            consumer.close()


def delete_and_restore(orders: Application, is_recreated: bool) -> None:
    """Makes the mistake, and undoes it. The producer rests from the point to the deletion, so no record is lost."""
    cluster = orders.cluster

    def recreate() -> bool:
        orders.producer.produce("orders", b"")
        orders.producer.flush(TIMEOUT)
        return cluster.http("GET", "/api/v1/topics/orders")[0] == 200

    with orders.sending:
        ends = orders.settle()
        cluster.run("group", "reset-offsets", "stopped", "--topic", "orders", "--to-offset", "7")
        cluster.run("backup", "create", "--name", "before")
        cluster.run("topic", "delete", "orders")
        until("the deletion of the offsets", lambda: not committed(cluster, "stopped"))
        if is_recreated:
            until("the producer to create the topic", recreate)
            cluster.run("topic", "restore", "orders", "--point", "before", "--replace")
    if not is_recreated:
        # Each client meets the missing topic, in two heartbeats and commits.
        time.sleep(10)
        cluster.run("topic", "restore", "orders")
    assert committed(cluster, "stopped") == [7 for _ in PARTITIONS]
    for group in orders.groups:
        found = committed(cluster, group)
        assert len(found) == len(ends) and all(map(int.__ge__, found, ends)), f"{group} has {found}, not {ends}"


def undo(options: argparse.Namespace, is_recreated: bool = False) -> str:
    """A deleted topic returns while its clients and others run, and its groups continue at their offsets."""
    settings = [] if is_recreated else ["auto.create.topics.enable=false"]
    with S3() as store, brokers(options.binary, store, 3, *settings) as cluster:
        cluster.run("cluster", "config", "--set", "remote.backup.all.enable=true")
        with (
            closing(Application(cluster, "orders")) as orders,
            closing(Application(cluster, "other")) as other,
            repeating(0.05, orders.read, other.read),
        ):
            with repeating(0.05, orders.write, other.write):
                orders.await_writes()
                delete_and_restore(orders, is_recreated)
                back = time.monotonic()
                orders.await_writes()
            orders.settle()
            seconds = time.monotonic() - back
            other.settle()
        assert not other.errors and not any(error.fatal() for error in orders.errors), (other.errors, orders.errors)
        remote_check(options.binary, store, "--no-probes", "--checksums")
    return (
        f"each group has read {len(orders.records)} of {orders.sent} records once, {seconds:.0f} s after the undo; "
        f"errors: {sorted({error.name() for error in orders.errors})}; none in {len(other.records)} other records"
    )


def fill(cluster: Cluster) -> Records:
    """Uploads transactions, a compacted topic and a group's offsets. Returns the committed records of the first."""
    create(cluster, "t", *SMALL)
    create(cluster, "keys", TIERED, COMPACTED, "remote.segment.ms=1000", partitions=1)
    producer, writer = Producer({**cluster.librdkafka, "log_level": 0}), Writer(cluster, "t", 100, True)
    for key in "abcdefgh":
        producer.produce("keys", key, key)
        assert producer.flush(TIMEOUT) == 0
        writer.step()
    cluster.run("group", "reset-offsets", "readers", "--topic", "t", "--to-offset", "77")
    await_remote(cluster, "t")
    return writer.records


def check_filled(cluster: Cluster, records: Records) -> None:
    """Checks that a restored cluster has all of `fill`, and goes on with uploads and points."""
    assert committed(cluster, "readers") == [77 for _ in PARTITIONS]
    assert values(cluster, "keys") == list("abcdefgh")
    writer = Writer(cluster, "t")
    writer.records |= records
    writer.step()
    await_remote(cluster, "t")
    read_back(cluster, writer)
    cluster.run("backup", "create")


def locked(options: argparse.Namespace) -> str:
    """A bucket that refuses deletions, or all writes, restores into a cluster that then needs only its own store."""
    with WatchedS3() as store:
        store.refused = {"DELETE"}
        with brokers(options.binary, store, 1) as lost:
            records = fill(lost)
            lost.run("backup", "create")
        for refused in ({"DELETE"}, {"DELETE", "PUT", "POST"}):
            with Directory() as own, brokers(options.binary, own, 3) as cluster:
                store.refused, store.calls = refused, []
                cluster.run("restore", "--from", *place(store), "--dry-run")
                cluster.run("restore", "--from", *place(store))
                writes = [call for call in store.calls if call[0] not in ("GET", "HEAD", "LIST")]
                assert not writes, writes
                store.refused |= {"GET", "HEAD", "LIST"}
                check_filled(cluster, records)
                remote_check(options.binary, own, "--no-probes", "--checksums")
    return f"{len(records)} records, a compacted topic and a group return from both, without an attempt to write"


def try_restore(cluster: Cluster, *arguments: str) -> bool:
    """Returns false while a takeover is refused, since a release without `alive` has written too recently."""
    try:
        cluster.run("restore", "--from", *arguments)
    except RuntimeError as error:
        if "has just written" not in str(error):
            raise
        time.sleep(10)
        return False
    return True


def restore_old(binary: Path, old: Path) -> str:
    """Restores a bucket of `old` by a copy, and then by a takeover."""
    with S3() as store:
        with brokers(old, store, 1, "remote.backup.interval.ms=1000") as lost:
            records, version = fill(lost), lost.run("--version").split()[1]
            if version == "0.1.0":
                # Release 0.1.2 prints that version, and has no points.
                version = "0.1.2"
                until(
                    "the group", lambda: any(b'"readers"' in store.read(p) for p in store.paths() if "/backups/" in p)
                )
            else:
                lost.run("backup", "create")
        with Directory() as own:
            for target, flags in ((own, []), (store, ["--take-over"])):
                with brokers(binary, target, 1) as cluster:
                    until(
                        "the old cluster's silence", partial(try_restore, cluster, *place(store), *flags), 3 * TIMEOUT
                    )
                    check_filled(cluster, records)
                    remote_check(binary, target, "--no-probes", "--checksums")
    return version


def old_buckets(options: argparse.Namespace) -> str:
    """The buckets of all releases with tiered storage can be restored."""
    # Each takeover waits 11 minutes for the old cluster's silence.
    with ThreadPoolExecutor() as pool:
        versions = list(pool.map(partial(restore_old, options.binary), options.old or map(built, RELEASES[2:])))
    return f"the buckets of {', '.join(versions)} are copied and taken over"


def is_beat(path: str) -> bool:
    """Returns whether the calls for `path` follow the clock, and not the points."""
    return path.endswith("/alive") or "/ids/" in path


def count(calls: list[tuple[str, str]], verb: str, part: str) -> int:
    """Returns the number of calls with `verb` whose path has `part`."""
    return sum(own == verb and part in path for own, path in calls)


def calls_of_restores(binary: Path, points: int) -> dict[str, int]:
    """Spreads 4 MB in each topic over so many points. Returns the calls that restore and read each topic."""
    topics, calls = {"plain": [TIERED], "compacted": [TIERED, COMPACTED]}, {}
    written = [random.Random(number).randbytes(2000).hex() for number in range(1000)]
    with WatchedS3() as store:
        with brokers(binary, store, 1, "cluster.id=lost", "remote.backup.interval.ms=10") as lost:
            producer = Producer({**lost.librdkafka, "enable.idempotence": True, "log_level": 0})
            for topic, configs in topics.items():
                create(lost, topic, *configs, partitions=1)
            for number, value in enumerate(written, 1):
                for topic in topics:
                    producer.produce(topic, value, str(number))
                if number % (len(written) // points) == 0:
                    assert producer.flush(TIMEOUT) == 0
                    # The first point may have been measured before these records.
                    store.calls.clear()
                    until("two points", lambda: count(store.calls, "PUT", "/points/") >= 2)
            lost.run("backup", "create")
        for topic in topics:
            with brokers(binary, store, 1) as cluster:
                store.calls.clear()
                cluster.run("restore", "--from", *place(store), "--cluster", "lost", "--topic", topic)
                assert values(cluster, topic) == written, f"{topic} has other records"
                calls[topic] = sum(not is_beat(path) for _, path in store.calls)
    return calls


def restore_calls(options: argparse.Namespace) -> str:
    """With ten times the points and the same bytes, a restore makes at most twice the calls."""
    few, many = (calls_of_restores(options.binary, points) for points in (100, 1000))
    result = "; ".join(f"{topic}: {few[topic]} calls after 100 points, {many[topic]} after 1,000" for topic in few)
    assert all(many[topic] <= 2 * few[topic] for topic in few), result
    return result


def calls_of_a_day(binary: Path, interval: int) -> list[tuple[str, str]]:
    """Returns the calls of a day in which `interval` ms stand for 5 minutes. Topics' folders get their names."""
    day = POINTS_A_DAY * interval
    settings = [f"remote.backup.interval.ms={interval}", f"log.retention.check.interval.ms={interval}"]
    settings += [f"remote.backup.retention.ms={day}", f"remote.sweep.interval.ms={day}"]
    with WatchedS3() as store, brokers(binary, store, 1, *settings) as cluster:
        hourly = [TIERED, f"remote.segment.ms={day // 24}"]
        create(cluster, "busy", *hourly, f"retention.ms={day // 2}", partitions=1)
        create(cluster, "idle", *hourly, partitions=1)
        cluster.run("produce", "idle", text="once\n")
        producer = Producer({**cluster.librdkafka, "log_level": 0})
        with closing(Consumer({**cluster.librdkafka, "group.id": "readers", "log_level": 0})) as consumer:

            def commit(error: KafkaError | None, message: Message) -> None:
                assert not error, error
                consumer.commit(offsets=[TopicPartition("busy", 0, (message.offset() or 0) + 1)], asynchronous=False)

            def step() -> None:
                producer.produce("busy", random.randbytes(20_000), on_delivery=commit)
                assert producer.flush(TIMEOUT) == 0

            with repeating(interval / 5000, step):
                # The first records leave the log after half a day, and the last point a day later.
                time.sleep(1.7 * day / 1000)
                store.calls.clear()
                time.sleep(day / 1000)
                calls = [call for call in store.calls if not is_beat(call[1])]
        point = json.loads(cluster.run("backup", "create", "--json"))["points"][0]["path"]
        for topic in json.loads(store.read(point))["backup"]["topics"]:
            calls = [(verb, path.replace(topic["folder"], f"{topic['name']}/")) for verb, path in calls]
    return calls


def requests(options: argparse.Namespace) -> str:
    """Measures the requests for each point in the steady state, and gives those of a day at the defaults."""
    calls = calls_of_a_day(options.binary, options.interval_ms)
    points, backups = count(calls, "PUT", "/points/"), count(calls, "PUT", "/backups/")
    assert points > POINTS_A_DAY / 3, f"only {points} points: raise --interval-ms"
    for part in ("/points/", "/manifests/", "/data/"):
        put, deleted = count(calls, "PUT", part), count(calls, "DELETE", part)
        assert 0.7 * put < deleted < 1.3 * put, f"no steady state in {part}: {put} puts, {deleted} deletions"
    daily: dict[str, dict[str, float]] = {"cluster": {}, "busy": {}, "idle": {}}
    for verb, path in calls:
        owner = next((topic for topic in ("busy", "idle") if path.startswith(f"{topic}/")), "cluster")
        # The short day has fewer points than a real one, since each takes time. Backups have their own pace.
        rounds = POINTS_A_DAY if owner == "idle" else backups if "/backups/" in path else points
        daily[owner][verb] = daily[owner].get(verb, 0) + POINTS_A_DAY / rounds
    assert 0 < sum(daily["idle"].values()) < 10, f"an idle partition needs only a check and a sweep: {daily['idle']}"
    lines = [f"{points} points; each broker also reads the store's id {BEATS_A_DAY} times a day"]
    for owner, verbs in daily.items():
        each = ", ".join(f"{number / POINTS_A_DAY:.2f} {verb}" for verb, number in sorted(verbs.items()))
        # The short day has its sweep, but only one of the hourly checks.
        verb, fixed = ("PUT", BEATS_A_DAY) if owner == "cluster" else ("LIST", 23)
        verbs[verb] = verbs.get(verb, 0) + fixed
        whole = ", ".join(f"{number:.0f} {verb}" for verb, number in sorted(verbs.items()))
        lines.append(f"  {owner}: {each} for each point; {sum(verbs.values()):.0f} a day ({whole})")
    return "\n".join(lines)


PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    "undo": undo,
    "undo-replace": partial(undo, is_recreated=True),
    "locked": locked,
    "old-buckets": old_buckets,
    "restore-calls": restore_calls,
    "requests": requests,
}
