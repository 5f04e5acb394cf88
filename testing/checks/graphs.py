"""Checks the history of three brokers across a kill and a restart, with many topics and groups.

Usage: graphs.py BINARY [--topics N] [--groups N]. It takes about two minutes, since brokers sample every ten seconds.
It also prints the times of the lists, and the processor time that the samples cost.
"""

from __future__ import annotations

import argparse
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from brokers import Broker, Cluster, until
from machine import passed

RECORDS = 1_000


def get(cluster: Cluster, path: str, broker: Broker | None = None) -> Any:
    status, body = cluster.http("GET", f"/api/v1/{path}", broker=broker)
    assert status == 200, (path, status, body)
    return body


def written(cluster: Cluster, query: str = "", broker: Broker | None = None) -> float:
    """Returns the number of records that the rates of a series add up to."""
    history = get(cluster, f"history?{query}", broker)
    return float(sum(rate or 0 for rate in history["series"]["records_in"]) * history["step_ms"] / 1_000)


def is_near(found: float, expected: float) -> bool:
    """A sample that is late has a longer step, so its rate is a little lower."""
    return abs(found - expected) < expected / 10


def metric(cluster: Cluster, broker: Broker, name: str) -> list[float]:
    lines = cluster.http("GET", "/metrics", broker=broker)[1].splitlines()
    return [float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith((f"{name} ", name + "{"))]


def fill(cluster: Cluster, topics: int, groups: int) -> None:
    """Creates `t` with records in each of its partitions, idle topics, and groups at different offsets of `t`."""
    cluster.run("topic", "create", "t", "--partitions", "3")
    for first in range(0, topics, 500):
        cluster.run("topic", "create", *(f"idle-{n}" for n in range(first, min(first + 500, topics))))
    # The first sample after a start has a shorter step.
    until(
        "a sample", lambda: all(metric(cluster, b, "millrace_transaction_oldest_age_seconds") for b in cluster.brokers)
    )
    for partition in range(3):
        cluster.run("produce", "t", "--partition", str(partition), text="record\n" * RECORDS)

    def commit(number: int) -> None:
        body = {"offsets": [{"topic": "t", "partition": at, "offset": number % RECORDS} for at in range(3)]}
        until("a commit", lambda: cluster.http("PATCH", f"/api/v1/groups/g{number}/offsets", body)[0] == 200)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(commit, range(groups)))


def check_samples(cluster: Cluster, groups: int) -> None:
    expected = {f"g{number}": 3 * (RECORDS - number % RECORDS) for number in range(groups)}

    def is_sampled() -> bool:
        rows = get(cluster, "groups")["groups"]
        return {row["id"]: row["lag"] for row in rows if row["lag_seconds"]} == expected

    until("the lag of every group", is_sampled)
    assert all(len(metric(cluster, broker, "millrace_group_lag_records")) <= 1_000 for broker in cluster.brokers)
    until("the records", lambda: all(is_near(written(cluster, query), 3 * RECORDS) for query in ("", "topic=t")))
    passed(f"the samples have the lag of {groups} groups, and the rates add up to the records")
    for path in ("groups?sort=-lag_seconds&limit=50", "groups/g0", "topics?sort=-lag&limit=50", "history?range=24h"):
        begun = time.monotonic()
        get(cluster, path)
        print(f"{path}: {time.monotonic() - begun:.3f} s")
    before = [metric(cluster, broker, "millrace_process_cpu_seconds_total")[0] for broker in cluster.brokers]
    time.sleep(20)
    for broker, seconds in zip(cluster.brokers, before, strict=True):
        used = metric(cluster, broker, "millrace_process_cpu_seconds_total")[0] - seconds
        print(f"{broker.url}: {used:.2f} s of processor time in 20 s without clients")


def stop(broker: Broker) -> None:
    assert broker.process
    broker.process.terminate()
    assert broker.process.wait() == 0, broker.log.read_text()


def check_failures(cluster: Cluster) -> None:
    first, second, third = cluster.brokers
    share = written(cluster, "broker=3")
    assert share > 0, "broker 3 leads a partition"
    third.kill()
    assert [entry["broker"] for entry in get(cluster, "history")["missing"]] == [3]
    assert written(cluster, "broker=3") == share and is_near(written(cluster), 3 * RECORDS)
    passed("the totals of a dead broker stay, and the answer names it")

    cluster.start(third)
    own = written(cluster, "topic=t", second)
    stop(second)
    data = second.log.parent / "data"
    cluster.run("check", str(data))
    cluster.start(second)
    until("the points from the file", lambda: own > 0 and written(cluster, "topic=t", second) == own)
    passed("the points survive a restart, and `millrace check` accepts the file")

    stop(first)
    file = first.log.parent / "data/history"
    file.write_bytes(file.read_bytes()[:-1])
    cluster.start(first)
    until("a warning", lambda: "`history` cannot be read" in first.log.read_text())
    passed("a broker starts with a corrupt file")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--topics", type=int, default=10)
    parser.add_argument("--groups", type=int, default=100)
    options = parser.parse_args()
    with Cluster(options.binary) as cluster:
        fill(cluster, options.topics, options.groups)
        check_samples(cluster, options.groups)
        check_failures(cluster)


if __name__ == "__main__":
    main()
