"""Checks conditional appends on three brokers: with outside clients, malformed headers, and a million keys."""

from __future__ import annotations

import argparse
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Producer

from brokers import DEADLINE_SECONDS, Cluster, anonymous_mib
from conditional_clients import Client, FranzGo, Java, Kcat, Librdkafka, Write
from machine import need
from tiered import run
from tiered_clients import LATEST, TIMEOUT, ask_leader

OFFSET, KEY_OFFSET = "millrace.expected.offset", "millrace.expected.key.offset"
FENCE, LEASE, WAIT = "millrace.fence", "millrace.lease.ms", "millrace.wait.ms"
ABSENT = -1
WRITERS = range(8)
# A broker that keeps no keys grows by up to this much under the same writes.
OTHER_MIB = 70
STORE = ("cleanup.policy=compact", f"segment.bytes={16 << 20}")


def create(cluster: Cluster, topic: str, *configs: str) -> None:
    """Creates a partition with conditional appends, and waits for its leader."""
    flags = [f"--config={config}" for config in ("conditional.append.enable=true", *configs)]
    cluster.run("topic", "create", topic, "--partitions=1", "--replication-factor=3", *flags)
    ask_leader(cluster, topic, 0, LATEST)


class Topic:
    """A new topic, and the log that its client's acknowledgements describe."""

    def __init__(self, cluster: Cluster, client: Client, name: str) -> None:
        create(cluster, name)
        self.client, self.name = client, name
        self.log: list[str] = []
        self.keys: dict[str, int] = {}
        self.refused = 0

    def send(self, writes: list[Write]) -> list[Write]:
        """Returns the acknowledged writes. Their conditions must hold, and all others must be refusals."""
        self.client.send(self.name, writes)
        for write in writes:
            assert not write.error or re.search(self.client.REFUSAL, write.error), f"{self.name}: {write}"
        done = sorted((write for write in writes if not write.error), key=lambda write: write.offset or 0)
        for write in done:
            assert write.offset == len(self.log), f"{self.name}: offset {len(self.log)} is next, but got {write}"
            found = {OFFSET: write.offset, KEY_OFFSET: self.keys.get(write.key, ABSENT)}
            assert all(found[name] == value for name, value in write.headers), f"{write} has passed with {found}"
            self.keys[write.key] = write.offset
            self.log.append(write.value)
        self.refused += len(writes) - len(done)
        return done

    def finish(self) -> None:
        """Checks that each producer still writes, and that the log has exactly the acknowledged records."""
        writes = [Write(writer, f"last-{writer}", [(KEY_OFFSET, ABSENT)]) for writer in WRITERS]
        assert len(self.send(writes)) == len(writes), f"{self.name}: {writes}"
        command = ["kcat", "-C", "-q", "-e", "-b", self.client.bootstrap, "-t", self.name]
        read = subprocess.check_output(command, text=True, timeout=DEADLINE_SECONDS).splitlines()
        assert read == self.log, f"{self.name}: the {len(read)} records differ from the {len(self.log)} acknowledged"


def races(topic: Topic, rounds: int, rng: random.Random) -> None:
    """All writers expect the same offset, or the same offset of a key."""
    for turn in range(rounds):
        key = f"key-{rng.randrange(3)}"
        header = (KEY_OFFSET, topic.keys.get(key, ABSENT)) if turn % 2 else (OFFSET, len(topic.log))
        writes = [Write(writer, key, [header]) for writer in rng.sample(WRITERS, len(WRITERS))]
        assert len(topic.send(writes)) == 1, f"{topic.name}: not one winner among {writes}"


def pipelines(topic: Topic, rounds: int, rng: random.Random) -> None:
    """Refusals have further batches behind them. In the first round, each producer's first batch is refused."""
    assert topic.send([Write(len(WRITERS), "taken", [])])
    for turn in range(rounds):
        writes = []
        for writer in WRITERS:
            doomed = {rng.randrange(6) if turn else 0, rng.randrange(30)}
            keys = ["taken" if at in doomed else f"{turn}-{writer}-{at}" for at in range(15)]
            writes += [Write(writer, key, [(KEY_OFFSET, ABSENT)]) for key in keys]
        topic.send(writes)


def waits(cluster: Cluster, client: Client) -> None:
    """A batch waits until a lease ends. Further batches behind it may end its wait, but not its producer."""
    create(cluster, "waits")
    for lock, behind in ("first", "abcdefghij"), ("second", ""):
        client.send("waits", [grant := Write(0, lock, [(LEASE, 2000)])])
        assert not grant.error, grant
        writes = [Write(0, key, [(KEY_OFFSET, ABSENT), (WAIT, 10_000)]) for key in (lock, *behind)]
        client.send("waits", writes)
        assert all(behind and re.search(client.REFUSAL, write.error) for write in writes if write.error), writes


def out_of_order(cluster: Cluster) -> int:
    """Counts the batches of idempotent producers that were in flight behind a refused one."""
    text = "".join(cluster.http("GET", "/metrics", broker=broker)[1] for broker in cluster.brokers)
    return sum(map(int, re.findall(r"millrace_request_errors_total.*OUT_OF_ORDER_SEQUENCE_NUMBER.* (\d+)", text)))


def clients(kind: type[Client], is_idempotent: bool, options: argparse.Namespace) -> str:
    """Runs all stories with the same eight producers, which use all codecs."""
    rng, results = random.Random(options.seed), []
    with Cluster(options.binary) as cluster, closing(kind(cluster, is_idempotent)) as client:
        for story in (pipelines, races):
            topic, begun = Topic(cluster, client, story.__name__), time.monotonic()
            story(topic, options.rounds, rng)
            pace = (time.monotonic() - begun) / options.rounds * 1e3
            topic.finish()
            results.append(f"{topic.name} {len(topic.log)} written, {topic.refused} refused, {pace:.0f} ms a round")
        if is_idempotent:
            assert (behind := out_of_order(cluster)), "no batch was in flight behind a refusal"
            results.append(f"{behind} batches in flight behind a refusal")
            # A producer is new to a partition only once, and its race with the first refusal needs several tries.
            for number in range(options.rounds // 5):
                pipelines(topic := Topic(cluster, client, f"first-{number}"), 1, rng)
                topic.finish()
        waits(cluster, client)
    return "; ".join(results)


def malformed(options: argparse.Namespace) -> str:
    """Each malformed header is refused with its cause, under each codec. Java shows the broker's message."""
    causes: dict[str, list[tuple[str, int | str]]] = {
        f"{OFFSET} is 'seven'; it must be a number": [(OFFSET, "seven")],
        rf"{OFFSET} is '\x00\x07'; it must be a number in decimal text": [(OFFSET, "\0\7")],
        f"{OFFSET} is '-1'": [(OFFSET, -1)],
        f"{OFFSET} is '{1 << 63}'": [(OFFSET, 1 << 63)],
        f"{OFFSET} appears twice": [(OFFSET, 0), (OFFSET, 0)],
        f"{KEY_OFFSET} is ''": [(KEY_OFFSET, ""), (OFFSET, 0)],
        f"{KEY_OFFSET} is '-2'": [(KEY_OFFSET, -2)],
        "'millrace.expect.offset' is unknown": [("millrace.expect.offset", 0)],
        f"{FENCE} is '17'; it must be TOKEN:KEY": [(FENCE, 17)],
        f"{LEASE} is '5'; it must be a number in decimal text, from 100": [(LEASE, 5)],
        f"{WAIT} needs {KEY_OFFSET}=-1": [(WAIT, 100)],
    }
    with Cluster(options.binary) as cluster, closing(Java(cluster, True)) as client:
        topic = Topic(cluster, client, "t")
        for cause, headers in causes.items():
            client.send(topic.name, writes := [Write(writer, "key", headers) for writer in WRITERS])
            for write in writes:
                assert "InvalidRecordException" in write.error and cause in write.error, f"no '{cause}' in {write}"
        topic.finish()
    return f"{len(causes)} causes"


def key_of(number: int) -> str:
    """Returns a key of 16 bytes. Ascending keys leave the nodes of a B-tree half empty, which takes most memory."""
    return f"key-{number:012}"


def fill(cluster: Cluster, keys: int, value: str) -> None:
    """Writes each key at the offset of its number."""
    errors: list[KafkaError] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda error, _: errors.append(error)}
    producer = Producer({**cluster.librdkafka, **reports, "enable.idempotence": True, "log_level": 0})
    for first in range(0, keys, 20_000):
        for number in range(first, min(first + 20_000, keys)):
            producer.produce("t", value, key_of(number), headers={KEY_OFFSET: str(ABSENT)})
        assert not producer.flush(TIMEOUT) and not errors, f"after {first} keys: {errors[:1]}"


def replace(cluster: Cluster, number: int, value: str) -> None:
    """Replaces the first record of a key, with a producer that retries quickly."""
    pauses = ("retry.backoff.ms", "retry.backoff.max.ms", "reconnect.backoff.ms", "reconnect.backoff.max.ms")
    leader, _ = ask_leader(cluster, "t", 0, LATEST)
    producer = Producer({"bootstrap.servers": leader.bootstrap, "log_level": 0, **dict.fromkeys(pauses, 20)})
    write = Write(0, key_of(number), [], value)
    producer.produce("t", value, write.key, headers={KEY_OFFSET: str(number)}, on_delivery=write.delivered)
    assert not producer.flush(TIMEOUT) and not write.error, write


def memory(options: argparse.Namespace) -> str:
    """Fills a store exactly to its limit. Then kills its leader, and then all brokers."""
    value = "v" * options.value_bytes
    limit = options.keys * (96 + (len(key_of(0)) + len(value)) * 5 // 4)
    with Cluster(options.binary) as cluster, closing(Java(cluster, True)) as client:
        create(cluster, "t", *STORE, f"conditional.append.max.bytes={limit}")
        empty, grown = [anonymous_mib(cluster, broker) for broker in range(3)], []

        def check_full() -> None:
            client.send("t", [extra := Write(0, "k", [], "v")])
            assert f"would exceed conditional.append.max.bytes={limit}: delete keys" in extra.error, extra
            grown.append(max(anonymous_mib(cluster, broker) - before for broker, before in enumerate(empty)))

        fill(cluster, options.keys, value)
        check_full()
        leader, _ = ask_leader(cluster, "t", 0, LATEST)
        begun = time.monotonic()
        leader.kill()
        replace(cluster, options.keys - 1, value)
        election = time.monotonic() - begun
        for broker in cluster.brokers:
            broker.kill()
        begun = time.monotonic()
        for broker in cluster.brokers:
            broker.start()
        replace(cluster, 0, value)
        restart = time.monotonic() - begun
        check_full()
    result = (
        f"{options.keys} keys count {limit / 2**20:.0f} MiB; a broker grows by {grown[0]:.0f} MiB, after a restart by "
        f"{grown[1]:.0f} MiB; first put-if {election:.2f} s after the leader's kill, {restart:.2f} s after a restart"
    )
    assert max(grown) <= limit / 2**20 + OTHER_MIB, result
    return result


PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    **{
        kind.__name__.lower() + suffix: partial(clients, kind, bool(suffix))
        for kind in (Kcat, Java, Librdkafka, FranzGo)
        for suffix in ("", "-idempotent")
    },
    "malformed": malformed,
    "memory": memory,
}


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    parser.add_argument("--rounds", type=int, default=50, help="of each story, for each client")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=100, help="of each of these keys")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    need("apt-get install kcat", "kcat")
    sys.exit(not all([run(name, options, PARTS) for name in options.parts]))


if __name__ == "__main__":
    main()
