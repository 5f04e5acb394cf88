"""Checks tiered storage with real stores and real clients.

Usage: `tiered.py BINARY [PART...]`. The outage mostly waits, so it runs beside the other parts. The logs of a failed
part's brokers stay in `target/checks/tiered-logs`.
"""

from __future__ import annotations

import argparse
import random
import signal
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Producer

import tiered_clients as clients
import tiered_disaster
import tiered_undo
from brokers import Broker, Cluster, until
from tiered_clients import LAST_TIERED, LATEST, LOCAL_START, PARTITIONS, TIMEOUT, Reader, Writer, offsets
from tiered_site import SMALL, await_remote, brokers, place, remote_check
from tiered_stores import S3, Azure, Directory, Hdfs, Readable, Store
from tiered_tools import kafka_tool

SEGMENT = 128 << 20


def flags(flag: str, values: list[str]) -> list[str]:
    """Puts `flag` before each value."""
    return [word for value in values for word in (flag, value)]


def create(cluster: Cluster, topic: str, configs: list[str], replicas: int | None = None) -> None:
    """Creates a topic, by default on all brokers."""
    shape = ["--partitions", str(len(PARTITIONS)), "--replication-factor", str(replicas or len(cluster.brokers))]
    cluster.run("topic", "create", topic, *shape, *flags("--config", configs))


def metric(cluster: Cluster, broker: Broker, name: str) -> float:
    """Returns the sum of a metric over its labels."""
    lines = cluster.http("GET", "/metrics", broker=broker)[1].splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


def await_cause(cluster: Cluster, topic: str, words: str) -> None:
    """Waits until both `explain` and a log name a cause."""
    path = f"/api/v1/topics/{topic}/explain"
    until(f"'{words}' in the explanation", lambda: words in str(cluster.http("GET", path)[1]))
    until(f"'{words}' in a log", lambda: any(words in broker.log.read_text() for broker in cluster.brokers))


def contract(kind: Callable[[], Store], options: argparse.Namespace) -> str:
    """A store has the properties that tiered storage needs."""
    with kind() as store:
        remote_check(options.binary, store)
    return "all probes pass"


def disturb(cluster: Cluster, topic: str, rng: random.Random) -> None:
    """Kills or pauses a leader until another broker has led for a while."""
    partition = rng.choice(PARTITIONS)
    leader, _ = clients.ask_leader(cluster, topic, partition, LATEST)
    assert leader.process
    if rng.randrange(2):
        leader.kill()
    else:
        leader.process.send_signal(signal.SIGSTOP)
    clients.ask_leader(cluster, topic, partition, LATEST)
    time.sleep(rng.random())
    if leader.process:
        leader.process.send_signal(signal.SIGCONT)
    else:
        cluster.start(leader)
    time.sleep(rng.uniform(0.5, 2.5))
    assert all(broker.process and broker.process.poll() is None for broker in cluster.brokers), "a broker has ended"


def faults(kind: Callable[[], Readable], options: argparse.Namespace) -> str:
    """Every acknowledged record survives kills, pauses and outages, and a sweep leaves exactly the spared objects."""
    rng, sweep = random.Random(options.seed), 20
    settings = ["remote.store.timeout.ms=4000", f"remote.sweep.interval.ms={sweep * 1000}"]
    with kind() as store, brokers(options.binary, store, 3, *settings) as cluster:
        for topic in ("plain", "transactions"):
            create(cluster, topic, SMALL)
        plain, transactions = writers = Writer(cluster, "plain", 40), Writer(cluster, "transactions", 30, True)
        with closing(Reader(cluster, transactions.topic)) as reader:
            with clients.repeating(0.6, plain.step, transactions.step, reader.replay):
                for number in range(options.faults):
                    if number % 10 == 4:
                        (store.down if number % 30 == 14 else store.hang)()
                    disturb(cluster, rng.choice(writers).topic, rng)
                    if number % 10 == 5:
                        store.up()
                store.up()
            reader.finish(transactions.records)
        for writer in writers:
            writer.step()
            await_remote(cluster, writer.topic)
        swept = time.monotonic() + 1.5 * sweep
        for writer in writers:
            clients.read_back(cluster, writer)
            clients.read_back_by_java(cluster, writer)
        time.sleep(max(0, swept - time.monotonic()))
        found, needed = until("a listing of the store", store.audit)
        assert needed and found == needed, f"orphans: {sorted(found - needed)}, dangling: {sorted(needed - found)}"
        remote_check(options.binary, store, "--no-probes", "--checksums")
    records = f"{len(plain.records)} plain, {len(transactions.records)} committed and {transactions.aborted} aborted"
    return f"{options.faults} faults, {records} records, {len(found)} objects"


def restore(kind: Callable[[], Readable], options: argparse.Namespace, takes_over: bool = False) -> str:
    """A new cluster gets each record and the offsets of a group from the store alone, and goes on uploading."""
    with kind() as store:
        with brokers(options.binary, store, 3, "remote.backup.interval.ms=1000") as lost:
            create(lost, "t", SMALL)
            old = Writer(lost, "t", 100, True)
            for _ in range(20):
                old.step()
            await_remote(lost, "t")
            lost.run("group", "reset-offsets", "readers", "--topic", "t", "--to-offset", "77")
            lost.run("backup", "create")
        with brokers(options.binary, store, 3) as cluster:
            cluster.run("restore", "--from", *place(store), *(["--take-over"] if takes_over else []))
            rows = cluster.http("GET", "/api/v1/groups/readers")[1]["offsets"]
            assert [row["offset"] for row in rows] == [77 for _ in PARTITIONS], rows
            new = Writer(cluster, "t")
            new.step()
            assert not new.records.keys() & old.records.keys(), "new records have the offsets of restored ones"
            new.records |= old.records
            await_remote(cluster, "t")
            clients.read_back(cluster, new)
            remote_check(options.binary, store, "--no-probes", "--checksums")
    return f"{len(old.records)} committed records, none of {old.aborted} aborted ones, and a group"


def disaster(options: argparse.Namespace) -> str:
    """Three brokers are lost under transactions, registrations and locks, and restored as backup.md says."""
    settings = ["remote.backup.interval.ms=2000", "schema.registry.enable=true"]
    with S3() as store:
        with brokers(options.binary, store, 3, *settings) as lost:
            given = tiered_disaster.lose(lost, random.Random(options.seed))
        with brokers(options.binary, store, 3, *settings) as cluster:
            cluster.run("restore", "--from", *place(store), "--dry-run")
            cluster.run("restore", "--from", *place(store))
            result = tiered_disaster.check(cluster, given)
            remote_check(options.binary, store, "--no-probes", "--checksums")
    return result


def outage(options: argparse.Namespace) -> str:
    """While the store first hangs and then is gone, clients at the tail see no error, and nothing local is deleted."""
    with S3() as store, brokers(options.binary, store, 3) as cluster:
        create(cluster, "t", [*SMALL[:1], "local.retention.ms=10000", "remote.segment.ms=10000"])
        writer = Writer(cluster, "t")
        with closing(Reader(cluster, "t")) as reader:
            with clients.repeating(0.5, writer.step, reader.step):
                until("local deletions", lambda: min(offsets(cluster, "t", LOCAL_START)) > 0)
                store.hang()
                time.sleep(options.outage_seconds / 2)
                await_cause(cluster, "t", "did not answer")
                tiered = offsets(cluster, "t", LAST_TIERED)
                store.down()
                time.sleep(options.outage_seconds / 2)
                await_cause(cluster, "t", "the store is unreachable")
            reader.finish(writer.records)
            assert not writer.errors + reader.errors, writer.errors + reader.errors
        # A restore point uploads a part of a segment, and that segment stays.
        starts = offsets(cluster, "t", LOCAL_START)
        assert all(0 < start <= last + 1 for start, last in zip(starts, tiered, strict=True)), (starts, tiered)
        store.up()
        back = time.monotonic()
        await_remote(cluster, "t")
        seconds = time.monotonic() - back
        clients.read_back(cluster, writer)
    return f"{len(writer.records)} records and no error in {options.outage_seconds} s; caught up in {seconds:.0f} s"


def mistakes(options: argparse.Namespace) -> str:
    """A wrong bucket, prefix or secret is named, and nothing local is deleted until it is corrected."""
    with S3() as store, brokers(options.binary, store, 1) as cluster:
        create(cluster, "t", SMALL)
        broker, writer = cluster.brokers[0], Writer(cluster, "t")
        right_flags, right_keys = broker.flags, store.credentials.read_text()
        writer.step()
        await_remote(cluster, "t")
        starts = offsets(cluster, "t", LOCAL_START)
        for right, wrong, words in [
            ("s3://millrace/", "s3://missing/", "the bucket does not exist"),
            ("s3://millrace/", "s3://millrace/other/", "remote.store.url"),
            (S3.SECRET, f"{S3.SECRET}-old", "refuses the credentials"),
        ]:
            broker.kill()
            broker.flags = [flag.replace(right, wrong) for flag in right_flags]
            store.credentials.write_text(right_keys.replace(right, wrong))
            cluster.start(broker)
            with clients.repeating(0.1, writer.step):
                time.sleep(5)
                await_cause(cluster, "t", words)
            assert offsets(cluster, "t", LOCAL_START) == starts, f"records were deleted with {wrong}"
        store.credentials.write_text(right_keys)
        await_remote(cluster, "t")
        clients.read_back(cluster, writer)
    return "each cause is named, and new credentials need no restart"


def corruption(options: argparse.Namespace) -> str:
    """A corrupt object is named and never served, and its consumer goes on when the object is repaired."""
    with Directory() as store, brokers(options.binary, store, 1) as cluster:
        create(cluster, "t", SMALL)
        writer = Writer(cluster, "t")
        writer.step()
        await_remote(cluster, "t")
        path = min(store.listed(max(path for path in store.paths() if "/0/manifests/" in path))[0])
        intact = store.read(path)
        (store.root / path).write_bytes(intact[:80] + bytes([intact[80] ^ 1]) + intact[81:])
        with closing(Reader(cluster, "t")) as reader:
            with clients.repeating(0.1, reader.step):
                await_cause(cluster, "t", "checksum")
                await_cause(cluster, "t", path)
                until("the other partitions", lambda: reader.ended == {1, 2})
            assert all(partition != 0 for partition, _ in reader.records)
            (store.root / path).write_bytes(intact)
            reader.finish(writer.records)
    return "the object is named and not served"


def kafka_tools(options: argparse.Namespace) -> str:
    """Kafka's scripts switch tiering on and off, and show the offsets of both tiers."""
    with Directory() as store, brokers(options.binary, store, 1) as cluster:
        configs = partial(kafka_tool, "kafka-configs.sh", cluster.bootstrap, "--topic", "t")

        def expect(when: str, offset: int) -> None:
            lines = kafka_tool("kafka-get-offsets.sh", cluster.bootstrap, "--topic", "t", "--time", when).split()
            assert lines == [f"t:{partition}:{offset}" for partition in PARTITIONS], f"{when}: {lines}"

        create(cluster, "t", [])
        writer = Writer(cluster, "t")
        writer.step()
        configs("--alter", "--add-config", ",".join(SMALL))
        await_remote(cluster, "t")
        configs("--alter", "--delete-config", "remote.segment.ms")
        writer.step()
        assert "remote.storage.enable=true" in configs("--describe")
        expected = {"earliest": 0, "1": 0, "latest-tiered": 4, "earliest-local": 5, "earliest-pending-upload": 5}
        for when, offset in (expected | {"latest": 10}).items():
            expect(when, offset)
        with suppress(RuntimeError):
            configs("--alter", "--add-config", "remote.storage.enable=false")
            raise AssertionError("tiering was switched off without remote.log.delete.on.disable")
        cluster.run("backup", "create")
        configs("--alter", "--add-config", "remote.storage.enable=false,remote.log.delete.on.disable=true")
        cluster.run("backup", "erase", "t", "--yes")
        until("the objects to be deleted", lambda: not store.audit()[0])
        expect("earliest", 5)
    return "kafka-configs.sh and kafka-get-offsets.sh work"


def decommission(options: argparse.Namespace) -> str:
    """A new replica copies at most two segments, even though its leader still has all records on its disk."""
    with Directory() as store, brokers(options.binary, store, 4) as cluster:
        create(cluster, "t", ["remote.storage.enable=true"], replicas=1)
        errors: list[KafkaError | None] = []
        producer = Producer({**cluster.librdkafka, "enable.idempotence": True, "log_level": 0})
        value = random.randbytes(512 << 10)
        for number in range(options.mebibytes * 2):
            producer.produce("t", value, partition=number % 3, on_delivery=lambda error, _: errors.append(error))
            while len(producer) > 64:
                producer.poll(0.1)
        assert producer.flush(TIMEOUT) == 0 and not any(errors)
        ends = offsets(cluster, "t", LATEST)
        sealed = min(ends) - SEGMENT // len(value)
        until("the uploads", lambda: min(offsets(cluster, "t", LAST_TIERED)) >= sealed, 3 * TIMEOUT)
        rows = partial(cluster.http, "GET", "/api/v1/topics/t/partitions")
        until("the last upload", lambda: all(row["tiers"]["upload_lag_bytes"] == 0 for row in rows()[1]))
        tiered = sum((store.root / path).stat().st_size for path in store.paths() if "/data/" in path)
        leaders = [clients.ask_leader(cluster, "t", partition, LATEST)[0] for partition in PARTITIONS]
        others = [broker for broker in cluster.brokers if broker is not leaders[0]]

        def received() -> float:
            names = ("millrace_peer_received_bytes_total", "millrace_store_bytes_total")
            return sum(metric(cluster, broker, name) for broker in others for name in names)

        before, begun = received(), time.monotonic()
        cluster.run("cluster", "decommission", str(cluster.brokers.index(leaders[0]) + 1))
        copied, seconds, moved = received() - before, time.monotonic() - begun, leaders.count(leaders[0])
        assert 0 < copied <= 2 * SEGMENT * moved, f"{moved} replicas have copied {copied} bytes"
        assert offsets(cluster, "t", LATEST) == ends
        with closing(Reader(cluster, "t")) as reader:
            until("the first record", lambda: reader.step() or (0, 0) in reader.records)
            assert reader.records[0, 0] == value
    return f"{tiered >> 20} MiB tiered; {moved} replicas moved in {seconds:.1f} s and copied {copied / 2**20:.0f} MiB"


PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    "outage": outage,
    **{f"contract-{kind.__name__.lower()}": partial(contract, kind) for kind in (Directory, S3, Hdfs, Azure)},
    "mistakes": mistakes,
    "corruption": corruption,
    "kafka-tools": kafka_tools,
    **{f"faults-{kind.__name__.lower()}": partial(faults, kind) for kind in (Directory, S3, Hdfs)},
    **{f"restore-{kind.__name__.lower()}": partial(restore, kind) for kind in (S3, Hdfs)},
    "take-over": partial(restore, S3, takes_over=True),
    "disaster": disaster,
    **tiered_undo.PARTS,
    "decommission": decommission,
}


def run(name: str, options: argparse.Namespace, parts: dict[str, Callable[[argparse.Namespace], str]] = PARTS) -> bool:
    """Runs a part and prints its result. Returns whether it has passed."""
    begun = time.monotonic()
    try:
        print(f"{name}: {parts[name](options)} ({time.monotonic() - begun:.0f} s)", flush=True)
    except Exception:
        seed = f" with --seed {options.seed}" if "seed" in options else ""
        print(f"{name}: FAILED{seed}\n{traceback.format_exc()}", flush=True)
        return False
    return True


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    parser.add_argument("--faults", type=int, default=100, help="kills and pauses for each store")
    parser.add_argument("--outage-seconds", type=int, default=600)
    parser.add_argument("--mebibytes", type=int, default=10_700, help="written before the decommission")
    parser.add_argument("--interval-ms", type=int, default=500, help="stands for 5 minutes in `requests`")
    parser.add_argument("--old", type=Path, action="append", help="for `old-buckets`, which else builds the releases")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    with ThreadPoolExecutor(1) as beside:
        waiting = [beside.submit(run, name, options) for name in options.parts if name == "outage"]
        passed = [run(name, options) for name in options.parts if name != "outage"]
    sys.exit(not all(passed + [one.result() for one in waiting]))


if __name__ == "__main__":
    main()
