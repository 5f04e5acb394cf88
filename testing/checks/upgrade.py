"""Upgrades three brokers one by one, and asks each of them for groups, lags and offsets after every step.

Usage: `upgrade.py BINARY OLD_BINARY`, where the old binary is release 72e968d. Each partition has one replica, so that
old and new brokers lead some in every mixed step, and must ask each other.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

from brokers import Broker, Cluster, until

PARTITIONS = range(3)
GROUPS = [f"g{number}" for number in range(8)]
SETTINGS = ["offsets.topic.num.partitions=6", "offsets.topic.replication.factor=1"]


def get(cluster: Cluster, broker: Broker, path: str) -> Any:
    """Returns the body of a successful answer. A refusal counts as a failed connection."""
    status, body = cluster.http("GET", f"/api/v1/{path}", broker=broker)
    if status != 200:
        raise OSError(f"{path}: {status} {body}")
    return body


def produce(cluster: Cluster, ends: list[int]) -> None:
    """Appends another number of records to each partition, so that no answer is right by chance."""
    for partition in PARTITIONS:
        count = len(GROUPS) + partition
        cluster.run("produce", "t", "--partition", str(partition), text="record\n" * count)
        ends[partition] += count


def seen(cluster: Cluster, broker: Broker) -> dict[str, Any]:
    """Returns the figures that a broker tells."""
    partitions, listed = get(cluster, broker, "topics/t/partitions"), get(cluster, broker, "groups")
    figures = {
        "leaders": sorted(row["leader"] or -1 for row in partitions),
        "ends": [row["high_watermark"] for row in partitions],
        "groups": (sorted(row["id"] for row in listed["groups"]), listed["unknown"]),
    }
    for group in GROUPS:
        found = get(cluster, broker, f"groups/{group}")
        figures[group] = (found["total_lag"], [(row["offset"], row["lag"]) for row in found["offsets"]])
    return figures


def check(cluster: Cluster, broker: Broker, ends: list[int]) -> None:
    """Waits until a broker tells the truth. After a restart, leaders and coordinators need a moment."""
    expected: dict[str, Any] = {"leaders": [1, 2, 3], "ends": ends, "groups": (GROUPS, [])}
    for offset, group in enumerate(GROUPS):
        expected[group] = (sum(end - offset for end in ends), [(offset, end - offset) for end in ends])
    try:
        until(f"the figures of {broker.url}", lambda: seen(cluster, broker) == expected, 30)
    except TimeoutError:
        print(f"expected {expected}\nfound    {seen(cluster, broker)}")
        raise


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("old_binary", type=Path)
    options = parser.parse_args()
    with Cluster(options.old_binary, settings=SETTINGS) as cluster:
        cluster.run("topic", "create", "t", "--partitions", str(len(PARTITIONS)), "--replication-factor", "1")
        ends = [0 for _ in PARTITIONS]
        produce(cluster, ends)
        for offset, group in enumerate(GROUPS):
            cluster.run("group", "reset-offsets", group, "--topic", "t", "--to-offset", str(offset))
        for count, upgraded in enumerate(cluster.brokers, 1):
            assert upgraded.process
            upgraded.process.terminate()
            assert upgraded.process.wait(60) == 0, upgraded.log.read_text()
            upgraded.binary = options.binary.resolve()
            cluster.start(upgraded)
            produce(cluster, ends)
            for broker in cluster.brokers:
                check(cluster, broker, ends)
            print(f"{count} of {len(cluster.brokers)} brokers are new: all tell the right figures", flush=True)


if __name__ == "__main__":
    main()
