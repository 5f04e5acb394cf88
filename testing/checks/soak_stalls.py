"""The harmless stalls of the soak. They are shorter than `peer.session.timeout.ms`, so nothing may react to them."""

from __future__ import annotations

import random
import signal
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from brokers import Broker, Cluster

TOPICS = ("events", "orders", "invoices", "__consumer_offsets", "__transaction_state")
# The longest stall leaves half of the timeout to a busy machine.
SECONDS = (0.2, 1.5)


class Stalls:
    """Stops a leader by SIGSTOP. The old release deposes it, so the outcome counts only once all are upgraded."""

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.cluster, self.rng = cluster, rng
        # The stalls by the state of the upgrade.
        self.counts: Counter[str] = Counter()
        self.kept = 0

    def _partitions(self) -> dict[tuple[str, int], Any]:
        answers = {topic: self.cluster.http("GET", f"/api/v1/topics/{topic}/partitions") for topic in TOPICS}
        assert all(status == 200 for status, _ in answers.values()), answers
        return {(topic, row["partition"]): row for topic, (_, rows) in answers.items() for row in rows}

    def are_leaders_home(self) -> bool:
        """Whether each preferred replica leads. Otherwise a leader may change at any moment, also without a stall."""
        return all(row["leader"] == row["replicas"][0] for row in self._partitions().values())

    def _degraded(self) -> list[str]:
        causes = self.cluster.http("GET", "/api/v1/cluster/health")[1]["causes"]
        return [one["summary"] for one in causes if (one["kind"], one["status"]) == ("broker-degraded", "degraded")]

    @contextmanager
    def twice(self, state: str, upgraded: list[Broker]) -> Iterator[str]:
        """Stalls an upgraded broker twice, and yields what it has done. The block must give the cluster time to react.

        Release 0.1.4 is spared: after a stall, its deposed coordinators can end a healthy producer (transactions T16).
        """
        before = self._partitions()
        numbers = [self.cluster.brokers.index(broker) + 1 for broker in upgraded]
        number = self.rng.choice([row["leader"] for row in before.values() if row["leader"] in numbers] or numbers)
        process, lengths = self.cluster.brokers[number - 1].process, [self.rng.uniform(*SECONDS) for _ in range(2)]
        assert process
        for seconds in lengths:
            process.send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            process.send_signal(signal.SIGCONT)
            time.sleep(seconds)
        what = f"stalls of {lengths[0]:.1f} s and {lengths[1]:.1f} s for broker {number}"
        yield what
        self.counts[state] += len(lengths)
        if state == "mixed":
            return
        assert not (degraded := self._degraded()), f"after {what}: {degraded}"
        for place, now in self._partitions().items():
            old = before[place]
            assert now["leader_epoch"] == old["leader_epoch"], f"after {what}, {place} has changed from {old} to {now}"
            self.kept += old["leader"] == number

    def judge(self) -> str:
        """Stalls have met each state of the upgrade."""
        summary = f"{dict(self.counts)}; the stalled brokers have kept {self.kept} leaderships, and lost none"
        assert self.counts.keys() == {"mixed", "upgraded", "finalized"} and self.kept, f"this proves nothing: {summary}"
        return summary
