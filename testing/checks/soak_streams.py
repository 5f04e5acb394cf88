"""The Kafka Streams application of the soak. It moves from a classic group to a streams group after the upgrade."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from adoption_clients import configure
from applications_site import Output
from brokers import until
from soak_kafka import TIERED, Workload, await_metadata, send
from streams import GROUP, PARTITIONS, Tally, assert_counts, assert_owners
from tiered import flags

INSTANCES = range(2)
# Streams would give its internal topics segments of 50 MB, and the brokers' disks would grow throughout the soak.
# Its ten commits a second would be most of the soak's load.
SMALL = {"topic.segment.bytes": "65536", "commit.interval.ms": "2000"}
# The group must become empty soon after the kill of its members.
CLASSIC = {"group.protocol": "classic", "session.timeout.ms": "10000", "num.standby.replicas": "1"}


class Streams(Workload):
    """Counts numbers under exactly_once_v2, as `streams.py` describes."""

    ACLS = ("--topic=in --operation=write", "--topic=out --operation=read")

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        for topic in ("in", "out"):
            self.admin.run("topic", "create", topic, f"--partitions={PARTITIONS}", *flags("--config", TIERED))
        await_metadata(self.admin)
        self.tally, self.sender = Tally(self.admin, self.stack), self.producer()
        self.output = self.stack.enter_context(Output(self.user, "out", lambda value: value.split()[0]))
        self.sent: list[str] = []
        self.counted = self.classic = 0
        self.was_refused = False
        for number in INSTANCES:
            self.tally.start(number, SMALL | CLASSIC)
        return [(0.5, self._step)]

    def _step(self) -> None:
        error = send(self.sender, "in", b"%d" % len(self.sent), str(len(self.sent))).error()
        assert not error, error
        self.sent.append(str(len(self.sent)))
        self.output.has([])
        self.counted = len(self.output.seen)
        for number, instance in list(self.tally.instances.items()):
            is_running = instance.process.poll() is None or self.tally.instances.get(number) is not instance
            assert is_running, f"an instance has ended: see {instance.log.parent.name}"

    def progress(self) -> dict[str, int]:
        return {"numbers counted": self.counted}

    def upgraded(self) -> None:
        """The old release could not read a streams group, so none may begin yet."""
        early = self.tally.launch("count", {"application.id": "early", "group.protocol": "streams"})
        until("the end of a streams group's member before the finalization", lambda: early.process.poll() is not None)
        assert early.logged("UnsupportedVersionException"), early.log.read_text()[-2000:]
        self.was_refused = True

    def _is_empty(self) -> bool:
        status, group = self.admin.http("GET", f"/api/v1/groups/{GROUP}")
        return status == 200 and not group["members"]

    def finalized(self) -> None:
        for number in INSTANCES:
            self.tally.kill(number)
        until("the end of the classic group", self._is_empty)
        self.classic = self.counted
        configure(self.admin, "group", GROUP, "streams.num.standby.replicas", "1")
        await_metadata(self.admin)
        for number in INSTANCES:
            self.tally.start(number, SMALL)
        self.tally.settle("the finalization")

    def judge(self) -> str:
        self.tally.settle("the soak")
        self.tally.watcher.until("the last counts", partial(self.output.has, self.sent))
        self.output.assert_once(self.sent)
        assert_counts(self.admin)
        assert_owners(self.tally)
        assert self.was_refused and 0 < self.classic < len(self.sent), f"{self.classic} counts prove nothing"
        return f"{len(self.sent)} numbers counted once, {self.classic} of them by the classic group"
