"""Measures reads of tiered storage: the speed of one consumer, the memory for 100 partitions, and searches by time.

Run it with a release build on an idle machine: `testing/checks/run.sh remote_speed target/release/millrace`.
"""

from __future__ import annotations

import argparse
import fcntl
import hashlib
import hmac
import multiprocessing
import os
import random
import socket
import statistics
import struct
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import reduce
from http.client import HTTPConnection
from pathlib import Path

from brokers import Cluster, anonymous_mib, until
from search_speed import peak_mib
from tiered_stores import S3, Directory, names

MIB = 1 << 20
SPEED_RATIO_MIN = 0.7
MEMORY_RATIO_MAX = 1.1
SEARCH_RATIO_MAX = 3
# The plain gets have the size and the number of the broker's own at its full read-ahead.
GET_BYTES, GETS = 4 * MIB, 8
OFTEN = "log.retention.check.interval.ms=200"
LATEST, EARLIEST_LOCAL = -1, -4
CRC_TABLE = [reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


class Client:
    """Has one request under way, with the default limits of Kafka's clients. It decodes no record."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.socket = socket.create_connection(("127.0.0.1", int(cluster.bootstrap.split(":")[1])))
        self.topic = topic.encode()
        self.buffer = memoryview(bytearray())

    def close(self) -> None:
        """Closes the connection."""
        self.socket.close()

    def _call(self, key: int, version: int, body: bytes) -> memoryview:
        self.socket.sendall(struct.pack(">ihhih", 10 + len(body), key, version, 0, 0) + body)
        size = int.from_bytes(self.socket.recv(4, socket.MSG_WAITALL))
        if size > len(self.buffer):
            self.buffer = memoryview(bytearray(2 * size))
        if not size or self.socket.recv_into(self.buffer, size, socket.MSG_WAITALL) != size:
            raise ConnectionError("the broker has closed the connection")
        return self.buffer[:size]

    def produce(self, partition: int, batch: bytes) -> None:
        """Appends a batch."""
        head = struct.pack(">hhiih", -1, -1, 120_000, 1, len(self.topic)) + self.topic
        error = int.from_bytes(self._call(0, 3, head + struct.pack(">3i", 1, partition, len(batch)) + batch)[-22:-20])
        assert not error, f"partition {partition} has error {error}"

    def offset(self, partition: int, timestamp: int) -> int:
        """Returns the answer of ListOffsets, which is -1 after an error."""
        head = struct.pack(">xibBB", -1, 0, 2, len(self.topic) + 1) + self.topic
        response = self._call(2, 8, head + struct.pack(">Biiqxxx", 2, partition, -1, timestamp))
        return int.from_bytes(response[-15:-7], signed=True)

    def read(self, ends: Mapping[int, int]) -> Iterator[tuple[int, int]]:
        """Reads each partition from 0 to its end. Yields the partition and the size of each piece."""
        positions, progress = dict.fromkeys(ends, 0), time.monotonic()
        head = struct.pack(">iiiibih", -1, 500, 1, 50 * MIB, 0, 1, len(self.topic)) + self.topic
        while positions:
            assert time.monotonic() - progress < 60, f"stuck at {positions}"
            rows = [struct.pack(">iqi", *position, MIB) for position in positions.items()]
            response, at = self._call(1, 4, head + counted(rows)), 18 + len(self.topic)
            for _ in rows:
                partition, error, size = struct.unpack_from(">ih20xi", response, at)
                assert not error, f"partition {partition} has error {error}"
                at, end = at + 30, at + 30 + size
                while at < end:
                    base, length, delta = struct.unpack_from(">qi11xi", response, at)
                    # A served partition goes to the end of the request, as in Kafka's clients.
                    due = positions.pop(partition)
                    assert base == due
                    positions[partition], at = base + delta + 1, at + 12 + length
                if positions[partition] >= ends[partition]:
                    del positions[partition]
                if size:
                    progress = time.monotonic()
                    yield partition, size


def counted(items: list[bytes]) -> bytes:
    """Encodes a list."""
    return len(items).to_bytes(4) + b"".join(items)


def fill(cluster: Cluster, topic: str, partitions: int, batch: bytes, times: int) -> dict[int, int]:
    """Produces `batch` to the partitions in turn, and waits until all is only in the store. Returns the end offsets."""
    keys = ("remote.storage.enable=true", "local.retention.ms=0", "remote.segment.ms=3000", "retention.ms=-1")
    cluster.run("topic", "create", topic, f"--partitions={partitions}", *(f"--config={key}" for key in keys))
    with closing(Client(cluster, topic)) as client:
        until("the leaders", lambda: all(client.offset(at, LATEST) == 0 for at in range(partitions)))
        for turn in range(times):
            client.produce(turn * partitions // times, batch)
        ends = {partition: client.offset(partition, LATEST) for partition in range(partitions)}
        until("the uploads", lambda: all(client.offset(at, EARLIEST_LOCAL) == end for at, end in ends.items()), 300)
    os.sync()
    return ends


def varint(number: int) -> bytes:
    """Encodes a number from 0 to 8,191 as in a record."""
    return bytes([2 * number] if number < 64 else [2 * number & 127 | 128, number >> 6])


def batch_of(records: int, size: int, at: int = 0, epoch: int = 0) -> bytes:
    """Returns a batch of random records of `size` bytes. `at` is its offset and its timestamp."""
    rows = (b"\0\0" + varint(n) + b"\1" + varint(size) + random.randbytes(size) + b"\0" for n in range(records))
    body = struct.pack(">hiqqqhi", 0, records - 1, at, at, -1, -1, -1) + counted(
        [varint(len(row)) + row for row in rows]
    )
    return struct.pack(">qiib", at, 9 + len(body), epoch, 2) + crc32c(body) + body


def metric(cluster: Cluster, name: str) -> float:
    """Returns a metric without labels."""
    return float(cluster.http("GET", "/metrics")[1].split(f"\nmillrace_{name} ")[1].split()[0])


def restart(cluster: Cluster, setting: str) -> None:
    """Restarts the broker with another value of a key that it has."""
    broker = cluster.brokers[0]
    broker.kill()
    broker.flags = [setting if flag.split("=")[0] == setting.split("=")[0] else flag for flag in broker.flags]
    cluster.start(broker)


def relay(listener: socket.socket, port: int, seconds: float) -> None:
    """Passes connections on to `port`, and delays each request. The bytes stay in the kernel."""

    def pump(source: socket.socket, sink: socket.socket, delay: float) -> None:
        out, into = os.pipe()
        if not delay:
            fcntl.fcntl(into, fcntl.F_SETPIPE_SZ, MIB)
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while size := os.splice(source.fileno(), into, MIB):
                if delay:
                    time.sleep(delay)
                while size:
                    size -= os.splice(out, sink.fileno(), size)
            sink.shutdown(socket.SHUT_WR)
        os.close(out)
        os.close(into)

    while True:
        client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
        for arguments in ((client, server, seconds), (server, client, 0)):
            threading.Thread(target=pump, args=arguments, daemon=True).start()


@contextmanager
def delayed(store: S3, ms: int) -> Iterator[str]:
    """Yields an address of the store at which each call takes `ms` longer."""
    address = store.endpoint.removeprefix("http://")
    if not ms:
        yield address
        return
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = multiprocessing.Process(target=relay, args=(listener, int(address.split(":")[1]), ms / 1e3))
        process.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            process.kill()


def signed(host: str, path: str) -> dict[str, str]:
    """Returns the headers of a get, by AWS Signature Version 4."""
    now, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256().hexdigest()
    headers = {"host": host, "x-amz-content-sha256": payload, "x-amz-date": now}
    scope, covered = f"{now[:8]}/us-east-1/s3/aws4_request", ";".join(headers)
    request = "\n".join(["GET", path, "", *map(":".join, headers.items()), "", covered, payload])
    key = f"AWS4{S3.SECRET}".encode()
    for part in (
        *scope.split("/"),
        f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}",
    ):
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential=millrace/{scope}, SignedHeaders={covered}, Signature={key.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def plain_speed(address: str, sizes: Mapping[str, int]) -> float:
    """Gets all objects in ranges over kept connections, and drops the bytes. Returns MB/s."""
    ranges = iter([(path, at) for path, size in sizes.items() for at in range(0, size, GET_BYTES)])

    def work(buffer: bytearray) -> int:
        with closing(HTTPConnection(address)) as connection:
            total = 0
            for path, at in ranges:
                connection.request(
                    "GET", path, None, signed(address, path) | {"range": f"bytes={at}-{at + GET_BYTES - 1}"}
                )
                total += connection.getresponse().readinto(buffer)
            return total

    buffers, began = [bytearray(GET_BYTES) for _ in range(GETS)], time.monotonic()
    with ThreadPoolExecutor(GETS) as pool:
        total = sum(pool.map(work, buffers))
    assert total == sum(sizes.values())
    return total / 1e6 / (time.monotonic() - began)


def consumer_speed(cluster: Cluster, ends: Mapping[int, int]) -> float:
    """Reads the topic `one`, and returns MB/s."""
    before, began = metric(cluster, "remote_read_bytes_total"), time.monotonic()
    with closing(Client(cluster, "one")) as consumer:
        total = sum(size for _, size in consumer.read(ends))
    seconds = time.monotonic() - began
    assert metric(cluster, "remote_read_bytes_total") - before >= total, "the topic must be larger than the cache"
    return total / 1e6 / seconds


def spread(values: list[float], digits: int = 0) -> str:
    """Formats the median and the range."""
    return f"{statistics.median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def speed(options: argparse.Namespace) -> Iterator[str]:
    """Compares one consumer with plain gets in alternating runs, after a pair that is not counted."""
    with S3() as store, Cluster(options.binary, 1, settings=[*store.settings, OFTEN]) as cluster:
        ends = fill(cluster, "one", 1, batch_of(250, 1024), 4 * options.mebibytes)
        sizes = {f"/millrace/tier/{path}": len(store.read(path)) for path in store.paths() if "/data/" in path}
        for ms in (0, 30):
            with delayed(store, ms) as address:
                restart(cluster, f"remote.store.endpoint=http://{address}")
                runs = [(plain_speed(address, sizes), consumer_speed(cluster, ends)) for _ in range(options.rounds + 1)]
            plain, consumed = [run[0] for run in runs[1:]], [run[1] for run in runs[1:]]
            ratio = statistics.median(consumed) / statistics.median(plain)
            print(f"+{ms} ms: plain gets {spread(plain)} MB/s, consumer {spread(consumed)} MB/s, ratio {ratio:.2f}")
            if ratio < SPEED_RATIO_MIN:
                yield f"with {ms} ms added, a consumer has {ratio:.2f} of the speed of plain gets"


def memory(options: argparse.Namespace) -> Iterator[str]:
    """Reads 100 partitions in one fetch loop, each time from a new process."""
    with (
        S3() as store,
        Cluster(options.binary, 1, settings=[*store.settings, OFTEN, f"remote.cache.bytes={256 * MIB}"]) as cluster,
    ):
        ends = fill(cluster, "many", 100, batch_of(250, 1024), 4 * options.mebibytes)
        for cache in (256, 64):
            restart(cluster, f"remote.cache.bytes={cache * MIB}")
            before, stop, began = anonymous_mib(cluster), threading.Event(), time.monotonic()
            served, pause, total = dict.fromkeys(ends, began), 0.0, 0
            with ThreadPoolExecutor(1) as pool, closing(Client(cluster, "many")) as consumer:
                peak = pool.submit(peak_mib, cluster, stop)
                try:
                    for partition, size in consumer.read(ends):
                        now = time.monotonic()
                        pause, served[partition], total = max(pause, now - served[partition]), now, total + size
                finally:
                    stop.set()
            growth, counted_peak = peak.result() - before, metric(cluster, "remote_cache_peak_bytes") / MIB
            print(f"cache of {cache} MiB: peak {counted_peak:.0f} MiB, process +{growth:.0f} MiB from {before:.0f};")
            print(
                f"    {total / MIB:.0f} MiB in {time.monotonic() - began:.1f} s, longest pause {pause:.2f} s,", end=""
            )
            print(f" {metric(cluster, 'remote_read_bytes_total') / total:.2f} bytes downloaded for each")
            if max(growth, counted_peak) > cache * MEMORY_RATIO_MAX:
                yield f"with a cache of {cache} MiB, the process grows by {growth:.0f} MiB"


def crc32c(data: bytes) -> bytes:
    """Returns the checksum of batches, blocks and indexes."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[crc & 255 ^ byte] ^ crc >> 8
    return (crc ^ 0xFFFFFFFF).to_bytes(4)


def sealed(head: bytes) -> bytes:
    """Appends the checksum to an index."""
    return head + crc32c(head)


def split_into_objects(store: Directory, count: int) -> None:
    """Rewrites the only partition as `count` objects with one record each, whose timestamp is its offset."""
    newest = max(store.root.glob("*/*/0/manifests/*"))
    (epoch, counter), old = map(int, newest.name.split("-")), newest.read_bytes()

    def put(folder: str, content: bytes) -> bytes:
        nonlocal counter
        counter += 1
        (newest.parents[1] / folder / f"{epoch:010}-{counter:010}").write_bytes(content)
        return struct.pack(">iI", epoch, counter)

    pages, entries = [], []
    for at in range(count):
        batch = batch_of(1, 0, at, epoch)
        block = struct.pack(">qIIq", at, 0, len(batch), at) + crc32c(batch)
        footer = sealed(b"MRTF\0\1" + counted([block]) + counted([]))
        entries.append(
            put("data", batch + footer) + struct.pack(">4q3I", at, at + 1, at, at, len(batch), len(footer), 0)
        )
        if len(entries) == 1024:
            name = put("data", sealed(b"MRTP\0\1" + counted(entries)))
            pages.append(name + struct.pack(">3qQI", at - 1023, at + 1, at, 1024 * len(batch), 1024))
            entries = []
    put("manifests", sealed(old.removesuffix(names(old[38:], 16)[1]) + counted(pages) + counted(entries)))


def first_search_ms(cluster: Cluster, offset: int) -> tuple[float, float]:
    """Starts the broker. Returns the time until its first answer to a search, and the time of that request."""
    began = time.monotonic()
    cluster.brokers[0].start()
    while time.monotonic() - began < 60:
        with suppress(ConnectionError), closing(Client(cluster, "long")) as client:
            if client.offset(0, LATEST) >= 0:
                asked = time.monotonic()
                found, now = client.offset(0, offset), time.monotonic()
                assert found == offset
                cluster.brokers[0].kill()
                return (now - began) * 1e3, (now - asked) * 1e3
        time.sleep(0.001)
    raise TimeoutError(cluster.brokers[0].log.read_text())


@contextmanager
def long_partition(binary: Path, count: int) -> Iterator[Cluster]:
    """Yields a stopped broker whose partition has `count` synthetic objects in a directory."""
    with Directory() as store, Cluster(binary, 1, settings=[*store.settings, OFTEN]) as cluster:
        fill(cluster, "long", 1, batch_of(1000, 0), count // 1000)
        cluster.brokers[0].kill()
        split_into_objects(store, count)
        os.sync()
        yield cluster


def search(options: argparse.Namespace) -> Iterator[str]:
    """Compares the first search by time after a start, in alternating runs."""
    with long_partition(options.binary, 10_000) as short, long_partition(options.binary, 100_000) as long:
        runs = [(first_search_ms(short, 9_000), first_search_ms(long, 90_000)) for _ in range(3 * options.rounds)]
    for at, what in enumerate(("start and first search", "first search alone")):
        few, many = [run[0][at] for run in runs], [run[1][at] for run in runs]
        ratio = statistics.median(many) / statistics.median(few)
        print(f"{what}: 10,000 objects {spread(few, 1)} ms, 100,000 objects {spread(many, 1)} ms, ratio {ratio:.2f}")
        if ratio > SEARCH_RATIO_MAX:
            yield f"the {what} takes {ratio:.1f} times as long with 100,000 objects"


def main() -> None:
    """Prints the figures, and fails if one misses its bound."""
    parts = {part.__name__: part for part in (speed, memory, search)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", choices=parts, action="append")
    parser.add_argument("--mebibytes", type=int, default=1000, help="of each topic in S3; at least 400")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of runs")
    options = parser.parse_args()
    sys.exit("\n".join(fault for name in options.only or parts for fault in parts[name](options)) or None)


if __name__ == "__main__":
    main()
