"""Checks that the start, the disk space and the memory of brokers do not grow with the records that they store.

Usage: `volume.py BINARY [--gigabytes N] [--partitions N] [--aim] [--without-kafka]`. Three brokers with default
segments are filled. Beside live traffic they are restarted in turn, one is killed, one is wiped, and the whole log is
replayed. Each start has a cold page cache. Apache Kafka then does the same, on the same disk space.

No record may be lost. The bounds are on bytes, and times are only printed. The temporary folder must be on a disk.
"""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, ElectionType, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

import raw
from apache_kafka import FAST_JAVA, Kafka
from brokers import Broker, Cluster, until
from disks import evict
from machine import cannot_run, need, passed, run

TOPIC = "volume"
MB = 1_000_000
LARGE, SMALL = 100_000, 1000
# So many large records fill a batch of librdkafka.
BATCH = 9
START_SHARE_MAX, IDLE_RATIO_MAX = 0.02, 1.1
IDLE_SECONDS, STEP_SECONDS = 90, 900
# Every value is a sequence number and the beginning of these bytes.
NOISE = os.urandom(LARGE)


@dataclass
class Node:
    """A broker of either product."""

    broker: Broker | Kafka
    data: Path
    # The pattern of the logs' folders in `data`.
    logs: str
    launch: Callable[[], object]
    prepare: Callable[[], None] = lambda: None

    def figure(self, file: str, name: str) -> int:
        """Returns a number from a file of the process in /proc."""
        assert self.broker.process and self.broker.process.poll() is None, f"{self.broker.bootstrap} has ended"
        lines = Path(f"/proc/{self.broker.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

    def files(self, pattern: str = "**") -> Iterator[Path]:
        for top in [self.data] if pattern == "**" else self.data.glob(pattern):
            yield from (Path(folder, name) for folder, _, names in os.walk(top) for name in names)

    def allocated(self, pattern: str = "**") -> int:
        total = 0
        for path in self.files(pattern):
            with suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total

    def stop(self) -> None:
        assert self.broker.process
        self.broker.process.terminate()
        self.broker.process.wait(STEP_SECONDS)
        self.broker.process = None

    def wipe(self) -> None:
        self.broker.kill()
        shutil.rmtree(self.data)
        self.prepare()


@contextmanager
def millrace(binary: Path, size: int) -> Iterator[list[Node]]:
    with Cluster(binary, size) as cluster:
        try:
            yield [Node(one, one.log.with_name("data"), "topics", one.start) for one in cluster.brokers]
        except Exception as failure:
            for one in cluster.brokers:
                failure.add_note(f"{one.bootstrap}:\n{one.log.read_text()[-3000:]}")
            raise


@contextmanager
def kafka(binary: Path, size: int, settings: Mapping[str, object]) -> Iterator[list[Node]]:
    """Every broker is also a controller, so that any of them can stop."""
    with ExitStack() as stack:
        brokers = [Kafka(binary, {**settings, "node.id": number + 1}, FAST_JAVA) for number in range(size)]
        voters = [f"{one.settings['node.id']}@{one.controller}" for one in brokers]
        for one in brokers:
            stack.push(one)
            one.cluster_id = brokers[0].cluster_id
            one.settings["controller.quorum.voters"] = ",".join(voters)
            one.format()
        for one in brokers:
            one.launch()
        admin = AdminClient({**brokers[0].librdkafka, "log_level": 0})
        until("Kafka's brokers", lambda: (found := metadata(admin)) and len(found.brokers) == size)
        yield [Node(one, one.folder / "data", f"{TOPIC}-*", one.launch, one.format) for one in brokers]


def metadata(admin: AdminClient) -> Any:
    with suppress(KafkaException):
        return admin.list_topics(timeout=5)
    return None


class Log:
    """The topic, with a copy on each broker, and the records that were acknowledged."""

    def __init__(self, binary: Path, nodes: Sequence[Node], partitions: int) -> None:
        self.binary, self.nodes, self.partitions = binary, nodes, range(partitions)
        self.bootstrap = ",".join(node.broker.bootstrap for node in nodes)
        self.client: dict[str, Any] = {"bootstrap.servers": self.bootstrap, "log_level": 0}
        self.client["reconnect.backoff.max.ms"] = 500
        self.admin = AdminClient(self.client)
        self.majority = len(nodes) // 2 + 1
        # The partition, the offset and the size of each record, by its sequence number.
        self.acknowledged: dict[int, tuple[int, int, int]] = {}
        self._numbers = itertools.count()
        self._has_failed = False
        shape = ["--partitions", str(partitions), "--replication-factor", str(len(nodes))]
        self._topic("create", *shape, "--config", f"min.insync.replicas={self.majority}")
        self.balance()

    def _topic(self, verb: str, *flags: str) -> None:
        run(self.binary, "topic", verb, TOPIC, *flags, "--bootstrap", self.bootstrap, "--timeout", "120")

    def require(self, copies: int) -> None:
        """Sets the number of brokers that must have a record before it is acknowledged."""
        if len(self.nodes) > 1:
            self._topic("alter", "--config", f"min.insync.replicas={copies}")

    def stored(self) -> int:
        return sum(size for _, _, size in self.acknowledged.copy().values())

    def balance(self) -> None:
        """Waits until each broker leads the partitions that prefer it."""

        def is_balanced() -> bool:
            found = metadata(self.admin)
            known = found.topics[TOPIC].partitions.values() if found and TOPIC in found.topics else []
            if others := [TopicPartition(TOPIC, one.id) for one in known if one.leader != one.replicas[0]]:
                with suppress(KafkaException):
                    self.admin.elect_leaders(ElectionType.PREFERRED, others).result()
            return len(known) == len(self.partitions) and not others

        until("the preferred leaders", is_balanced, STEP_SECONDS)

    def _value(self, size: int) -> bytes:
        return next(self._numbers).to_bytes(8) + NOISE[: size - 8]

    def _note(self, value: bytes, partition: int, offset: int) -> None:
        self.acknowledged[int.from_bytes(value[:8])] = (partition, offset, len(value))

    def write(self, partitions: Iterator[int], size: int, pause: float = 0) -> None:
        """Sends a record to each of `partitions`, and waits until all are acknowledged."""
        errors: list[KafkaError] = []

        def delivered(error: KafkaError | None, message: Message) -> None:
            if error:
                errors.append(error)
            else:
                offset = message.offset()
                self._note(message.value() or b"", message.partition() or 0, -1 if offset is None else offset)

        patient = {"enable.idempotence": True, "message.timeout.ms": STEP_SECONDS * 1000}
        producer = Producer(self.client | patient | {"queue.buffering.max.kbytes": 64 << 10})
        for partition in partitions:
            value = self._value(size)
            while True:
                try:
                    producer.produce(TOPIC, value, partition=partition, on_delivery=delivered)
                    break
                except BufferError:
                    producer.poll(0.1)
            producer.poll(0)
            assert not errors, errors[0]
            if pause:
                time.sleep(pause)
        until("the acknowledgements", lambda: self._has_failed or not producer.flush(1), STEP_SECONDS)
        assert not errors, errors[0]

    @contextmanager
    def live_traffic(self) -> Iterator[None]:
        """Writes 50 small records a second, to one partition after the other."""
        over = threading.Event()
        partitions = itertools.takewhile(lambda _: not over.is_set(), itertools.cycle(self.partitions))
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self.write, partitions, SMALL, 0.02)
            try:
                yield
            except BaseException:
                # Without brokers, the writer would wait for its whole timeout.
                self._has_failed = True
                raise
            finally:
                over.set()
            writer.result()

    def probe(self, partitions: Sequence[int]) -> None:
        """Waits until each of `partitions` has taken a record. A client's backoff would add to the time."""
        left = set(partitions)

        def is_done() -> bool:
            for node in self.nodes:
                assert node.broker.process and node.broker.process.poll() is None, f"{node.broker.bootstrap} has ended"
                values = {partition: self._value(8) for partition in left}
                batches = {partition: raw.batch(value) for partition, value in values.items()}
                with suppress(OSError), raw.Connection(node.broker.bootstrap) as connection:
                    for partition, offset in connection.produce(TOPIC, batches).items():
                        self._note(values[partition], partition, offset)
                        left.remove(partition)
                if not left:
                    return True
            return False

        until("a record in each partition", is_done, STEP_SECONDS)

    @contextmanager
    def replay(self) -> Iterator[Callable[[], None]]:
        """Yields a function that reads on until it has found every record that is acknowledged by then."""
        settings = {"group.id": "unused", "enable.auto.commit": False, "check.crcs": True, "fetch.queue.backoff.ms": 10}
        consumer = Consumer(self.client | settings | {"auto.offset.reset": "error"})
        consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in self.partitions])
        found: dict[int, tuple[int, int, int]] = {}
        positions = dict.fromkeys(self.partitions, 0)

        def read_on() -> None:
            wanted = self.acknowledged.copy()
            ends = dict.fromkeys(self.partitions, 0)
            for partition, offset, _ in wanted.values():
                ends[partition] = max(ends[partition], offset + 1)
            deadline = time.monotonic() + STEP_SECONDS
            while behind := [partition for partition, end in ends.items() if positions[partition] < end]:
                assert time.monotonic() < deadline, f"the partitions {behind} end before their acknowledged records"
                for message in consumer.consume(200, 0.5):
                    assert not message.error(), message.error()
                    value, partition, offset = message.value() or b"", message.partition() or 0, message.offset() or 0
                    assert NOISE.startswith(memoryview(value)[8:]), f"{partition} has wrong bytes at offset {offset}"
                    found[int.from_bytes(value[:8])] = (partition, offset, len(value))
                    positions[partition] = offset + 1
            lost = [place for number, place in wanted.items() if found.get(number) != place]
            assert not lost, f"{len(lost)} records are lost, such as (partition, offset, size) {lost[:5]}"

        try:
            yield read_on
        finally:
            consumer.close()


class Trial:
    """The steps for one product. They print their figures, and note the bounds that are missed."""

    def __init__(self, name: str, log: Log) -> None:
        self.name, self.log = name, log
        self.missed: list[str] = []
        # The worst value of each figure. Less is better.
        self.figures: dict[str, float] = {}

    def note(self, name: str, value: float) -> None:
        self.figures[name] = max(round(value, 2), self.figures.get(name, 0))

    def report(self, text: str, is_within_bound: bool = True) -> None:
        print(f"{self.name}: {text}{'' if is_within_bound else ' (over the bound)'}", flush=True)
        if not is_within_bound:
            self.missed.append(text)

    def fill(self, gigabytes: float) -> None:
        log, begun = self.log, time.monotonic()
        batches = (partition for partition in itertools.cycle(log.partitions) for _ in range(BATCH))
        log.write(itertools.islice(batches, round(gigabytes * 1000 * MB / LARGE)), LARGE)
        self.note("filling (s)", time.monotonic() - begun)
        shape = f"{log.stored() // MB} MB in {len(log.partitions)} partitions"
        self.report(f"each of {len(log.nodes)} brokers took {shape}, in {time.monotonic() - begun:.0f} s")

    def idle(self) -> None:
        nodes, stored, begun = self.log.nodes, self.log.stored(), time.monotonic()
        while (used := max(node.allocated(node.logs) for node in nodes)) > stored * IDLE_RATIO_MAX:
            if time.monotonic() - begun > IDLE_SECONDS:
                break
            time.sleep(2)
        self.note("disk space of idle logs, over their records", used / stored)
        logs = f"logs take {used // MB} MB, {used / stored:.2f} times their records"
        directory = max(node.allocated() for node in nodes)
        self.note("disk space of an idle broker (MB)", directory / MB)
        whole = f"the data directory takes {directory // MB} MB"
        self.report(f"idle for {time.monotonic() - begun:.0f} s, {logs}; {whole}", used <= stored * IDLE_RATIO_MAX)

    def start(self, node: Node, after: str, share_max: float = float("inf")) -> None:
        """Starts a stopped broker with a cold cache. Records count only once this broker has them too."""
        log = self.log
        assert evict(node.files())
        log.require(len(log.nodes))
        begun = time.monotonic()
        node.launch()
        log.probe(log.partitions[:1])
        first = time.monotonic() - begun
        log.probe(log.partitions)
        times = (
            f"took its first record after {first:.1f} s, one in each partition after {time.monotonic() - begun:.1f} s"
        )
        read, stored = node.figure("io", "read_bytes"), log.stored()
        self.note(f"after {after}: a record in each partition (s)", time.monotonic() - begun)
        self.note(f"after {after}: read from the disk (MB)", read / MB)
        who = f"after {after}, broker {log.nodes.index(node) + 1}"
        self.report(f"{who} read {read / MB:.1f} MB ({read / stored:.2%}), {times}", read <= stored * share_max)
        log.require(log.majority)

    def replay(self, read_on: Callable[[], None]) -> None:
        nodes, stored = self.log.nodes, self.log.stored()
        # The wiped broker must serve its share, or its copy would not be checked.
        self.log.balance()
        assert all(evict(node.files()) for node in nodes)
        before, begun = sum(node.figure("io", "read_bytes") for node in nodes), time.monotonic()
        read_on()
        read = sum(node.figure("io", "read_bytes") for node in nodes) - before
        self.note("the replay (s)", time.monotonic() - begun)
        mapped, tables = (max(node.figure("status", name) for node in nodes) * 1024 for name in ("RssFile", "VmPTE"))
        memory = f"a broker then has up to {mapped // MB} MB of files mapped, with {tables / MB:.1f} MB of page tables"
        self.report(f"the replay of {stored // MB} MB took {time.monotonic() - begun:.0f} s and read {read // MB} MB")
        self.report(memory)

    def run(self, gigabytes: float) -> None:
        log, nodes = self.log, self.log.nodes
        self.fill(gigabytes)
        self.idle()
        with ExitStack() as stack:
            with log.live_traffic():
                for node in nodes:
                    node.stop()
                    self.start(node, "a clean stop", START_SHARE_MAX)
                log.balance()
                nodes[0].broker.kill()
                self.start(nodes[0], "a kill")
                if len(nodes) > 1:
                    nodes[-1].wipe()
                    self.start(nodes[-1], "a wipe")
                read_on = stack.enter_context(log.replay())
                self.replay(read_on)
            read_on()
        passed(f"{self.name} has all {len(log.acknowledged)} acknowledged records")
        self.idle()


def need_disk(size: float) -> None:
    """Fails unless the temporary folder has room, and the kernel counts the reads of evicted files."""

    def read_bytes() -> int:
        return int(Path("/proc/self/io").read_text().partition("read_bytes:")[2].split()[0])

    if shutil.disk_usage(tempfile.gettempdir()).free < size:
        cannot_run(f"this check needs {size / 1000 / MB:.0f} GB in {tempfile.gettempdir()}: set TMPDIR")
    with tempfile.TemporaryDirectory() as folder:
        (file := Path(folder, "file")).write_bytes(NOISE)
        evict([file])
        before = read_bytes()
        if len(file.read_bytes()) > read_bytes() - before:
            cannot_run(f"the kernel counts no reads from a disk in {tempfile.gettempdir()}: set TMPDIR")


def trials(binary: Path, gigabytes: float, partitions: int, size: int, with_kafka: bool) -> list[Trial]:
    """Runs the steps for Millrace, and then for Kafka."""
    need_disk(size * gigabytes * 1000 * MB * 1.15)
    clusters = {"Millrace": millrace(binary, size)}
    if with_kafka:
        need("apt-get install maven default-jdk-headless", "java", "mvn")
        clusters["Kafka"] = kafka(binary, size, {})
    done = []
    for name, cluster in clusters.items():
        with cluster as nodes:
            done.append(Trial(name, Log(binary, nodes, partitions)))
            done[-1].run(gigabytes)
    return done


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--gigabytes", type=float, help="the records of each broker (default: 10, or 30 with --aim)")
    parser.add_argument("--partitions", type=int, help="default: 300, or 1000 with --aim")
    parser.add_argument("--aim", action="store_true", help="one large broker, for the time until it takes records")
    parser.add_argument("--without-kafka", action="store_true")
    options = parser.parse_args()
    size = 1 if options.aim else 3
    gigabytes = options.gigabytes or (30 if options.aim else 10)
    partitions = options.partitions or (1000 if options.aim else 300)
    own = trials(options.binary, gigabytes, partitions, size, not options.without_kafka)[0]
    if own.missed:
        sys.exit("Millrace is over a bound:\n" + "\n".join(own.missed))
    passed(f"clean starts read at most {START_SHARE_MAX:.0%}, and idle logs take at most {IDLE_RATIO_MAX} times")


if __name__ == "__main__":
    main()
