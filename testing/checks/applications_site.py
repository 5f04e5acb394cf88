"""The cluster, the load, the faults and the verdict that the checks of applications share."""

from __future__ import annotations

import re
import subprocess
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from confluent_kafka import Producer, TopicPartition

from adoption_clients import QUIET, REPLICATED, Side, consumer, ends, read, text
from brokers import DEADLINE_SECONDS, Cluster, until
from machine import ROOT
from tiered_tools import JAVA, installed, maven

SETTINGS = [
    REPLICATED,
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
]
# A recovery can include the start of a JVM and a client's timeout of a minute.
RECOVERY_SECONDS = 240
SIMPLE_LOGGER = "org.slf4j:slf4j-simple:1.7.36"


def java_login(cluster: Cluster) -> dict[str, str]:
    """Returns the settings of a Java client, with TLS and SCRAM."""
    assert cluster.client_config
    lines = cluster.client_config.read_text().splitlines()
    return dict(line.split("=", 1) for line in lines) | {"bootstrap.servers": cluster.bootstrap}


def compiled(name: str, source: str, *artifacts: str) -> str:
    """Returns the class path of a file in `programs/`, with its libraries."""
    libraries = maven(name, *artifacts)
    command = ["javac", "-J-XX:TieredStopAtLevel=1", "-parameters", "-proc:none", "-cp", libraries, "-d", ".", source]
    files = {source: (ROOT / "testing/checks/programs" / source).read_text()}
    return f"{installed(f'{name}-classes', command, files)}:{libraries}"


class Application:
    """A running Java program."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self.process, self.log = process, log

    def logged(self, words: str) -> int:
        """Returns how often the log has these words."""
        return self.log.read_bytes().count(words.encode())

    def until(self, what: str, condition: Callable[[], object]) -> None:
        """Waits for a condition, and fails as soon as the program ends."""
        until(what, lambda: self.process.poll() is not None or condition(), RECOVERY_SECONDS)
        assert self.process.poll() is None, f"the application has ended before {what}"


@contextmanager
def application(folder: Path, path: str, *arguments: str | Path) -> Iterator[Application]:
    """Runs a Java program in `folder`, and ends it by SIGKILL. A failure shows its last complaints."""
    log = folder / "application.log"
    command: list[str | Path] = [*JAVA, f"-Djava.io.tmpdir={folder}", "-cp", path, *arguments]
    with (
        log.open("wb") as file,
        subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=file, stderr=file) as process,
    ):
        try:
            yield Application(process, log)
        except Exception as failure:
            complaints = re.findall(r"^(?!\t).*(?:ERROR|Error|Exception).*", log.read_text(errors="replace"), re.M)
            failure.add_note("\n".join(line[:400] for line in complaints[-15:]))
            raise
        finally:
            process.kill()


@contextmanager
def load(send: Callable[[str], object]) -> Iterator[list[str]]:
    """Calls `send` with the numbers from 0 on, 25 times a second. Yields the growing list of those that were sent."""
    sent: list[str] = []
    done = threading.Event()

    def repeat() -> None:
        while not done.wait(0.04):
            send(number := str(len(sent)))
            sent.append(number)

    with ThreadPoolExecutor(1) as pool:
        sender = pool.submit(repeat)
        try:
            yield sent
        finally:
            done.set()
        sender.result()


@contextmanager
def feed(side: Side, topic: str) -> Iterator[list[str]]:
    """Like `load`, with a record for each number."""
    producer = Producer({**side.librdkafka, **QUIET, "enable.idempotence": True})
    with load(lambda number: producer.produce(topic, number, number)) as sent:
        yield sent
    assert not producer.flush(DEADLINE_SECONDS), f"{topic}: records have no outcome"


class Output:
    """The committed records of a topic, as a consumer sees them that runs through the faults."""

    def __init__(self, side: Side, topic: str, name: Callable[[str], str] = str) -> None:
        self.side, self.topic, self.name = side, topic, name
        self.seen: Counter[str] = Counter()
        self._consumer = consumer(side, "unused")

    def __enter__(self) -> Output:
        partitions = range(len(ends(self.side, self.topic)))
        self._reader = self._consumer.__enter__()
        self._reader.assign([TopicPartition(self.topic, partition, 0) for partition in partitions])
        return self

    def __exit__(self, *_: object) -> None:
        self._reader.close()

    def has(self, names: Iterable[str]) -> bool:
        """Whether all these records have arrived."""
        self.seen.update(self.name(text(one)) for one in self._reader.consume(10_000, 0.05) if not one.error())
        return all(name in self.seen for name in names)

    def advances(self, program: Application, sent: list[str], after: str) -> None:
        """Waits for the next numbers of a load, since older output does not show a recovery."""
        numbers = [str(len(sent) + ahead) for ahead in range(1, 11)]
        program.until(f"output after {after}", lambda: self.has(numbers))

    def assert_once(self, names: list[str]) -> None:
        """Fails unless this consumer and a new one both read exactly these records."""
        with suppress(TimeoutError):
            until("the last records", lambda: self.has(names), 30)
        for found in (self.seen, Counter(self.name(text(one)) for one in read(self.side, self.topic))):
            lost, extra = list(Counter(names) - found), list(found - Counter(names))
            assert not lost, f"{self.topic}: {len(lost)} of {len(names)} records are lost, such as {lost[:5]}"
            assert not extra, f"{self.topic}: {len(extra)} records are doubled or unknown, such as {extra[:5]}"


def kills(cluster: Cluster, program: Application, output: Output, sent: list[str]) -> None:
    """Kills each broker in turn, and then all at once. The application must work while one is down."""
    for number, broker in enumerate(cluster.brokers, 1):
        broker.kill()
        output.advances(program, sent, f"the kill of broker {number}")
        cluster.start(broker)
    for broker in cluster.brokers:
        broker.kill()
    with ThreadPoolExecutor() as pool:
        list(pool.map(cluster.start, cluster.brokers))
    output.advances(program, sent, "the kill of all brokers")
