"""Soaks three secured brokers at a distance, under all kinds of clients.

It runs three brokers with TLS and logins for 55 minutes, and delays the traffic between them as if they were far
apart. Its clients use tiered storage, transactions, a queue, locks, schemas and Kafka Streams. The brokers begin on
the last release, are upgraded, and are rolled back. They are then upgraded again, the upgrade is finalized, and they
are killed in turn.

The soak checks the recorded requests and results of each workload for correctness. It also compares the second and
the last quarter of its two final phases. Between them, a running broker may gain at most 6 MiB of memory, 8 file
descriptors, 8 threads and 1 MiB of disk space, so a slower leak goes unnoticed.

The soak causes each of the following events, both before and after the finalization. It fails unless each event has
happened, with this outcome:

- A slow disk, a lossy link, a wrong clock. Before the finalization: all clients make progress, even while one broker
  still runs the last release. After it: in addition, the health report names the degraded broker, and other brokers
  take over its leaderships.
- An operator's mistake. Before the finalization: one release undoes a mistake that was made on the other. After it: a
  deleted topic, deleted records and a group's reset offsets are restored while a broker is degraded.
- An upgraded broker that stalls for up to 1.5 s. Beside the last release: all clients make progress. Once all brokers
  are upgraded: in addition, no leader changes, and no broker is degraded.
- A streams group. Before the finalization: it is refused, and the application counts in a classic group. After it:
  the application goes on in a streams group, and counts each record once.
- A lopsided topic. Before the finalization: the automatic rebalance is refused, and nothing moves. After it: the
  cluster spreads the topic by itself, also between kills.
- A user who exceeds a quota and fills pools. Before the finalization: that user is throttled and refused, other users
  are not, and both releases can start with that user's data. After it: that user is refused in the same way while a
  broker is degraded.
- Jobs that take longer than the queue's lock duration. Before the finalization: no job is lost or becomes a dead
  letter. After it: in addition, a job of `millrace queue work` runs only once, and so does a share consumer's job
  unless a leader changes.

With `--minutes 0`, the soak still goes through all upgrades and events, in about ten minutes. That is too short to
tell whether the use of resources stops growing, so it omits that check.

The logs and histories of a failed run stay in `target/checks/soak-logs`. It needs root, Go, Java, and
`millrace-bench` for the distance.
"""

from __future__ import annotations

import argparse
import copy
import os
import random
import shutil
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from math import nan
from pathlib import Path
from typing import TypeVar

import releases
from brokers import EXACT_MEMORY, Broker, Cluster, anonymous_mib, free_port, until
from machine import RELEASES, ROOT, isolate, need, need_root
from soak_faults import KINDS, Faults
from soak_http import Keys, Schemas, checker
from soak_jobs import SlowJobs
from soak_kafka import Log, Queue, Transactions, Workload, await_metadata
from soak_people import MISTAKES, POOLS, Greed, Operator, add_user
from soak_rebalance import Rebalance
from soak_stalls import Stalls
from soak_streams import Streams
from streams import class_path
from tiered import metric, run
from tiered_clients import repeating
from tiered_stores import S3
from tiered_tools import TOOLS, seaweedfs

sys.path.append(str(ROOT / "bench"))
from distance_speed import relay

T = TypeVar("T")

ROUND_TRIP_MS = 4
MIXED_FAULT_SECONDS = 10
WORKLOADS: list[type[Workload]] = [Log, Transactions, Queue, Keys, Schemas]
# The minutes of each phase in a run of 55. A kill hides a leak, so the last two phases have brokers that keep running.
# The spared broker shows what failovers leave behind, and the calm shows what the clients do.
PHASES = {
    "old release": 2,
    "upgrade": 3,
    "return": 3,
    "second upgrade": 3,
    "finalized": 1,
    "incidents": 8,
    "kills": 6,
    "kills with one broker spared": 14,
    "calm": 15,
}
# In a shorter run, logs and caches are still filling while they are measured.
LEAST_JUDGED_MINUTES = 37
SAMPLE_SECONDS = 2
# The most that a median may rise from the second to the last quarter of a phase. The first quarter is the warm-up.
# The threads of the store come and go with its latency. Each burst after a failover touches further pages of their
# stacks and heaps, so resident memory levels off more slowly than the live data.
TOLERANCES = {"memory MiB": 6.0, "descriptors": 8.0, "threads": 8.0, "disk MiB": 1.0}
# Everything that grows up to a limit gets one that these workloads reach within minutes.
SETTINGS = [
    "log.retention.check.interval.ms=1000",
    "log.segment.delete.delay.ms=1000",
    "log.segment.bytes=65536",
    "log.cleaner.backoff.ms=2000",
    "log.cleaner.delete.retention.ms=60000",
    "offsets.topic.num.partitions=3",
    "offsets.topic.segment.bytes=65536",
    "transaction.state.log.num.partitions=3",
    "transaction.state.log.segment.bytes=65536",
    "storage.journal.max.bytes=8388608",
    "audit.log.max.bytes=16384",
    "remote.cache.bytes=4194304",
    "remote.backup.interval.ms=60000",
    "leader.imbalance.check.interval.seconds=6",
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "schema.registry.enable=true",
    *POOLS,
]


def disk_mib(folder: Path) -> float:
    """Returns the space that the files below `folder` take, while a broker creates and deletes them."""
    blocks = 0
    for parent, _, files in os.walk(folder):
        for name in files:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).stat().st_blocks
    return blocks * 512 / 2**20


def rounds(seconds: float) -> Iterator[None]:
    """Yields once, and then again until the time is over."""
    end = time.monotonic() + seconds
    yield
    while time.monotonic() < end:
        yield


class Soak:
    """Leads running brokers through the phases, and watches them and the workloads."""

    def __init__(self, options: argparse.Namespace, faults: Faults, stack: ExitStack, relays: list[str]) -> None:
        cluster = faults.cluster
        self.options, self.cluster, self.faults, self.relays = options, cluster, faults, relays
        acls = [acl for kind in WORKLOADS for acl in kind.ACLS] + [*Greed.ACLS, *SlowJobs.ACLS, *Streams.ACLS]
        # A consumer of librdkafka looks for its group's coordinator even if it never joins.
        self.user = add_user(cluster, "app", "--group=unused --operation=describe", *acls)
        self.rng, shared = random.Random(options.seed), (cluster, self.user, stack, options.seed)
        self.greed, self.jobs, self.operator = Greed(*shared), SlowJobs(*shared), Operator(cluster)
        self.stalls, self.rebalance = Stalls(cluster, self.rng), Rebalance(cluster)
        # The start of the JVMs comes last, since it leaves a small machine no time for the commands of others.
        self.workloads = [*(kind(*shared) for kind in WORKLOADS), self.greed, self.jobs, Streams(*shared)]
        # The faults that were survived beside the old release, and those for which a broker was drained.
        self.survived: Counter[str] = Counter()
        self.drained: Counter[str] = Counter()
        self.spared = self.rng.choice(cluster.brokers)
        self.threads: list[Future[None]] = []
        self.phase, self.kills, self.sampled = "", 0, 0.0
        # The figures of `TOLERANCES` by phase and broker, each behind its time.
        self.samples: dict[tuple[str, Broker], list[tuple[float, ...]]] = {}

    def note(self, event: str) -> None:
        """Adds a line to the timeline, with a time that matches the logs of the brokers."""
        with (self.cluster.folder / "timeline.txt").open("a") as file:
            print(time.strftime("%FT%T", time.gmtime()), f"{time.time():.3f}", event, file=file)

    def watch(self) -> None:
        """Fails if a broker or a thread has ended. Takes samples when they are due."""
        for thread in self.threads:
            if thread.done():
                raise AssertionError("a thread of a workload has ended") from thread.exception()
        is_due = time.monotonic() >= self.sampled + SAMPLE_SECONDS
        if is_due:
            self.sampled = time.monotonic()
        for index, broker in enumerate(self.cluster.brokers):
            if not broker.process:
                continue
            assert broker.process.poll() is None, f"broker {index + 1} has ended with {broker.process.returncode}"
            if is_due:
                counts = [len(os.listdir(f"/proc/{broker.process.pid}/{name}")) for name in ("fd", "task")]
                figures = anonymous_mib(self.cluster, index), *counts, disk_mib(broker.log.with_name("data"))
                self.samples.setdefault((self.phase, broker), []).append((self.sampled, *figures))
                self.note(f"broker {index + 1} has {dict(zip(TOLERANCES, figures, strict=True))}")

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        """Like `until`, but keeps watching."""

        def holds() -> bool:
            self.watch()
            return condition()

        begun = time.monotonic()
        until(what, holds)
        if (seconds := time.monotonic() - begun) > 5:
            self.note(f"waited {seconds:.0f} s for {what}")

    def pause(self, seconds: float) -> None:
        """Lets the workloads run."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.watch()
            time.sleep(0.2)

    def progress(self) -> dict[str, int]:
        """Returns the counts of all workloads."""
        return {name: count for workload in self.workloads for name, count in workload.progress().items()}

    def await_progress(self) -> None:
        """Waits until each count has risen by two, since one success may be from before the call."""
        for name, count in self.progress().items():
            self.wait(
                f"more {name} ({self.phase})", partial(lambda it, least: self.progress()[it] >= least, name, count + 2)
            )

    def await_health(self) -> None:
        """Waits until all brokers see all replicas in sync, so that the next one may go."""

        def is_well(broker: Broker) -> bool:
            _, health = self.cluster.http("GET", "/api/v1/cluster/health", broker=broker)
            causes = [one for one in health.get("causes", []) if one["status"] != "healthy"]
            if causes:
                self.note(f"{broker.log.parent.name} reports {[one['summary'] for one in causes]}")
            # A full pool does not hold up a rolling restart.
            return health.get("status") == "healthy" or {one["kind"] for one in causes} == {"pool-full"}

        self.wait("health", lambda: all(map(is_well, self.cluster.brokers)))

    @contextmanager
    def during(self, phase: str) -> Iterator[float]:
        """Yields the seconds of a phase. At its end the cluster must be healthy, and all workloads must be moving."""
        self.phase, before, begun = phase, self.progress(), time.monotonic()
        self.note(phase)
        seconds = PHASES[phase] / sum(PHASES.values()) * self.options.minutes * 60
        yield seconds
        self.pause(begun + seconds - time.monotonic())
        self.await_health()
        self.await_progress()
        gains = ", ".join(f"{count - before[name]} {name}" for name, count in self.progress().items())
        print(f"{phase}: {gains} ({time.monotonic() - begun:.0f} s)", flush=True)

    def restart(self, broker: Broker, how: signal.Signals, is_long: bool, is_new: bool = True) -> None:
        """Ends a broker, and starts it again. In a long absence the other two must serve all workloads."""
        self.await_health()
        process, broker.process, number = broker.process, None, self.cluster.brokers.index(broker) + 1
        assert process
        self.note(f"{how.name} for broker {number}")
        try:
            process.send_signal(how)
            code = process.wait(120)
        finally:
            process.kill()
        assert code == (0 if how == signal.SIGTERM else -how), f"broker {number} has ended with {code} at {how.name}"
        if is_long:
            self.await_progress()
        broker.binary = self.options.binary if is_new else self.options.old
        self.note(f"start of broker {number} with {broker.binary}")
        self.cluster.start(broker)
        self.await_progress()

    def shuffled(self, items: Sequence[T]) -> list[T]:
        """Returns the items in a random order."""
        return self.rng.sample(items, len(items))

    def kill(self, victims: list[Broker], seconds: float) -> None:
        """Kills one broker at a time. Each round has all victims in a random order."""
        end = time.monotonic() + seconds
        for _ in rounds(seconds):
            for broker in self.shuffled(victims):
                self.restart(broker, signal.SIGKILL, self.rng.random() < 0.5)
                self.kills += 1
                self.pause(min(self.rng.uniform(0, 15), end - time.monotonic()))

    def upgraded(self) -> list[Broker]:
        """Returns the brokers with the new release."""
        return [broker for broker in self.cluster.brokers if broker.binary == self.options.binary]

    @contextmanager
    def degraded(self, kind: str) -> Iterator[None]:
        """Degrades a broker for a block. All workloads must go on, and an upgraded cluster must drain the broker."""
        self.await_health()
        broker = self.faults.listening if kind == "link" else self.rng.choice(self.upgraded())
        what = f"the bad {kind} of {broker.log.parent.name}"
        self.note(what)
        with self.faults.applied(kind, broker):
            if is_mixed := self.upgraded() != self.cluster.brokers:
                self.pause(MIXED_FAULT_SECONDS)
            else:
                self.wait(f"a drain for {what}", partial(self.faults.is_drained, kind, broker))
                self.note(f"drained for {what}")
            self.await_progress()
            yield
        self.note(f"end of {what}")
        (self.survived if is_mixed else self.drained)[kind] += 1

    def stall(self, state: str) -> None:
        """Stalls a broker of a healthy cluster. `state` is that of the upgrade."""
        self.await_health()
        if state != "mixed":
            self.wait("the preferred leaders", self.stalls.are_leaders_home)
        with self.stalls.twice(state, self.upgraded()) as what:
            self.note(what)
            self.await_progress()

    def await_level(self) -> None:
        """Waits until the cluster has spread the lopsided topic."""
        self.wait("an automatic rebalance", self.rebalance.is_level)
        self.rebalance.verify()

    def roll(self, seconds: float, fault: str, is_new: bool) -> None:
        """Changes the release of each broker. The fault comes while exactly one has the old release."""
        for broker in self.shuffled(self.cluster.brokers):
            end = time.monotonic() + seconds / len(self.cluster.brokers)
            self.restart(broker, signal.SIGTERM, is_long=False, is_new=is_new)
            # A later undo must bring back the records of each mix of releases.
            self.operator.write()
            if len(self.upgraded()) == len(self.cluster.brokers) - 1:
                with self.degraded(fault):
                    self.operator.write()
            if self.upgraded():
                self.stall("upgraded" if self.upgraded() == self.cluster.brokers else "mixed")
            self.pause(end - time.monotonic())
        self.cluster.binary = self.options.binary if is_new else self.options.old
        self.await_health()

    def upgrade(self) -> None:
        """Upgrades, returns and upgrades again. Both releases must start with the greedy user's full pools."""
        first, second, third = self.shuffled(KINDS)
        with self.during("upgrade") as seconds:
            self.roll(seconds, first, is_new=True)
            self.rebalance.tilt()
            self.rebalance.upgraded()
            for workload in self.workloads:
                workload.upgraded()
        with self.greed.hoard():
            with self.during("return") as seconds, self.operator.mistake(self.rng.choice(MISTAKES)):
                self.roll(seconds, second, is_new=False)
            with self.during("second upgrade") as seconds, self.operator.mistake(self.rng.choice(MISTAKES)):
                self.roll(seconds, third, is_new=True)

    def incidents(self) -> None:
        """Undoes each mistake beside another fault, while the pools are full and a slow job runs."""
        with self.greed.hoard():
            for fault, mistake in zip(self.shuffled(KINDS), self.shuffled(MISTAKES), strict=True):
                with self.jobs.command(), self.degraded(fault), self.operator.mistake(mistake):
                    self.note(f"a {mistake} by mistake")
                    self.await_progress()
            self.await_health()

    def finalize(self) -> None:
        """Finalizes the upgrade, which must bring the cluster to the feature level of its brokers."""
        self.cluster.run("cluster", "finalize")
        await_metadata(self.cluster)
        status = self.cluster.http("GET", "/api/v1/cluster/status")[1]
        assert {broker["feature_level"] for broker in status["brokers"]} == {status["feature_level"]}, status
        for workload in self.workloads:
            workload.finalized()
        self.rebalance.finalized()
        self.await_level()

    def run(self) -> None:
        """Runs the workloads through all phases."""
        brokers = self.cluster.brokers
        with ExitStack() as running:
            for pause, step in [one for workload in self.workloads for one in workload.start()]:
                self.threads += running.enter_context(repeating(pause, step))
            with self.during("old release"):
                self.operator.write()
            self.upgrade()
            with self.during("finalized"):
                self.finalize()
            with self.during("incidents") as seconds:
                for _ in rounds(seconds):
                    self.stall("finalized")
                    self.incidents()
            with self.during("kills") as seconds, self.jobs.command(), self.operator.mistake(self.rng.choice(MISTAKES)):
                self.rebalance.tilt()
                self.kill(brokers, seconds)
                self.await_level()
            with self.during("kills with one broker spared") as seconds:
                self.kill([broker for broker in brokers if broker is not self.spared], seconds)
            with self.during("calm"):
                self.stall("finalized")
                before = self.jobs.protected
                self.wait("a slow job under steady leaders", lambda: self.jobs.protected > before)
        self.threads, self.phase = [], "verdicts"

    def judge_levels(self, phase: str, brokers: list[Broker]) -> str:
        """Compares the last quarter of a phase with its second one."""
        texts, risen = [], []
        for column, (name, tolerance) in enumerate(TOLERANCES.items(), 1):
            pairs = []
            for broker in brokers:
                rows = self.samples[phase, broker]
                begun, quarter = rows[0][0], (rows[-1][0] - rows[0][0]) / 4
                early, late = (
                    statistics.median(
                        [row[column] for row in rows if 0 <= row[0] - begun - at * quarter <= quarter] or [nan]
                    )
                    for at in (1, 3)
                )
                pairs.append(f"{early:.4g} to {late:.4g}")
                if not late <= early + tolerance:
                    risen.append(f"{name} of broker {self.cluster.brokers.index(broker) + 1}")
            texts.append(f"{name} {', '.join(pairs)} (may rise by {tolerance:g})")
        if self.options.minutes < LEAST_JUDGED_MINUTES:
            return f"NOT JUDGED in less than {LEAST_JUDGED_MINUTES} minutes; {'; '.join(texts)}"
        assert not risen, f"still rising: {', '.join(risen)}; {'; '.join(texts)}"
        return "; ".join(texts)

    def judge_brokers(self) -> str:
        """The brokers are still running, secured and apart, and have logged no error."""
        self.watch()
        anonymous = copy.copy(self.cluster)
        anonymous.login = None
        for broker in self.cluster.brokers:
            lines = [line for line in broker.log.read_text().splitlines() if " ERROR " in line or "panicked" in line]
            lines = [line for line in lines if not self.faults.explains(broker, line)]
            assert not lines, f"{len(lines)} errors in {broker.log.parent.name}: {lines[:5]}"
            answers = [
                one.http("GET", "/api/v1/cluster/status", broker=broker) for one in (anonymous, self.user, self.cluster)
            ]
            assert [status for status, _ in answers] == [401, 403, 200], answers
            assert [one["peer_address"] for one in answers[2][1]["brokers"]] == self.relays, answers[2]
            plain, total = (metric(self.cluster, broker, f"millrace_peer_{it}connections") for it in ("plain_", ""))
            assert total and not plain, f"{plain} of {total} connections between brokers have no TLS"
        return (
            f"9 restarts and {self.kills} kills at a round trip of {ROUND_TRIP_MS} ms; no other exit, no error logged"
        )

    def judge_faults(self) -> str:
        """Each fault has met a mixed cluster and an upgraded one."""
        summary = f"survived beside the old release {dict(self.survived)}; named and drained {dict(self.drained)}"
        assert self.survived.keys() == self.drained.keys() == set(KINDS), summary
        return summary

    def judge(self) -> bool:
        """Prints each verdict. Returns whether none has failed."""
        verdicts: dict[str, Callable[[], str]] = {type(one).__name__.lower(): one.judge for one in self.workloads}
        verdicts |= {"operator": self.operator.judge, "degraded brokers": self.judge_faults}
        verdicts |= {"stalls": self.stalls.judge, "rebalance": self.rebalance.judge}
        verdicts["levels of the spared broker"] = partial(
            self.judge_levels, "kills with one broker spared", [self.spared]
        )
        verdicts["levels in the calm"] = partial(self.judge_levels, "calm", self.cluster.brokers)
        verdicts["brokers"] = self.judge_brokers
        return all([run(name, self.options, {name: lambda _: verdicts[name]()}) for name in verdicts])  # noqa: B023


def soak(options: argparse.Namespace) -> str:
    """Sets everything up, runs it, and judges it."""
    with ExitStack() as stack:
        store = stack.enter_context(S3())
        cluster = Cluster(options.old, secure=True, settings=[*SETTINGS, *store.settings])
        routes = {f"127.0.0.1:{free_port()}": broker.peer for broker in cluster.brokers}
        for broker, advertised in zip(cluster.brokers, routes, strict=True):
            broker.flags += ["--set", f"advertised.peer.listener={advertised}"]
        stack.enter_context(relay(options.bench, ROUND_TRIP_MS, routes))
        faults = Faults(cluster)
        stack.enter_context(cluster)
        try:
            story = Soak(options, faults, stack, list(routes))
            story.run()
            assert story.judge(), "a verdict has failed"
        except BaseException as error:
            kept = TOOLS / "soak-logs" / cluster.folder.name
            shutil.copytree(cluster.folder, kept, ignore=shutil.ignore_patterns("data", "secure", "fault*"))
            shutil.copy(store.folder / "log", kept / "store.log")
            error.add_note(f"the logs are in {kept}")
            raise
    return "passed" if options.minutes >= LEAST_JUDGED_MINUTES else "the histories have passed; levels are NOT JUDGED"


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--minutes", type=float, default=sum(PHASES.values()))
    parser.add_argument("--old", type=Path, help="the release to begin with; by default the last one is built")
    parser.add_argument("--bench", type=Path, help="millrace-bench; by default beside the binary")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options = parser.parse_args()
    options.binary = options.binary.resolve()
    options.bench = options.bench or options.binary.with_name("millrace-bench")
    need("build millrace-bench, or name it with --bench", str(options.bench))
    need("see https://go.dev/doc/install", "go")
    need("apt-get install gcc nftables", "cc", "nft")
    need("apt-get install maven default-jdk-headless", "mvn", "javac")
    need_root()
    # The private network allows no downloads.
    options.old = (options.old or releases.built(RELEASES[-1])).resolve()
    seaweedfs()
    checker()
    class_path()
    isolate()
    os.environ |= EXACT_MEMORY
    # Without a handler, this signal would leave the brokers and the store running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"{options.minutes:g} minutes with --seed {options.seed}", flush=True)
    sys.exit(not run("soak", options, {"soak": soak}))


if __name__ == "__main__":
    main()
