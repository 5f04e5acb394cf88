"""A Kafka client without retries and without checksums, so that a check sees exactly what a broker sends."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Iterable, Mapping
from typing import Self


def _crc_of_byte(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc


_CRC_TABLE = [_crc_of_byte(byte) for byte in range(256)]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = _CRC_TABLE[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def _sized(data: bytes) -> bytes:
    """Puts the length in front, as a zigzag varint."""
    length, prefix = len(data) << 1, b""
    while length > 0x7F:
        length, prefix = length >> 7, prefix + bytes([length & 0x7F | 0x80])
    return prefix + bytes([length]) + data


def batch(value: bytes) -> bytes:
    """Returns a batch of one record without a key."""
    now, record = int(time.time() * 1000), _sized(b"\0\0\0\1" + _sized(value) + b"\0")
    covered = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
    return struct.pack(">qiibI", 0, len(covered) + 9, -1, 2, _crc32c(covered)) + covered


def frame(key: int, version: int, body: bytes) -> bytes:
    """Returns a request with its length, and without a client id."""
    return struct.pack(">ihhih", len(body) + 10, key, version, 0, -1) + body


def _topic(name: str, partitions: list[bytes]) -> bytes:
    return struct.pack(">ih", 1, len(name)) + name.encode() + struct.pack(">i", len(partitions)) + b"".join(partitions)


def produce_request(topic: str, batches: Mapping[int, bytes]) -> bytes:
    """Returns a request with acks=all."""
    partitions = [struct.pack(">ii", number, len(one)) + one for number, one in batches.items()]
    return frame(0, 3, struct.pack(">hhi", -1, -1, 20_000) + _topic(topic, partitions))


def fetch_request(topic: str, partitions: Iterable[int], offset: int, wait_ms: int = 0) -> bytes:
    """Returns a request for up to 1 MiB of each partition."""
    wanted = [struct.pack(">iqi", number, offset, 1 << 20) for number in partitions]
    return frame(1, 4, struct.pack(">iiiib", -1, wait_ms, 1, 50 << 20, 0) + _topic(topic, wanted))


def dial(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), 30)


class Connection:
    """One request at a time."""

    def __init__(self, address: str) -> None:
        self._socket = dial(address)
        self._input = self._socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._input.close()
        self._socket.close()

    def _take(self, count: int) -> bytes:
        if len(data := self._input.read(count)) < count:
            raise ConnectionError("the broker has closed the connection")
        return data

    def _call(self, request: bytes) -> bytes:
        self._socket.sendall(request)
        return self._take(int.from_bytes(self._take(4)))[4:]

    def produce(self, topic: str, batches: Mapping[int, bytes]) -> dict[int, int]:
        """Returns the offset of each acknowledged batch, by its partition."""
        response, first = self._call(produce_request(topic, batches)), 10 + len(topic)
        results = [struct.unpack_from(">ihq", response, first + 22 * at) for at in range(len(batches))]
        return {partition: offset for partition, error, offset in results if not error}

    def read(self, topic: str, partition: int, offset: int = 0) -> tuple[dict[int, bytes], int]:
        """Returns the batches of a partition by their offsets, and the error code that has ended the read, or 0."""
        batches: dict[int, bytes] = {}
        stalled = 0
        while stalled < 50:
            response, at = self._call(fetch_request(topic, [partition], offset, 100 if stalled else 0)), 14 + len(topic)
            _, error, end, _, _, _ = struct.unpack_from(">ihqqii", response, at)
            records, stalled = memoryview(response)[at + 30 :], stalled + 1
            while len(records) >= 61:
                base, length = struct.unpack_from(">qi", records)
                assert base >= offset and length > 0, f"{topic}-{partition} has sent no batch for offset {offset}"
                batches[base], stalled = bytes(records[: 12 + length]), 0
                offset, records = base + int.from_bytes(records[23:27]) + 1, records[12 + length :]
            # A log with a gap ends there, and tells that only to a fetch at its end.
            if error or (stalled and offset >= end):
                return batches, error
        raise RuntimeError(f"{topic}-{partition} gives neither records nor an error at offset {offset}")
