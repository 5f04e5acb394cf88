"""Checks adoption against three versions of Apache Kafka, and between two Millrace clusters."""

from __future__ import annotations

import argparse
import json
import os
import random
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache, partial
from pathlib import Path

from confluent_kafka import ConsumerGroupState

from adoption_clients import (
    REPLICATED,
    Side,
    add_user,
    admin,
    assert_equal,
    by_franz_go,
    by_java,
    by_librdkafka,
    configure,
    consumer,
    create,
    dump,
    ends,
    level,
    read,
    refused,
    seconds,
    status,
    text,
    transactional,
    write,
)
from adoption_move import move_2, move_3, move_4
from adoption_old import certificates, formats, shared
from adoption_page import disaster, page
from apache_kafka import Kafka, properties, running
from brokers import DEADLINE_SECONDS, Cluster, free_port, until
from conditional_clients import CODECS
from machine import ROOT, need
from tiered import run
from tiered_clients import TIMEOUT, repeating
from tiered_tools import JAVA, kafka_tool

PROMOTION_SECONDS_MAX, NAMING_SECONDS_MAX = 15, 10
SOURCE = {
    "log.retention.hours": 720,
    "log.retention.check.interval.ms": 1000,
    "log.initial.task.delay.ms": 0,
    "log.cleaner.backoff.ms": 1000,
}
TOPICS = {
    "equal-plain": {},
    "equal-stamped": {"message.timestamp.type": "LogAppendTime", "compression.type": "zstd"},
    "equal-expiring": {"segment.ms": "1000", "retention.bytes": "20000"},
    "equal-compacted": {"segment.ms": "1000", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"},
}
GROUPS: dict[str, Callable[[Side, str, int], list[str]]] = {
    "librdkafka": by_librdkafka,
    "franz-go": by_franz_go,
    **{name: partial(by_java, name) for name in ("classic", "consumer", "share")},
}


def transactions(kafka: Kafka, codec: str, seed: int) -> Callable[[], None]:
    """Returns a step that writes a transaction to all of `TOPICS`, and aborts every third."""
    producer, rng = transactional(kafka, codec, codec), random.Random(f"{seed} {codec}")

    def step() -> None:
        producer.begin_transaction()
        for topic in [*TOPICS] * 12:
            value = rng.randbytes(8).hex() * rng.randrange(30) if rng.randrange(8) else None
            producer.produce(topic, value, str(rng.randrange(200)), headers=[("codec", codec), ("empty", None)])
        assert not producer.flush(TIMEOUT)
        (producer.commit_transaction if rng.randrange(3) else producer.abort_transaction)(TIMEOUT)

    return step


def assert_equal_compacted(kafka: Kafka, here: Cluster, topic: str) -> None:
    """Each side compacts by itself. So only the common offsets, and the last value of each key, are equal."""
    theirs, ours = ({tuple(line.split()[:2]): line for line in dump(side, topic)} for side in (kafka, here))
    assert all(ours[at] == theirs[at] for at in ours.keys() & theirs.keys()), f"{topic} differs"
    assert len(ours) < sum(ends(here, topic)), f"{topic} has no gaps"
    last = [{one.key(): (one.offset(), one.value()) for one in read(side, topic)} for side in (kafka, here)]
    assert last[0] == last[1], f"{topic} has other last values"


def equality(options: argparse.Namespace) -> str:
    """Copies transactions in all codecs through compaction, retention, and kills on both sides."""
    kafka, rng = options.kafka(), random.Random(options.seed)
    for topic, settings in TOPICS.items():
        create(kafka, topic, settings=settings)
    own = [REPLICATED, "log.cleaner.backoff.ms=1000", "adopt.delete.delay.ms=0"]
    with Cluster(options.binary, settings=own) as here:

        def progress() -> None:
            aim = sum(ends(kafka, "equal-plain")) + 100
            until("new records at the source", lambda: sum(ends(kafka, "equal-plain")) >= aim)
            with suppress(TimeoutError):
                until("their copy", lambda: sum(ends(here, "equal-plain")) >= aim, 60)
            assert sum(ends(here, "equal-plain")) >= aim, status(here)

        with repeating(0.3, *(transactions(kafka, codec, options.seed) for codec in CODECS)):
            until("retention", lambda: all(ends(kafka, "equal-expiring", at_start=True)))
            here.run("adopt", "--from", kafka.bootstrap, "--topics", "equal-.*")
            for turn in range(options.kills):
                progress()
                (victim := rng.choice(here.brokers)).kill()
                if turn % 5 == 1:
                    kafka.kill()
                    kafka.start()
                progress()
                here.start(victim)
        configure(kafka, "topic", "equal-expiring", "retention.bytes", "-1")
        here.run("adopt", "status", "--wait")
        level(kafka, here, *TOPICS)
        *whole, compacted = TOPICS
        until("equal starts", lambda: ends(here, *whole, at_start=True) == ends(kafka, *whole, at_start=True))
        # Retention may have outrun the copy while a broker was down.
        verified = json.loads(here.run("adopt", "verify", "--json", "--waive", "gaps"))["records"]
        rows = [line.split() for topic in whole for line in assert_equal(kafka, here, topic)]
        assert_equal_compacted(kafka, here, compacted)
    markers = sum(row[3] == "true" for row in rows)
    assert verified and markers and len({row[2] for row in rows}) == len(CODECS)
    return f"verify compared {verified} records, franz-go {len(rows)} with {markers} markers; {options.kills} kills"


def count_words(side: Side, total: int) -> None:
    """Runs Kafka Streams, without local state, until it has counted each of three words from 1 to `total`."""
    folder = side.folder
    settings = {"bootstrap.servers": side.bootstrap, "application.id": "app", "state.dir": folder / "state"}
    settings |= {"processing.guarantee": "exactly_once_v2", "statestore.cache.max.bytes": 0}
    file = properties(folder / "app.properties", settings | {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000})
    with running(JAVA, folder / "app.log", ROOT / "testing/checks/systems/Count.java", file, "app-words", "app-counts"):
        until("the counts", lambda: len(read(side, "app-counts")) >= 3 * total)
    counts = read(side, "app-counts")
    for word in (b"a", b"b", b"c"):
        assert [int(text(one)) for one in counts if one.key() == word] == list(range(1, total + 1)), word


def write_words(side: Side) -> None:
    """Writes each word 100 times."""
    for word in "abc":
        write(side.librdkafka, "app-words", 100, word)


def promote(here: Cluster, kafka: Kafka, *arguments: str) -> float:
    """Adds the source's users, and returns the time of a checked promotion."""
    with admin(kafka) as client:
        for user in json.loads(here.run("adopt", "--from", kafka.bootstrap, "--plan", "--json"))["missing_users"]:
            here.run("user", "add", user, "--generate")
        busy = set(ConsumerGroupState) - {ConsumerGroupState.EMPTY, ConsumerGroupState.UNKNOWN}
        until("empty groups", lambda: not client.list_consumer_groups(states=busy).result().valid)
    return seconds(lambda: here.run("adopt", "promote", *arguments))


def below_share_start(kafka: Kafka, topic: str) -> list[str]:
    """Returns the values below the share group's start offsets. Kafka shows them as before the last acknowledgement."""
    lines = kafka_tool("kafka-share-groups.sh", kafka.bootstrap, "--describe", "--group=share").splitlines()
    starts = {int(row[2]): int(row[3]) for row in map(str.split, lines) if topic in row}
    return [text(one) for one in read(kafka, topic) if (one.offset() or 0) < starts[one.partition() or 0]]


def applications(options: argparse.Namespace) -> str:
    """Moves groups of each client and a Streams application, all with unread records."""
    kafka = options.kafka()
    create(kafka, "app-events", "app-words", "app-counts")
    configure(kafka, "group", "share", "share.auto.offset.reset", "earliest")
    with Cluster(options.binary, settings=[REPLICATED]) as here:
        here.run("adopt", "--from", kafka.bootstrap, "--topics", "app-.*")
        values = write(kafka.librdkafka, "app-events", 300)
        level(kafka, here, "app-events")
        with consumer(kafka, "forgotten") as member:
            member.subscribe(["app-events"])
            assert member.poll(DEADLINE_SECONDS) is not None
            refused("forgotten", here.run, "adopt", "promote", "--all", "--fence")
        # The fence does not stop this super user.
        with repeating(0.2, lambda: values.extend(write(kafka.librdkafka, "app-events", 3))):
            refused("app-events-0", promote, here, kafka, "--all", "--fence")
        assert "app-" not in kafka.run("acl", "list"), "a failed check leaves its fence"
        write_words(kafka)
        count_words(kafka, 100)
        write_words(kafka)
        by_java("share", kafka, "app-events", len(values))
        values += write(kafka.librdkafka, "app-events", 30)
        by_java("share", kafka, "app-events", 30)
        seen = {name: take(kafka, "app-events", 170) for name, take in GROUPS.items() if name != "share"}
        seen["share"] = below_share_start(kafka, "app-events")
        repeated = len(values) - len(seen["share"])
        assert 0 <= repeated <= 30, repeated
        values += write(kafka.librdkafka, "app-events", 60)
        taken = promote(here, kafka, "--all", "--fence")
        values += write(here.librdkafka, "app-events", 60)
        for name, take in GROUPS.items():
            rest = take(here, "app-events", len(values) - len(seen[name]))
            assert sorted(seen[name] + rest) == sorted(values), f"the group {name} skips or repeats records"
        write_words(here)
        count_words(here, 300)
    result = f"promoted in {taken:.1f} s; consumer groups and Streams go on exactly, the share group repeats {repeated}"
    assert taken <= PROMOTION_SECONDS_MAX, result
    return result


def accidents(options: argparse.Namespace) -> str:
    """Deletes, recreates and truncates topics at the source, and writes there after a promotion."""
    kafka, times = options.kafka(), {}
    topics = gone, anew, short, stray = "bad-gone", "bad-anew", "bad-short", "bad-stray"
    create(kafka, *topics, partitions=1)
    write(kafka.librdkafka, short, 10)
    segment = kafka.folder / f"data/{short}-0/{0:020}.log"
    size = segment.stat().st_size
    for topic in topics:
        write(kafka.librdkafka, topic, 10)
    before = [dump(kafka, topic) for topic in topics]
    with Cluster(options.binary, 1) as here:

        def named(topic: str, kind: str, cause: str) -> None:
            def is_named() -> bool:
                return any(row["topic"] == topic and cause in str(row) for row in status(here)[kind])

            times[topic] = seconds(lambda: until(f"{cause} for {topic}", is_named))

        here.run("adopt", "--from", kafka.bootstrap, "--topics", "bad-.*")
        here.run("adopt", "status", "--wait")
        promote(here, kafka, stray)
        write(kafka.librdkafka, stray, 3)
        named(stray, "stray", "13")
        refused(stray, here.run, "adopt", "return", stray)
        kafka.run("topic", "delete", gone)
        named(gone, "stopped", "deleted the topic")
        kafka.run("topic", "delete", anew)
        create(kafka, anew, partitions=1)
        write(kafka.librdkafka, anew, 30)
        named(anew, "stopped", "created it anew")
        # A power failure takes the unflushed end of a log. New records then hide the loss.
        kafka.kill()
        os.truncate(segment, size)
        kafka.start()
        write(kafka.librdkafka, short, 30)
        named(short, "stopped", "truncated")
        refused("truncated", here.run, "adopt", "promote", short)
        refused("differ", here.run, "adopt", "verify", short)
        refused("--yes", here.run, "adopt", "recopy", short)
        assert [dump(here, topic) for topic in topics] == before, "records have changed here"
        for topic in (short, anew):
            here.run("adopt", "recopy", topic, "--yes")
            level(kafka, here, topic)
            assert_equal(kafka, here, topic)
    result = "named after " + ", ".join(f"{taken:.1f} s ({topic})" for topic, taken in times.items())
    assert max(times.values()) <= NAMING_SECONDS_MAX, result
    return result


def addresses(options: argparse.Namespace) -> str:
    """Names a closed port, a port of another protocol, and the cluster itself as the source."""
    with Cluster(options.binary, 1) as here:
        closed, http = f"127.0.0.1:{free_port()}", here.brokers[0].url.removeprefix("http://")
        for address, cause in {closed: f"{closed}.*refused", http: "an HTTP server", here.bootstrap: "own id"}.items():
            refused(cause, here.run, "adopt", "--from", address)
        assert not status(here)["link"]
    return "each error names its cause"


def fence(options: argparse.Namespace) -> str:
    """Fences a topic that is open to everyone since it has no ACL. It must stay readable, and be open here."""
    everyone = "allow.everyone.if.no.acl.found"
    with (
        Kafka(options.binary, {everyone: "true"}) as kafka,
        Cluster(options.binary, 1, True, [f"{everyone}=true"]) as here,
    ):
        shop = add_user(kafka, "shop")
        create(kafka, "open")
        write(shop, "open", 3)
        properties(here.folder / "broker-1/data/adopt.properties", shop)
        here.run("user", "add", "shop", "--password-stdin", text="secret")
        here.run("adopt", "--from", kafka.secure)
        here.run("adopt", "status", "--wait")
        here.run("adopt", "promote", "open", "--fence")
        refused("AUTHORIZATION_FAILED", write, shop, "open", 1)
        here.run("adopt", "verify", "open")
        write(here.librdkafka | {"sasl.username": "shop", "sasl.password": "secret"}, "open", 3)
        here.run("adopt", "return", "open")
        write(shop, "open", 3)
        assert ends(kafka, "open") == [3, 3, 3] and "open" not in kafka.run("acl", "list")
    return "the fence stops writers and no readers, and leaves no ACL behind"


# The parts share one Kafka. `page` adopts all of its topics, so it is the first.
PARTS: dict[str, Callable[[argparse.Namespace], str]] = {
    one.__name__: one
    for some in (
        (page, applications, accidents, equality, addresses, fence, disaster),
        (formats, shared, certificates, move_2, move_3, move_4),
    )
    for one in some
}


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("parts", nargs="*", default=list(PARTS), help=", ".join(PARTS))
    parser.add_argument("--kills", type=int, default=10, help="of Millrace brokers; every fifth also kills Kafka")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(sorted(unknown))}")
    need("apt-get install kcat", "kcat")
    with ExitStack() as stack:
        options.kafka = cache(lambda: stack.enter_context(Kafka(options.binary, SOURCE)))
        sys.exit(not all([run(name, options, PARTS) for name in PARTS if name in options.parts]))


if __name__ == "__main__":
    main()
