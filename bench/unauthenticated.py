#!/usr/bin/env python3
"""Measures a secured broker's memory, and the latency of one client, while others never finish their login.

The script starts the broker on loopback and connects to nothing else. It needs `ulimit -n` above 2,000.
"""

import argparse
import asyncio
import json
import pathlib
import ssl
import statistics
import struct
import subprocess
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "testing/checks"))
from brokers import Cluster


def request(key, body):
    """Returns the frame of a request of version 1."""
    frame = struct.pack(">hhih", key, 1, 0, 0) + body
    return struct.pack(">i", len(frame)) + frame


async def stall(port, _tls):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"\x16\x03\x01\x3f\x00" + bytes(8_000))
    return reader, writer


async def guess(port, tls):
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    token = b"\0admin\0wrong"
    writer.write(request(17, b"\0\5PLAIN") + request(36, struct.pack(">i", len(token)) + token))
    return reader, writer


async def oversize(port, tls):
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    writer.write(struct.pack(">i", 100_000_000) + bytes(1 << 20))
    return reader, writer


# Each kind of intruder, with the number of its connections.
INTRUDERS = {
    "none": (None, 0),
    "stalled handshakes": (stall, 1_000),
    "wrong passwords": (guess, 200),
    "frames of 100 MB": (oversize, 10),
}


async def repeat(begin, port, tls, closed):
    """Connects again whenever the broker has closed the connection, at most ten times a second."""
    while True:
        pause, writer = asyncio.create_task(asyncio.sleep(0.1)), None
        try:
            reader, writer = await begin(port, tls)
            await reader.read()
        except OSError:
            pass
        finally:
            if writer:
                writer.transport.abort()
        closed.append(1)
        await pause


async def measure(kind, command, port, tls):
    begin, count = INTRUDERS[kind]
    closed = []
    intruders = [asyncio.create_task(repeat(begin, port, tls, closed)) for _ in range(count)]
    await asyncio.sleep(1)
    bench = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
    run = json.loads((await bench.communicate())[0])["runs"][0]
    for intruder in intruders:
        intruder.cancel()
    await asyncio.gather(*intruders, return_exceptions=True)
    curve = dict(map(tuple, run["latencies"]["ack"]["curve"]))
    return curve[50.0] / 1e3, curve[99.0] / 1e3, run["broker"]["anonymous_mib"], len(closed)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=pathlib.Path, default="target/release", help="the folder of both programs")
    parser.add_argument("--reps", type=int, default=3)
    options = parser.parse_args()
    with Cluster(options.programs / "millrace", 1, secure=True) as cluster:
        port, tls = int(cluster.bootstrap.rsplit(":", 1)[1]), ssl.create_default_context(cafile=cluster.ca)
        command = [options.programs / "millrace-bench", "produce", "-b", cluster.bootstrap, "--rate", "1000"]
        command += ["--client-config", cluster.client_config, "--pid", str(cluster.brokers[0].process.pid)]
        command += ["--partitions", "1", "--batch-size", "1024", "--duration", "5", "-q", "--json", "-"]
        results = {kind: [] for kind in INTRUDERS}
        for _ in range(options.reps):
            for kind, runs in results.items():
                runs.append(asyncio.run(measure(kind, command, port, tls)))
        for kind, runs in results.items():
            p50, p99, memory, closed = zip(*runs)
            print(
                f"{kind}: p50 {statistics.median(p50):.2f} ms, p99 {statistics.median(p99):.1f} ms "
                f"({min(p99):.1f} to {max(p99):.1f}), at most {max(memory):.0f} MiB, {max(closed)} closed in a run"
            )


if __name__ == "__main__":
    main()
