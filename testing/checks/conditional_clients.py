"""The producers of kcat, Java, librdkafka and franz-go behind one interface, for the check of conditional appends."""

from __future__ import annotations

import itertools
import re
import shutil
import subprocess
import threading
from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer

from brokers import DEADLINE_SECONDS, Cluster
from tiered_tools import JAVA, TOOLS, kafka_jars

CHECKS = Path(__file__).resolve().parent
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
# A batch has room for two or three records, so that a few records make several requests.
BATCH_BYTES = 1200

_numbers = itertools.count()


def go_program(module: str, source: str) -> str:
    """Builds `source` with the dependencies of the folder `module`, and returns the program."""
    if not shutil.which("go"):
        raise RuntimeError("go is missing: see https://go.dev/doc/install")
    program = str(TOOLS / "go" / Path(source).stem)
    command = ["env", "CGO_ENABLED=0", "go", "build", "-buildvcs=false", "-o", program, str(CHECKS.parents[1] / source)]
    subprocess.run(command, cwd=CHECKS.parents[1] / module, check=True)
    return program


def codec(writer: int) -> str:
    """Returns the compression of a writer."""
    return CODECS[writer % len(CODECS)]


@dataclass
class Write:
    """A record and its outcome. The value is unique, and padded since clients skip compression that saves nothing."""

    writer: int
    key: str
    headers: list[tuple[str, int | str]]
    value: str = field(default_factory=lambda: f"{next(_numbers):x<300}", repr=False)
    offset: int | None = None
    error: str = ""

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        """Takes a delivery report of librdkafka."""
        self.offset, self.error = (None, str(error)) if error else (message.offset(), "")


class Client(ABC):
    """One producer for each writer."""

    # Matches the errors of the records of a refused batch.
    REFUSAL: str

    def __init__(self, cluster: Cluster, is_idempotent: bool) -> None:
        self.bootstrap, self.idempotence = cluster.bootstrap, str(is_idempotent).lower()

    def properties(self, writer: int) -> dict[str, str]:
        """Returns the settings of librdkafka."""
        batches = {"batch.size": str(BATCH_BYTES), "linger.ms": "0", "compression.type": codec(writer)}
        return {"bootstrap.servers": self.bootstrap, "enable.idempotence": self.idempotence, **batches}

    @abstractmethod
    def send(self, topic: str, writes: list[Write]) -> None:
        """Sends all records at once, and then waits for their outcomes."""

    @abstractmethod
    def close(self) -> None:
        """Ends the producers."""


class Kcat(Client):
    """Starts a process for each writer and call. The records of a process share their headers."""

    REFUSAL = "Broker failed to validate record"

    def send(self, topic: str, writes: list[Write]) -> None:
        def run(writer: int) -> None:
            own = [write for write in writes if write.writer == writer]
            assert all(write.headers == own[0].headers for write in own)
            command = ["kcat", "-P", "-vv", "-K:", "-t", topic]
            command += [f"-X{name}={value}" for name, value in self.properties(writer).items()]
            command += [f"-H{name}={value}" for name, value in own[0].headers]
            lines = "".join(f"{write.key}:{write.value}\n" for write in own)
            done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
            reports = re.findall(r"Message delivered .*offset (\d+)|Delivery failed for message: (.*)", done.stderr)
            assert len(reports) == len(own), done.stderr
            for write, (offset, error) in zip(own, reports, strict=True):
                write.offset, write.error = None if error else int(offset), error
            assert done.returncode == any(write.error for write in own), done.stderr

        with ThreadPoolExecutor(len(writes)) as pool:
            list(pool.map(run, {write.writer for write in writes}))

    def close(self) -> None:
        """No process outlives its call."""


class Librdkafka(Client):
    """The producers of confluent-kafka."""

    REFUSAL = "INVALID_RECORD|_INVALID_DIFFERENT_RECORD"

    def __init__(self, cluster: Cluster, is_idempotent: bool) -> None:
        super().__init__(cluster, is_idempotent)
        self._producers: dict[int, Producer] = {}

    def send(self, topic: str, writes: list[Write]) -> None:
        for write in writes:
            if write.writer not in self._producers:
                self._producers[write.writer] = Producer({**self.properties(write.writer), "log_level": 3})
            self._producers[write.writer].produce(
                topic,
                write.value,
                write.key,
                headers=[(name, str(value)) for name, value in write.headers],
                on_delivery=write.delivered,
            )
        assert not any(one.flush(DEADLINE_SECONDS) for one in self._producers.values()), "records have no outcome"

    def close(self) -> None:
        self._producers.clear()


class Piped(Client):
    """A program in `writers/`, with the arguments `BOOTSTRAP IDEMPOTENCE BATCH_BYTES`.

    It sends each line `WRITER CODEC TOPIC KEY VALUE [HEADER TEXT]...`, and prints `VALUE OFFSET` or `VALUE ERROR`.
    """

    def __init__(self, cluster: Cluster, is_idempotent: bool) -> None:
        super().__init__(cluster, is_idempotent)
        command = [*self.command(), self.bootstrap, self.idempotence, str(BATCH_BYTES)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    @abstractmethod
    def command(self) -> list[str]:
        """Installs the program, and returns its command."""

    def send(self, topic: str, writes: list[Write]) -> None:
        assert self._process.stdin and self._process.stdout
        deadline = threading.Timer(DEADLINE_SECONDS, self._process.kill)
        deadline.start()
        try:
            for write in writes:
                record = (topic, write.key, write.value, *itertools.chain(*write.headers))
                print(write.writer, codec(write.writer), *record, file=self._process.stdin)
            self._process.stdin.flush()
            waiting = {write.value: write for write in writes}
            while waiting:
                value, _, outcome = self._process.stdout.readline().strip().partition(" ")
                assert value, f"records have no outcome: {list(waiting.values())}"
                write = waiting.pop(value)
                write.offset, write.error = (int(outcome), "") if outcome.isdigit() else (None, outcome)
        finally:
            deadline.cancel()

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


class Java(Piped):
    """Kafka's producers."""

    REFUSAL = "InvalidRecordException: condition failed|part of a batch which had one more more invalid records"

    def command(self) -> list[str]:
        return [*JAVA, "-cp", kafka_jars(), str(CHECKS / "writers/Writers.java")]


class FranzGo(Piped):
    """The producers of franz-go."""

    REFUSAL = "INVALID_RECORD"

    def command(self) -> list[str]:
        return [go_program("bench/clients/franz-go", "testing/checks/writers/writers.go")]
