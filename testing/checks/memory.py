"""Holds a budget of 512 MiB against 5,000 connections and searches, with and without huge pages.

Usage: `memory.py BINARY [--seconds N]`. The broker's own memory must stay within 1.2 times the budget, and an ordinary
client must go on meanwhile.
"""

from __future__ import annotations

import argparse
import math
import os
import random
import resource
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import raw
from brokers import Cluster, anonymous_mib, until
from machine import passed

BUDGET_MIB = 512
FAST = 1 << 20
WIDE = 300


@dataclass
class Kind:
    """Clients that repeat one request. In each turn, each of them writes and reads at most so many bytes."""

    name: str
    count: int
    request: bytes
    writes: int
    reads: int
    # The bytes that a new connection sends at once.
    burst: int = 0


class Client:
    """One connection, which is opened again when the broker has closed it."""

    def __init__(self, kind: Kind, address: str) -> None:
        self.kind, self.address, self.sent = kind, address, 0
        self.socket = self._dial()

    def _dial(self) -> socket.socket:
        made = raw.dial(self.address)
        # The kernel's memory for all sockets has a limit, which both ends share here.
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            made.setsockopt(socket.SOL_SOCKET, option, 64 << 10)
        made.setblocking(False)
        return made

    def turn(self, counts: Counter[str], scratch: memoryview) -> None:
        kind = self.kind
        at, most = self.sent % len(kind.request), kind.writes if self.sent else max(kind.burst, kind.writes)
        try:
            for step in ("write", "read"):
                try:
                    if step == "write":
                        self.sent += (moved := self.socket.send(memoryview(kind.request)[at : at + most]))
                    elif (
                        not (moved := self.socket.recv_into(scratch[: kind.reads]) if kind.reads else 0) and kind.reads
                    ):
                        raise ConnectionResetError
                    counts[f"MiB {step}"] += moved
                except BlockingIOError:
                    pass
        except ConnectionError:
            counts[f"closed {kind.name}"] += 1
            self.socket.close()
            self.socket, self.sent = self._dial(), 0


def kinds() -> list[Kind]:
    def produce(size: int) -> bytes:
        return raw.produce_request("in", {random.randrange(4): raw.batch(random.randbytes(size))})

    large, small, fetch = produce(1_000_000), produce(60_000), raw.fetch_request("out", [0], 0)
    tiny = dict.fromkeys(range(WIDE), raw.batch(b"x"))
    return [
        Kind("slow producers", 1_000, large, 5_000, FAST),
        Kind("producers that slow down", 500, large, 2_000, FAST, 100_000),
        Kind("slow producers of small requests", 1_000, small, 3_000, FAST),
        Kind("fast producers", 250, large, FAST, FAST),
        Kind("fast producers of small requests", 400, produce(5_000) * 10, FAST, FAST),
        Kind("producers to many partitions", 100, raw.produce_request("spread", tiny) * 4, FAST, FAST),
        Kind("slow consumers", 750, fetch, len(fetch), 5_000),
        Kind("fast consumers", 250, fetch, len(fetch), FAST),
        Kind("slow consumers of tiny records", 250, raw.fetch_request("wide", range(WIDE), 0), FAST, 5_000),
        Kind("waiting consumers", 250, raw.fetch_request("wide", range(WIDE), 1, 5_000), 5_000, FAST),
        Kind("clients that never read", 250, raw.frame(3, 1, struct.pack(">i", -1)) * 50, FAST, 0),
    ]


def prepare(cluster: Cluster) -> None:
    limits = ["--config", "retention.bytes=100000000", "--config", "segment.bytes=50000000"]
    for topic, partitions in (("in", 4), ("out", 1), ("wide", WIDE), ("spread", WIDE), ("ordinary", 1)):
        cluster.run("topic", "create", topic, "--partitions", str(partitions), *limits)
    with raw.Connection(cluster.bootstrap) as connection:
        batches = dict.fromkeys(range(WIDE), raw.batch(bytes(400)))
        until("the leaders", lambda: len(connection.read("wide", WIDE - 1)[0]) == 0)
        assert len(connection.produce("wide", batches)) == WIDE
        batch = raw.batch(b"text " * 20_000)
        assert all(connection.produce("out", {0: batch}) for _ in range(200))


def repeat(stop: threading.Event, pause: float, work: Callable[[], float]) -> list[float]:
    results = [work()]
    while not stop.wait(pause):
        results.append(work())
    return results


def ordinary(address: str, batch: bytes) -> float:
    """Returns the seconds that a new client needs to write a record, and to read a small topic."""
    start = time.monotonic()
    try:
        with raw.Connection(address) as connection:
            assert connection.produce("ordinary", {0: batch}) and connection.read("wide", 0)[0]
    except OSError:
        return math.inf
    return time.monotonic() - start


def search(cluster: Cluster) -> float:
    status, body = cluster.http("GET", "/api/v1/topics/out/records?contains=text&limit=500")
    assert status in (200, 429), (status, body)
    return status == 200


def check(binary: Path, seconds: float, has_huge_pages: bool) -> None:
    os.environ["MIMALLOC_ALLOW_THP"] = str(int(has_huge_pages))
    settings = [f"memory.budget.bytes={BUDGET_MIB}MiB", "log.retention.check.interval.ms=1000"]
    with Cluster(binary, 1, settings=[*settings, "log.segment.delete.delay.ms=0"]) as cluster:
        prepare(cluster)
        clients = [Client(kind, cluster.bootstrap) for kind in kinds() for _ in range(kind.count)]
        random.shuffle(clients)
        stop, counts, scratch = threading.Event(), Counter[str](), memoryview(bytearray(FAST))
        writers = [partial(ordinary, cluster.bootstrap, raw.batch(bytes(size))) for size in (100, 20_000, 500_000)]
        with ThreadPoolExecutor(12) as pool:
            sizes = pool.submit(repeat, stop, 0.02, lambda: anonymous_mib(cluster))
            waits = [pool.submit(repeat, stop, 0.5, writer) for writer in writers]
            searches = [pool.submit(repeat, stop, 0.1, lambda: search(cluster)) for _ in range(6)]
            try:
                end = time.monotonic() + seconds
                while time.monotonic() < end:
                    for client in clients:
                        client.turn(counts, scratch)
                assert cluster.brokers[0].process
                mapped = Path(f"/proc/{cluster.brokers[0].process.pid}/smaps_rollup").read_text().split()
            finally:
                stop.set()
        for client in clients:
            client.socket.close()
    peak, longest = max(sizes.result()), [round(max(wait.result()), 1) for wait in waits]
    found = sum(sum(one.result()) for one in searches)
    moved = {name: count >> 20 if name.startswith("MiB") else count for name, count in sorted(counts.items())}
    result = f"{len(clients)} connections, huge pages {has_huge_pages}: at most {peak:.0f} MiB; {found:.0f} searches"
    result += f"; ordinary clients have waited at most {longest} s; {moved}"
    assert peak <= 1.2 * BUDGET_MIB and found and math.inf not in longest, result
    huge_kib = int(mapped[mapped.index("AnonHugePages:") + 1])
    assert bool(huge_kib) == has_huge_pages, "set /sys/kernel/mm/transparent_hugepage/enabled to madvise"
    passed(result)


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--seconds", type=float, default=60)
    options = parser.parse_args()
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    for has_huge_pages in (True, False):
        check(options.binary, options.seconds, has_huge_pages)


if __name__ == "__main__":
    main()
