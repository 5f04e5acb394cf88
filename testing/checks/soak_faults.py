"""The faults that degrade a broker of the soak. Use them only after `isolate`, since one drops packets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import NamedTuple

from brokers import Broker, Cluster, until
from degraded_site import drop, preload, set_fault
from machine import run
from tiered import metric

# Each kind is also the word by which the cluster's health must name it.
KINDS = ("disk", "link", "clock")
FLUSH_MS, LOSS_PERCENT = 200, 15
# A job of a slow disk can have several flushes, and S3 refuses the requests of a machine with a wrong clock.
RIGHT_ERRORS = {"disk": "the disk hangs", "clock": "RequestTimeTooSkewed"}
# A broker writes the counts of its repeated lines every 5 s.
COUNT_DELAY = timedelta(seconds=10)
# This is beyond the default retention of records and offsets, and the store refuses such a clock.
AHEAD_SECONDS = 8 * 86_400


class Window(NamedTuple):
    """The lines that a broker has logged during a fault."""

    broker: Broker
    kind: str
    lines: set[str]
    end: datetime

    def explains(self, line: str) -> bool:
        """Whether a line is an expected error of this fault, or counts the repetitions of one."""
        right = {it for it in self.lines if RIGHT_ERRORS[self.kind] in it}
        repeated = re.search("repeated: (.*) count=", line)
        if repeated is None or not any(repeated[1] in it for it in right):
            return line in right
        return line in self.lines or self.end <= datetime.fromisoformat(line.split()[0]) <= self.end + COUNT_DELAY


class Faults:
    """Prepares brokers that are not started yet."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        library = preload(cluster.folder)
        for broker in cluster.brokers:
            broker.wrapper = ["env", f"LD_PRELOAD={library}", f"FAULTS={broker.log.with_name('fault')}"]
        # The higher id of each pair accepts the connections, so only this broker has all its links on its own port.
        self.listening = cluster.brokers[-1]
        self.windows: list[Window] = []

    @contextmanager
    def applied(self, kind: str, broker: Broker) -> Iterator[None]:
        """Keeps a fault for a block. Fails if the fault has not reached the broker."""
        prefix, port = broker.log.with_name("fault"), broker.peer.split(":")[1]
        if kind == "link":
            chance = f"numgen random mod 100 < {LOSS_PERCENT} counter"
            drop(f"tcp dport {port} {chance}", f"tcp sport {port} {chance}", hook="input")
            yield
            assert re.search("packets [1-9]", run("nft", "list", "table", "ip", "faults")), "no packet was lost"
            drop(hook="input")
        else:
            name, value = ("flush", FLUSH_MS) if kind == "disk" else ("clock", AHEAD_SECONDS)
            logged = len(broker.log.read_text())
            set_fault(prefix, name, value)
            yield
            noticed = partial(metric, self.cluster, broker, f'millrace_broker_degraded{{cause="{kind}"}}')
            until(f"the broker to notice its bad {kind}", noticed, 30)
            set_fault(prefix, name, 0)
            until(f"the broker to recover from its bad {kind}", lambda: not noticed())
            end = datetime.now(UTC)
            self.windows.append(Window(broker, kind, set(broker.log.read_text()[logged:].splitlines()), end))

    def explains(self, broker: Broker, line: str) -> bool:
        """Whether a fault of the broker explains a line of its log."""
        return any(window.explains(line) for window in self.windows if window.broker is broker)

    def is_drained(self, kind: str, broker: Broker) -> bool:
        """Whether another broker names this one with its fault, and others lead all partitions of the workloads."""
        number = self.cluster.brokers.index(broker) + 1
        peer = self.cluster.brokers[number % len(self.cluster.brokers)]
        causes = self.cluster.http("GET", "/api/v1/cluster/health", broker=peer)[1].get("causes", [])
        present = [one for one in causes if (one["kind"], one["status"]) == ("broker-degraded", "degraded")]
        if not any(one["broker"] == number and kind in one["summary"] for one in present):
            return False
        topics = ("events", "orders", "state", "__consumer_offsets", "__transaction_state")
        answers = (self.cluster.http("GET", f"/api/v1/topics/{one}/partitions", broker=peer) for one in topics)
        return all(status == 200 and all(row["leader"] != number for row in rows) for status, rows in answers)
