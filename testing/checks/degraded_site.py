"""The brokers, faults and clients of degraded.py. Use them only after `isolate`.

Each broker has a network namespace. The check's own namespace holds the clients, and routes between the brokers. So a
fault of forwarded packets leaves the clients alone. The data is in memory.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import queue
import struct
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from brokers import Cluster, until
from machine import run

NET = "192.0.2"
PARTITIONS = 6
SETTINGS = [
    "admin.open=true",
    "offsets.topic.num.partitions=6",
    "transaction.state.log.num.partitions=6",
    "log.retention.check.interval.ms=2000",
    "offsets.retention.check.interval.ms=2000",
    "leader.imbalance.check.interval.seconds=5",
]


def ip(*lines: str, inside: int = 0) -> None:
    run("ip", *(["-n", f"b{inside}"] if inside else []), "-batch", "-", text="\n".join(lines) + "\n")


def repeat(step: Callable[[], object], pause: float = 0) -> None:
    """Repeats `step` on a thread, until the scenario ends."""

    def loop() -> None:
        while True:
            step()
            time.sleep(pause)

    threading.Thread(target=loop, daemon=True).start()


def preload(folder: Path) -> Path:
    """Builds faults.c in `folder`, and returns the library."""
    run("cc", "-shared", "-fPIC", "-o", folder / "faults.so", Path(__file__).with_name("faults.c"), "-ldl")
    return folder / "faults.so"


def set_fault(prefix: Path, name: str, value: int) -> None:
    """Sets a fault of faults.c for the process with this `FAULTS`."""
    os.symlink(str(value), f"{prefix}.next")
    os.replace(f"{prefix}.next", f"{prefix}.{name}")


def drop(*matches: str, hook: str = "forward") -> None:
    """Drops only the packets that nftables `matches`: those between brokers, or with `postrouting` also of clients."""
    rules = [f"add chain ip faults {hook} {{ type filter hook {hook} priority 0; }}"]
    rules += [f"add rule ip faults {hook} {match} drop" for match in matches]
    run("nft", "-f", "-", text="\n".join(["add table ip faults", "flush table ip faults", *rules, ""]))


def detour(links: list[tuple[int, int]], delay: float = 0, rate: str = "") -> None:
    """Delays or narrows these one-way links. It passes their packets through a tunnel, as some kernels lack netem."""
    tunnel = os.open("/dev/net/tun", os.O_RDWR)
    set_interface, bare_ip_packets = 0x400454CA, 0x1001
    fcntl.ioctl(tunnel, set_interface, struct.pack("16sH22x", b"detour", bare_ip_packets))
    ip("link set detour up", f"address add {NET}.253/32 dev detour", "route add default dev detour table 7")
    packets: queue.SimpleQueue[tuple[bytes, float]] = queue.SimpleQueue()

    def deliver() -> None:
        packet, due = packets.get()
        time.sleep(max(0, due - monotonic()))
        os.write(tunnel, packet)

    repeat(lambda: packets.put((os.read(tunnel, 2048), monotonic() + delay)))
    repeat(deliver)
    if rate:
        run(*f"tc qdisc add dev detour root tbf rate {rate} burst 4k latency 400ms".split())
    ip(*(f"rule add iif b{source} to {NET}.{target} table 7" for source, target in links))


class Site(Cluster):
    """Brokers that are not started yet. Its methods take broker ids, which begin at 1."""

    def __init__(self, binary: Path, size: int) -> None:
        assert os.getpid() == 1, "the check is not isolated"
        run("mount", "-t", "tmpfs", "-o", "size=2g", "tmpfs", "/run")
        tempfile.tempdir = "/run"
        super().__init__(binary, size)
        preload(Path("/run"))
        for key, value in {"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"}.items():
            Path("/proc/sys/net/ipv4", key).write_text(value)
        self.founding = ["--join", ",".join(f"{NET}.{n + 1}:9792" for n in range(size))] if size > 1 else []
        for n, broker in enumerate(self.brokers, 1):
            host, router = f"{NET}.{n}", f"{NET}.254"
            ip(f"netns add b{n}", f"link add b{n} up type veth peer name wire netns b{n}")
            ip(f"address add {router} peer {host} dev b{n}")
            # Without segmentation offload, the router sees packets of their real size.
            ip("link set lo up", "link set wire up gso_max_segs 1", inside=n)
            ip(f"address add {host} peer {router} dev wire", f"route add {NET}.0/24 via {router}", inside=n)
            broker.bootstrap, broker.url, broker.peer = f"{host}:9092", f"http://{host}:9644", f"{host}:9792"
            broker.wrapper = f"nsenter --net=/run/netns/b{n} env LD_PRELOAD=/run/faults.so FAULTS=/run/{n}".split()
            broker.flags = ["--listen", broker.bootstrap, "--admin", f"{host}:9644", "--peer", broker.peer]
            broker.flags += [f"--broker-id={n}", f"--data-dir=/run/data{n}", *(f"--set={one}" for one in SETTINGS)]
        self.bootstrap = self.brokers[0].bootstrap
        servers = ",".join(broker.bootstrap for broker in self.brokers)
        self.client: dict[str, Any] = {"bootstrap.servers": servers, "log_level": 0}
        self.figures: list[str] = []
        self.load: Load | None = None
        self.kept: list[object] = []

    def found(self) -> None:
        """Starts all brokers together."""
        for broker in self.brokers:
            broker.flags += self.founding
            broker.start()
        until("readiness", lambda: all(self.http("GET", "/health/ready", broker=b)[0] == 200 for b in self.brokers))
        until("a healthy cluster", lambda: self.http("GET", "/api/v1/cluster/health")[1].get("status") == "healthy")

    def create(self, name: str, partitions: int, config: dict[str, str] | None = None) -> None:
        """Creates a topic on all brokers, which take turns as preferred leaders."""
        size, admin = len(self.brokers), AdminClient(self.client | {"bootstrap.servers": self.bootstrap})
        replicas = [[n % size + 1 for n in range(first, first + size)] for first in range(partitions)]
        config = {"min.insync.replicas": str(min(2, size)), **(config or {})}
        admin.create_topics([NewTopic(name, partitions, replica_assignment=replicas, config=config)])[name].result(60)

    def serve(self, partitions: int = PARTITIONS) -> Load:
        """Starts the brokers and a load on the topic `t`, and measures it without a fault."""
        self.found()
        self.create("t", partitions)
        until("the preferred leaders", self.is_in_order)
        self.load = load = Load(self.client)
        until("the first writes", lambda: load.serves_all(0))
        time.sleep(5)
        self.figures.append(f"healthy {describe(load.waits(5))}")
        load.limit_ms = max(load.limit_ms, 3 * percentile(load.waits(5), 90))
        return load

    def process(self, broker: int) -> subprocess.Popen[bytes]:
        process = self.brokers[broker - 1].process
        assert process
        return process

    def stop(self, broker: int) -> None:
        self.process(broker).terminate()
        self.process(broker).wait(60)

    def fault(self, broker: int, name: str, value: int) -> None:
        """Sets a fault of faults.c."""
        set_fault(Path(f"/run/{broker}"), name, value)

    def partitions(self, topic: str = "t") -> list[dict[str, Any]]:
        status, body = self.http("GET", f"/api/v1/topics/{topic}/partitions")
        return list(body) if status == 200 else []

    def leaders(self) -> set[int]:
        return {partition["leader"] for partition in self.partitions()}

    def is_in_order(self, topic: str = "t") -> bool:
        """Whether the preferred replicas lead, and all are in sync."""
        found = self.partitions(topic)
        is_led = all(one["leader"] == one["replicas"][0] for one in found)
        return bool(found) and is_led and all(len(one["in_sync_replicas"]) == len(one["replicas"]) for one in found)

    def causes(self) -> set[tuple[str, int | None]]:
        return {(cause["kind"], cause["broker"]) for cause in self.http("GET", "/api/v1/cluster/health")[1]["causes"]}

    def timed(self, what: str, condition: Callable[[], object], seconds: float = 30) -> None:
        """Waits for `condition`, and notes how long that took."""
        begun = monotonic()
        until(what, condition, seconds)
        self.figures.append(f"{what} +{monotonic() - begun:.1f} s")


def percentile(waits: list[float], percent: int) -> float:
    return waits[(len(waits) - 1) * percent // 100] if waits else float("inf")


def describe(waits: list[float]) -> str:
    return f"p50/p99 {percentile(waits, 50):.0f}/{percentile(waits, 99):.0f} ms"


@dataclass
class Write:
    partition: int
    sent: float
    acknowledged: float | None = None


class Load:
    """Writes 30 records a second with acks=all. Each is larger than a packet."""

    def __init__(self, client: dict[str, Any]) -> None:
        self.client = client
        self.limit_ms = 150.0
        self.writes: list[Write] = []
        self.refusals: set[str] = set()
        self._producer = Producer(client | {"enable.idempotence": True, "linger.ms": 0})
        self._turns = itertools.cycle(range(PARTITIONS))
        repeat(self._send, 1 / 30)
        repeat(lambda: self._producer.poll(1))

    def _send(self) -> None:
        key, write = str(len(self.writes)), Write(next(self._turns), monotonic())
        self.writes.append(write)
        self._producer.produce("t", os.urandom(2000), key, write.partition, on_delivery=partial(self._done, write))

    def _done(self, write: Write, error: KafkaError | None, _: Message) -> None:
        if error:
            self.refusals.add(error.name())
        else:
            write.acknowledged = monotonic()

    def waits(self, seconds: float) -> list[float]:
        """Returns the sorted latencies of the last `seconds`, in ms. A pending write counts with its age."""
        now = monotonic()
        return sorted(1000 * ((w.acknowledged or now) - w.sent) for w in self.writes if now - seconds <= w.sent <= now)

    def serves_all(self, since: float) -> bool:
        """Whether each partition has acknowledged a record after that time."""
        return len({write.partition for write in self.writes if (write.acknowledged or 0) > since}) == PARTITIONS

    def verify(self) -> None:
        """Checks that no write was refused, and that `read_committed` gets each acknowledged one exactly once."""
        assert not self.refusals, f"writes were refused: {self.refusals}"
        expected = {str(number).encode() for number, write in enumerate(self.writes) if write.acknowledged}
        consumer = Consumer(self.client | {"group.id": "verify", "enable.auto.commit": False})
        consumer.assign([TopicPartition("t", partition, 0) for partition in range(PARTITIONS)])
        keys: list[bytes] = []

        def has_all() -> bool:
            keys.extend(key for record in consumer.consume(5000, 0.2) if (key := record.key()))
            return expected <= set(keys)

        until("all acknowledged records", has_all, 60)
        assert len(keys) == len(set(keys)), "records are repeated"
        consumer.close()
