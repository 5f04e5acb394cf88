"""The clients of the checks of adoption. Each works with Apache Kafka and with Millrace."""

from __future__ import annotations

import itertools
import json
import re
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import closing, contextmanager
from functools import cache
from typing import Any

from confluent_kafka import (
    Consumer,
    IsolationLevel,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    OffsetSpec,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from confluent_kafka.cimpl import NewTopic

from apache_kafka import Kafka
from brokers import DEADLINE_SECONDS, Cluster, until
from conditional_clients import go_program
from machine import run
from tiered_tools import kafka_tool

Side = Kafka | Cluster
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 300}
REPLICATED = "default.replication.factor=3"

_numbers = itertools.count()


def results(futures: Mapping[Any, Future[Any]]) -> list[Any]:
    """Waits for the answers of an admin client."""
    return [future.result() for future in futures.values()]


@contextmanager
def admin(side: Side) -> Iterator[AdminClient]:
    """Keeps an admin client alive for a block, since its futures do not."""
    client = AdminClient({**side.librdkafka, **QUIET})
    yield client


def offsets(client: AdminClient, *topics: str, at_start: bool = False) -> list[int]:
    """Returns the high watermarks or the starts of all partitions, or nothing while one has no leader."""
    spec = OffsetSpec.earliest() if at_start else OffsetSpec.latest()
    try:
        known = client.list_topics(timeout=10).topics
        asked = {TopicPartition(topic, at): spec for topic in topics for at in sorted(known[topic].partitions)}
        answers = client.list_offsets(asked, isolation_level=IsolationLevel.READ_UNCOMMITTED, request_timeout=10)
        return [answers[partition].result().offset for partition in asked]
    except (KafkaException, KeyError):
        return []


def ends(side: Side, *topics: str, at_start: bool = False) -> list[int]:
    """Like `offsets`, but waits for the leaders."""
    with admin(side) as client:
        return until(f"the leaders of {topics[:5]}", lambda: offsets(client, *topics, at_start=at_start))


def level(source: Side, here: Side, *topics: str) -> None:
    """Waits until both sides have the same ends."""
    until(f"the copy of {topics[:5]}", lambda: ends(here, *topics) == ends(source, *topics))


def create(side: Side, *topics: str, partitions: int = 3, settings: Mapping[str, str] | None = None) -> None:
    """Creates topics, and waits for their leaders."""
    with admin(side) as client:
        results(client.create_topics([NewTopic(topic, partitions, config=dict(settings or {})) for topic in topics]))
    ends(side, *topics)


def configure(side: Side, kind: str, name: str, key: str, value: str) -> None:
    """Sets a key of a topic or a group."""
    entry = ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET)
    with admin(side) as client:
        results(client.incremental_alter_configs([ConfigResource(kind, name, incremental_configs=[entry])]))


def setting(side: Side, topic: str, key: str) -> str:
    """Returns the effective value of a topic's key."""
    with admin(side) as client:
        return str(results(client.describe_configs([ConfigResource("topic", topic)]))[0][key].value)


def write(login: Mapping[str, str], topic: str, count: int, value: str = "") -> list[str]:
    """Writes records to the partitions in turn. Returns their values, which are unique unless `value` is given."""
    producer = Producer({**login, **QUIET, "enable.idempotence": True})
    partitions = len(producer.list_topics(topic, DEADLINE_SECONDS).topics[topic].partitions)
    values = [value or f"value-{next(_numbers)}" for _ in range(count)]
    errors: list[KafkaError | None] = []
    for at, text in enumerate(values):
        producer.produce(topic, text, text, at % partitions, on_delivery=lambda error, _: errors.append(error))
    assert not producer.flush(DEADLINE_SECONDS), f"{topic}: records have no outcome"
    if error := next(filter(None, errors), None):
        raise KafkaException(error)
    return values


def consumer(side: Side, group: str, own: Mapping[str, object] | None = None) -> closing[Consumer]:
    """Returns a consumer under `read_committed`."""
    common = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "check.crcs": True}
    return closing(Consumer({**side.librdkafka, **QUIET, **common, **(own or {})}))


def text(message: Message) -> str:
    """Returns the value of a record."""
    assert not message.error(), message.error()
    return (message.value() or b"").decode()


def read(side: Side, topic: str) -> list[Message]:
    """Returns the committed records, sorted by partition and offset."""
    left, records = set(range(len(ends(side, topic)))), []
    with consumer(side, "unused", {"enable.partition.eof": True, "fetch.wait.max.ms": 10}) as reader:
        reader.assign([TopicPartition(topic, partition, 0) for partition in left])
        while left:
            message = reader.poll(DEADLINE_SECONDS)
            assert message is not None, f"{topic}: the partitions {left} have no end"
            if error := message.error():
                assert error.code() == KafkaError._PARTITION_EOF, error
                left -= {message.partition()}
            else:
                records.append(message)
    return sorted(records, key=lambda record: (record.partition(), record.offset()))


@cache
def readers() -> str:
    """Returns the program with the consumers of franz-go."""
    return go_program("bench/clients/franz-go", "testing/checks/readers/readers.go")


def dump(side: Side, topic: str) -> set[str]:
    """Returns a line with all fields of each record and marker, as franz-go reads them. No partition may be empty."""
    return set(run(readers(), side.bootstrap, topic, "dump", *map(str, ends(side, topic))).splitlines())


def by_librdkafka(side: Side, topic: str, count: int) -> list[str]:
    """Reads the next values of the group `librdkafka`, and commits."""
    with consumer(side, "librdkafka") as member:
        member.subscribe([topic])
        values = [text(message) for message in member.consume(count, DEADLINE_SECONDS)]
        member.commit(asynchronous=False)
    return values


def by_franz_go(side: Side, topic: str, count: int) -> list[str]:
    """Reads the next values of the group `franz-go`, and commits."""
    return run(readers(), side.bootstrap, topic, "group", "franz-go", str(count)).split()


def by_java(group: str, side: Side, topic: str, count: int) -> list[str]:
    """Reads the next values of a group, and commits. Its name is its protocol: `classic`, `consumer` or `share`."""
    flags = [f"--topic={topic}", f"--group={group}", f"--max-messages={count}", "--timeout-ms=90000"]
    if group == "share":
        return kafka_tool("kafka-console-share-consumer.sh", side.bootstrap, *flags).split()
    flags += ["--from-beginning", "--command-property", f"group.protocol={group}"]
    lines = kafka_tool("kafka-console-consumer.sh", side.bootstrap, *flags).splitlines()
    return [line for line in lines if line.startswith("value-")]


def seconds(action: Callable[[], object]) -> float:
    """Returns the duration of an action."""
    begun = time.monotonic()
    action()
    return time.monotonic() - begun


def status(here: Cluster) -> Any:
    """Returns the document of `adopt status`."""
    return json.loads(here.run("adopt", "status", "--json"))


def refused(cause: str, action: Callable[..., object], *arguments: object) -> None:
    """Fails unless a command or a client fails with a text that matches `cause`."""
    try:
        outcome = action(*arguments)
    except (RuntimeError, KafkaException) as error:
        # The text of a command's failure begins with its arguments, which must not count as the cause.
        assert re.search(cause, re.sub("^millrace .*?: ", "", str(error)), re.DOTALL), f"no {cause!r} in: {error}"
    else:
        raise AssertionError(f"{arguments} was not refused: {outcome}")


def assert_equal(source: Side, here: Side, topic: str) -> set[str]:
    """Compares all records and markers by franz-go, and the committed ones by librdkafka. Returns the dump."""
    theirs, ours = dump(source, topic), dump(here, topic)
    assert theirs == ours, f"{topic}: missing {sorted(theirs - ours)[:3]}, unexpected {sorted(ours - theirs)[:3]}"
    committed = [[(one.partition(), one.offset()) for one in read(side, topic)] for side in (source, here)]
    assert committed[0] == committed[1], f"{topic}: other records are committed"
    return ours


def transactional(side: Side, name: str, codec: str = "none") -> Producer:
    """Returns a producer whose transactions outlast a restart of the broker."""
    own = {"transactional.id": name, "transaction.timeout.ms": 600_000, "compression.type": codec}
    producer = Producer({**side.librdkafka, **QUIET, **own})
    producer.init_transactions(DEADLINE_SECONDS)
    return producer


def add_user(kafka: Kafka, name: str) -> dict[str, str]:
    """Adds a SCRAM user with the password `secret`, and returns its login."""
    user = UserScramCredentialUpsertion(name, ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), b"secret")
    with admin(kafka) as client:
        results(client.alter_user_scram_credentials([user]))
    return kafka.login(name, "secret")
