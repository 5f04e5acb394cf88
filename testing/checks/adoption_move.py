"""The parts of the check of adoption that move running clients, from three versions of Kafka.

Each program in `movers/` takes a bootstrap address and a topic, and runs three clients. An idempotent producer prints
`acked VALUE` or `failed CAUSE`. A consumer in a group prints `read VALUE`. A transactional producer writes the values
NAMEa and NAMEb, and prints `committed NAME`. After `error CAUSE` it aborts and writes them again, and after `fatal
CAUSE` it starts anew with the next name. At the end of the input the producers stop, and the program prints `done`.
"""

from __future__ import annotations

import argparse
import itertools
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from confluent_kafka import Producer, TopicPartition

from adoption_clients import REPLICATED, consumer, create, read, status, text
from adoption_page import follow
from apache_kafka import Kafka, OldKafka
from brokers import Cluster, free_port, until
from conditional_clients import go_program
from machine import ROOT
from tiered_tools import JAVA, KAFKA, kafka_jars

MOVERS = ROOT / "testing/checks/movers"
ANSWER_SECONDS_MAX = 10


class Switch:
    """An address of the clients. It leads to a listener, or refuses connections."""

    def __init__(self) -> None:
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.open: list[socket.socket] = []
        self.accepting: threading.Thread | None = None

    def lead(self, target: str | None) -> None:
        """Ends all connections, and leads new ones to `target`."""
        if self.accepting:
            self.open[0].shutdown(socket.SHUT_RDWR)
            self.accepting.join()
        for connection in self.open:
            with connection, suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        self.open, self.accepting = [], None
        if target:
            self.open = [socket.create_server(("127.0.0.1", self.port))]
            self.accepting = threading.Thread(target=self._accept, args=[int(target.split(":")[1])], daemon=True)
            self.accepting.start()

    def _accept(self, port: int) -> None:
        with suppress(OSError):
            while True:
                client, server = self.open[0].accept()[0], socket.create_connection(("127.0.0.1", port))
                self.open += [client, server]
                for ends in ((client, server), (server, client)):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._pass, args=ends, daemon=True).start()

    @staticmethod
    def _pass(source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class Mover:
    """The lines of a running program, each with its time."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.lines: list[tuple[float, str, str]] = []
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        for line in self.process.stdout or []:
            kind, _, rest = line.strip().partition(" ")
            self.lines.append((time.monotonic(), kind, rest))

    def said(self, *kinds: str, since: float = 0) -> list[tuple[float, str]]:
        """Returns the lines of these kinds."""
        return [(at, rest) for at, kind, rest in self.lines if kind in kinds and at >= since]

    def works(self, since: float) -> bool:
        """Whether each of the three clients has done some work."""
        return all(len(self.said(kind, since=since)) >= 20 for kind in ("acked", "committed", "read"))

    def pause(self, kind: str, since: float) -> float:
        """Returns the longest time between two lines of a kind that ended after `since`."""
        pairs = itertools.pairwise(at for at, _ in self.said(kind))
        return max(later - earlier for earlier, later in pairs if later >= since)


@contextmanager
def mover(command: Sequence[str]) -> Iterator[Mover]:
    """Runs a program for a block."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True) as process:
        running = Mover(process)
        try:
            yield running
        except Exception as failure:
            failure.add_note(f"{command[-1]}: {running.said('error', 'fatal', 'failed')[:9]}, {running.lines[-3:]}")
            raise
        finally:
            process.kill()


def judge(here: Cluster, topic: str, one: Mover) -> None:
    """Fails if an acknowledged record is lost or doubled, a transaction is torn, or the group skips a record."""
    assert one.process.stdin
    one.process.stdin.close()
    until(f"the end of {topic}", lambda: one.said("done"))
    assert not one.said("failed"), f"the idempotent producer of {topic} has failed"
    acked = {value for _, value in one.said("acked")} | {name + it for _, name in one.said("committed") for it in "ab"}
    until(f"the markers of {topic}", lambda: acked <= set(map(text, read(here, topic))), 20)
    stored = Counter(map(text, read(here, topic)))
    assert set(stored.values()) == {1}, f"{topic} has doubles: {stored.most_common(3)}"
    assert all(f"{value[:-1]}{it}" in stored for value in stored if value[0] == "t" for it in "ab"), f"{topic} is torn"
    until(f"the group {topic}", lambda: {value for _, value in one.said("read")} == set(stored), 30)


def move(options: argparse.Namespace, kafka: Kafka, switches: Sequence[Switch], listeners: Sequence[str]) -> str:
    """Follows the page while the clients run. `listeners` are the source's for the clients."""
    programs = {
        "java": [*JAVA, "-cp", kafka_jars(), str(MOVERS / "Mover.java")],
        "librdkafka": [sys.executable, str(MOVERS / "mover.py")],
        "franz-go": [go_program("bench/clients/franz-go", "testing/checks/movers/mover.go")],
    }
    for switch, listener in zip(switches, listeners, strict=True):
        switch.lead(listener)
    create(kafka, "sink", *programs)
    for name in programs:
        # The groups would begin at the end without an offset, so a lost one shows as skipped records.
        with consumer(kafka, name) as group:
            group.commit(offsets=[TopicPartition(name, at, 0) for at in range(3)], asynchronous=False)
    bootstrap = ",".join(switch.address for switch in switches)
    settings = [REPLICATED, "offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3"]
    with Cluster(options.binary, settings=settings) as here, ExitStack() as stack:
        movers = {name: stack.enter_context(mover([*command, bootstrap, name])) for name, command in programs.items()}
        here.run("adopt", "--from", kafka.bootstrap)
        until("the clients", lambda: all(one.works(0) for one in movers.values()))
        here.run("adopt", "status", "--wait")
        here.run("adopt", "verify")
        # Like Flink's sink, this producer commits later, and never writes its record again.
        sink = Producer({"bootstrap.servers": bootstrap, "transactional.id": "sink-0-1", "log_level": 0})
        sink.init_transactions(30)
        sink.begin_transaction()
        sink.produce("sink", "checkpointed")
        assert sink.flush(30) == 0
        held = time.monotonic()
        for switch in switches:
            switch.lead(None)
        follow("Move running clients", here, kafka)
        led = time.monotonic()
        for switch, broker in zip(switches, here.brokers, strict=False):
            switch.lead(broker.bootstrap)
        until("the clients here", lambda: all(one.works(led) for one in movers.values()))
        sink.commit_transaction(30)
        until("the carried transaction", lambda: list(map(text, read(here, "sink"))) == ["checkpointed"], 20)
        figures = []
        for name, one in movers.items():
            answer = one.said("committed", "error", "fatal", since=led)[0][0] - led
            pauses = "/".join(f"{one.pause(kind, held):.1f}" for kind in ("acked", "committed", "read"))
            figures.append(f"{name} {pauses} s, answered in {answer:.1f} s")
            assert answer <= ANSWER_SECONDS_MAX, figures
            judge(here, name, one)
        assert not status(here)["stray"]
        here.run("adopt", "end")
    return f"closed for {led - held:.1f} s; pauses of producer/transactions/consumer: {'; '.join(figures)}"


def move_old(options: argparse.Namespace, version: str, brokers: int) -> str:
    """Moves from a cluster with ZooKeeper."""
    switches, listeners = [Switch() for _ in range(brokers)], [f"127.0.0.1:{free_port()}" for _ in range(brokers)]
    settings = [
        {
            "listeners": f"PLAINTEXT://{{}},CLIENTS://{listener}",
            "advertised.listeners": f"PLAINTEXT://{{}},CLIENTS://{switch.address}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CLIENTS:PLAINTEXT",
        }
        for switch, listener in zip(switches, listeners, strict=True)
    ]
    with OldKafka(options.binary, version, settings) as kafka:
        return f"Kafka {version}, {brokers} broker(s): {move(options, kafka, switches, listeners)}"


def move_2(options: argparse.Namespace) -> str:
    """Moves from three brokers of Kafka 2.8."""
    return move_old(options, "2.8.2", 3)


def move_3(options: argparse.Namespace) -> str:
    """Moves from Kafka 3.5."""
    return move_old(options, "3.5.2", 1)


def move_4(options: argparse.Namespace) -> str:
    """Moves from the present Kafka."""
    kafka, switch, listener = Kafka(options.binary, {}), Switch(), f"127.0.0.1:{free_port()}"
    kafka.add_listener(listener, switch.address)
    with kafka:
        return f"Kafka {KAFKA}: {move(options, kafka, [switch], [listener])}"
