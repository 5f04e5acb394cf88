"""The producers and consumers of the checks of tiered storage."""

from __future__ import annotations

import random
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from brokers import Broker, Cluster, until
from tiered_tools import kafka_tool

PARTITIONS = range(3)
LATEST, LOCAL_START, LAST_TIERED = -1, -4, -5
TIMEOUT = 300

# The value at each partition and offset.
Records = dict[tuple[int, int], bytes]


def ask_leader(cluster: Cluster, topic: str, partition: int, which: int) -> tuple[Broker, int]:
    """Returns the leader, and its answer to ListOffsets in version 9, which librdkafka does not send."""
    request = struct.pack(">hhihxibBB", 2, 9, 0, 0, -1, 0, 2, len(topic) + 1) + topic.encode()
    request += struct.pack(">Biiqxxx", 2, partition, -1, which)

    def answer() -> tuple[Broker, int] | None:
        for broker in cluster.brokers:
            host, port = broker.bootstrap.split(":")
            with suppress(OSError, struct.error), socket.create_connection((host, int(port)), 2) as connection:
                connection.sendall(len(request).to_bytes(4) + request)
                with connection.makefile("rb") as stream:
                    response = stream.read(int.from_bytes(stream.read(4)))
                error, _, offset = struct.unpack_from(">hqq", response, 16 + len(topic))
                if not error:
                    return broker, offset
        return None

    return until(f"the leader of {topic}-{partition}", answer)


def offsets(cluster: Cluster, topic: str, which: int) -> list[int]:
    """Returns an offset of each partition."""
    return [ask_leader(cluster, topic, partition, which)[1] for partition in PARTITIONS]


def note(records: Records, message: Message) -> None:
    """Adds a record. An offset that is seen again must have the same value."""
    partition, offset, value = message.partition(), message.offset(), message.value()
    assert partition is not None and offset is not None and value is not None
    assert records.setdefault((partition, offset), value) == value, f"two values at {partition}:{offset}"


def compare(reader: str, read: Records, expected: Records) -> None:
    """Fails unless `reader` has returned exactly the expected records."""
    missing, extra = (sorted(dict(a.items() - b.items())) for a, b in ((expected, read), (read, expected)))
    assert read == expected, f"{reader}: {len(missing)} missing {missing[:5]}, {len(extra)} unexpected {extra[:5]}"


class Writer:
    """A producer that remembers each acknowledged record. With transactions, it aborts every third."""

    def __init__(self, cluster: Cluster, topic: str, batch: int = 5, has_transactions: bool = False) -> None:
        self.topic, self.batch, self.has_transactions = topic, batch, has_transactions
        self.records: Records = {}
        self.errors: list[KafkaError] = []
        self.aborted = 0
        self._dice = random.Random(topic)
        own = {"transactional.id": topic, "transaction.timeout.ms": TIMEOUT * 1000} if has_transactions else {}
        common = {"enable.idempotence": True, "reconnect.backoff.max.ms": 300, "log_level": 0}
        self._producer = Producer({**cluster.librdkafka, **common, **own, "error_cb": self.errors.append})
        if has_transactions:
            self._producer.init_transactions(TIMEOUT)

    def _send(self, into: Records) -> None:
        def delivered(error: KafkaError | None, message: Message) -> None:
            assert not error, f"{self.topic}: {error}"
            note(into, message)

        for partition in [*PARTITIONS] * self.batch:
            value = self._dice.randbytes(self._dice.randrange(10, 400)).hex().encode()
            self._producer.produce(self.topic, value, partition=partition, on_delivery=delivered)
        assert self._producer.flush(TIMEOUT) == 0, f"{self.topic}: records are not acknowledged"

    def step(self) -> None:
        """Writes `batch` records to each partition. A transaction does so thrice, so that some span objects."""
        if not self.has_transactions:
            self._send(self.records)
            return
        pending: Records = {}
        self._producer.begin_transaction()
        for _ in range(3):
            self._send(pending)
        if self._dice.randrange(3):
            self._producer.commit_transaction(TIMEOUT)
            self.records |= pending
        else:
            self._producer.abort_transaction(TIMEOUT)
            self.aborted += len(pending)


class Reader:
    """A consumer of all partitions from offset 0 on, under `read_committed`. An error of a fetch fails the check."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.topic = topic
        self.records: Records = {}
        self.errors: list[KafkaError] = []
        self.ended: set[int | None] = set()
        strict = {"auto.offset.reset": "error", "check.crcs": True, "isolation.level": "read_committed"}
        own = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "log_level": 0}
        quick = {"reconnect.backoff.max.ms": 300, "error_cb": self.errors.append}
        self._consumer = Consumer({**cluster.librdkafka, **strict, **own, **quick})
        self.seek([0 for _ in PARTITIONS])

    def seek(self, starts: list[int]) -> None:
        """Continues at an offset for each partition."""
        self._next = starts
        self.ended.clear()
        self._consumer.assign([TopicPartition(self.topic, *start) for start in enumerate(starts)])

    def step(self) -> bool:
        """Takes the records that have arrived. Returns whether each partition was read to its end."""
        for message in self._consumer.consume(10_000, 0.1):
            partition, offset = message.partition() or 0, message.offset() or 0
            if not (error := message.error()):
                assert offset >= self._next[partition], f"{self.topic}-{partition} goes back to {offset}"
                self._next[partition] = offset + 1
                note(self.records, message)
            elif error.code() == KafkaError._PARTITION_EOF:
                self.ended.add(partition)
            else:
                raise KafkaException(error)
        return len(self.ended) == len(PARTITIONS)

    def replay(self) -> None:
        """Like `step`, but goes back from the end, so that it keeps reading from the store."""
        if self.step():
            self.seek([max(0, offset - 500) for offset in self._next])
            time.sleep(2)

    def finish(self, expected: Records) -> None:
        """Reads to the end, and compares."""
        with suppress(TimeoutError):
            until("all records", lambda: self.step() and len(self.records) >= len(expected), TIMEOUT)
        compare(f"librdkafka on {self.topic}", self.records, expected)

    def close(self) -> None:
        """Ends the consumer."""
        self._consumer.close()


def read_back(cluster: Cluster, writer: Writer) -> None:
    """Reads all records by a new consumer of librdkafka."""
    with closing(Reader(cluster, writer.topic)) as reader:
        reader.finish(writer.records)


def read_back_by_java(cluster: Cluster, writer: Writer) -> None:
    """Reads all records by Kafka's consumer."""
    arguments = ["--topic", writer.topic, "--from-beginning", "--isolation-level", "read_committed"]
    arguments += ["--max-messages", str(len(writer.records)), "--timeout-ms", "120000"]
    arguments += ["--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true"]
    lines = kafka_tool("kafka-console-consumer.sh", cluster.bootstrap, *arguments).splitlines()
    rows = [line.replace(":", "\t").split("\t") for line in lines if line.startswith("Partition:")]
    compare(f"Java on {writer.topic}", {(int(row[1]), int(row[3])): row[4].encode() for row in rows}, writer.records)


@contextmanager
def repeating(pause: float, *steps: Callable[[], object]) -> Iterator[list[Future[None]]]:
    """Repeats each step on a thread of its own, and yields their futures. A failure of a step is raised at the end."""
    stop = threading.Event()

    def repeat(step: Callable[[], object]) -> None:
        while not stop.wait(pause):
            step()

    with ThreadPoolExecutor(len(steps)) as pool:
        running = [pool.submit(repeat, step) for step in steps]
        try:
            yield running
        finally:
            stop.set()
            for one in running:
                one.result()
